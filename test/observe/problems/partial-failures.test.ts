/** @module-tag long */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { Queue, Worker } from 'bullmq'
import { describe, expect, it, onTestFinished } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, ConnectedActor, type TsunagiNode } from '../../../src/index.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import { FakeSocket } from '../../actors/connections/fake-socket.ts'
import { range } from '../../actors/hosts.ts'
import { Cluster } from '../../support/cluster.ts'
import { openScene } from '../fake-time-scene.ts'
import { shows } from '../watching.ts'

/** Lists the problems and notices of some nodes, except the warning about a store with one copy. */
function shown(...nodes: TsunagiNode[]): string[] {
  const all = nodes.flatMap(({ conditions }) => [...conditions.list(), ...conditions.notices()])
  return all
    .filter(({ kind }) => kind !== 'single-copy')
    .map(({ level, message }) => `${level}: ${message}`)
    .sort()
}

const sleep = ({ clock }: TsunagiNode, ms: number) => new Promise<void>((resolve) => clock.after(ms, resolve))

function openQueue(node: TsunagiNode, name: string, run: () => Promise<unknown>, more = {}) {
  const queue = new Queue(name, { connection: node }, createTsunagiBackend)
  const worker = new Worker(name, run, { connection: node, ...more }, createTsunagiBackend)
  for (const each of [queue, worker] as NodeJS.EventEmitter[]) each.on('error', () => {})
  onTestFinished(() => void Promise.allSettled([worker.close(true), queue.close()]))
  return { queue, worker }
}

describe('status names', () => {
  it('queues that fail, hang or are ignored by their workers, until they recover', async () => {
    const { a, b, elapse } = await openScene()
    const fixed = deferred()
    let isBroken = true
    const failing = async () => {
      if (isBroken) throw new Error('mail refused')
    }
    const idle = openQueue(b, 'idle', async () => {}, { autorun: false })
    const paused = openQueue(b, 'paused', async () => {})
    const queues = [idle, paused, openQueue(b, 'invoices', failing), openQueue(b, 'videos', () => fixed.promise)]
    await elapse(5)
    await Promise.all([paused.worker.pause(true), elapse(1)])
    const add = () => Promise.all(queues.map(({ queue }) => queue.add('job', {})))

    await elapse(15, add)
    expect(shown(a, b)).toEqual([])
    await elapse(25, add)
    expect(shown(a, b)).toEqual([
      'alarm: queue idle has workers that take no jobs',
      'alarm: queue invoices completes no jobs',
      'notice: queue paused has only paused workers',
      'notice: queue videos has a growing backlog',
    ])

    isBroken = false
    fixed.resolve()
    void idle.worker.run()
    void paused.worker.resume()
    await elapse(15, add)
    expect(shown(a, b)).toEqual([])
  })

  it.each(['throws', 'rejects'])('a subscriber that always %s, until it succeeds', async (how) => {
    const { a, elapse } = await openScene()
    let isBroken = true
    const handle = () => {
      if (isBroken) throw new TypeError('no customer')
    }
    const pubsub = a.pubsub('Shop')
    pubsub.subscribe('orders', { onMessage: how === 'throws' ? handle : async () => handle() })
    const publish = async () => pubsub.broadcast('orders', 1)

    await elapse(25, publish)
    expect(shown(a)).toEqual(['alarm: a subscriber to "orders" in pub/sub Shop fails on every message'])
    expect(a.conditions.list()).toMatchObject([
      { since: expect.toSatisfy((at: number) => at < 1000), reason: 'it throws TypeError' },
    ])
    isBroken = false
    await elapse(1, publish)
    expect(shown(a)).toEqual([])
  })

  it('a connection hook that always throws, but not clients that are turned away', async () => {
    const { a, b, elapse, elapseUntil } = await openScene()
    let isBroken = true
    class Chat extends ConnectedActor {
      override onConnect() {
        if (this.id === 'private') throw new Error('not allowed')
      }

      override onMessage() {
        if (isBroken) throw new Error('no room')
      }
    }
    await elapseUntil(a.hostActors({ Chat }))
    const connect = (id: string) => async () => {
      const socket = new FakeSocket()
      a.connectActor('Chat', id, socket)
      socket.say('hello')
    }

    await elapse(25, connect('private'))
    expect(shown(a, b)).toEqual([])
    await elapse(25, connect('lobby'))
    expect(shown(a, b)).toEqual(['alarm: Chat.onMessage() fails every time'])
    isBroken = false
    await elapse(2, connect('lobby'))
    expect(shown(a, b)).toEqual([])
  })

  it('a method that starts to time out on most calls, once, and a long poll only as a notice', async () => {
    const { a, b, elapse } = await openScene()
    let [isBroken, gets, polls] = [false, 0, 0]
    const hang = () => new Promise(() => {})
    const get = () => (isBroken && gets++ % 5 > 0 ? hang() : 1)
    b.expose({ orders: { get, poll: () => (polls++ % 2 > 0 ? hang() : 1), list: () => (isBroken ? hang() : 1) } })
    const orders = a.proxy('orders', { timeout: 2000 })
    const load = () => Promise.allSettled(range(5).flatMap(() => [orders.get?.(), orders.poll?.(), orders.list?.()]))

    await elapse(20, load)
    isBroken = true
    await elapse(35, load)
    expect(shown(a, b)).toEqual([
      'alarm: calls to orders:list/0 keep timing out',
      'notice: orders.poll() times out on many calls',
      'warning: orders.get() times out on many calls',
    ])
    isBroken = false
    await elapse(15, load)
    expect(shown(a, b)).toEqual(['notice: orders.poll() times out on many calls'])
  })

  it('methods that have had a bug since their deploy, but not one that rejects bad input', async () => {
    const { a, b, elapse, elapseUntil } = await openScene()
    const mostly = (fail: (count: number) => Error) => {
      let count = 0
      return () => {
        if (count++ % 5 > 0) throw fail(count)
      }
    }
    const bug = () => new TypeError('no total')
    const add = mostly(bug)
    class Cart extends Actor {
      add() {
        add()
      }
    }
    await elapseUntil(b.hostActors({ Cart }))
    b.expose({ orders: { get: mostly(bug), check: mostly((count) => (count % 20 ? new Error('bad input') : bug())) } })
    const [orders, cart] = [a.proxy('orders'), a.actor<Cart>('Cart', 'one')]

    await elapse(35, () => Promise.allSettled(range(5).flatMap(() => [orders.get?.(), orders.check?.(), cart.add()])))
    expect(shown(a, b)).toEqual([
      'notice: orders.check() fails on many calls',
      'warning: Cart.add() fails on many calls',
      'warning: orders.get() fails on many calls',
    ])
  })

  it('an overloaded actor, but not one that works through a batch', async () => {
    const { a, b, elapse, elapseUntil } = await openScene()
    class Room extends Actor {
      write() {
        return sleep(this.node as TsunagiNode, 500)
      }
    }
    await elapseUntil(a.hostActors({ Room }))
    const write = (id: string, calls: number) =>
      Promise.allSettled(range(calls).map(() => b.actor<Room>('Room', id, { timeout: 120_000 }).write()))

    const batch = write('import', 80)
    await elapse(35, () => write('lobby', 4))
    expect(shown(a, b)).toEqual(['warning: actor Room:lobby is overloaded'])
    expect(a.conditions.list().find(({ kind }) => kind === 'backlogged-actor')?.advice).toContain('over more ids')
    await Promise.all([batch, elapse(40)])
    expect(shown(a, b)).toEqual([])
  })

  it('a lock that is held for a long time while others wait, but not one that changes hands', async () => {
    const { a, b, elapse } = await openScene()
    const released = deferred()
    const [holder, waiter] = [a.store(), b.store()]
    await elapse(3)
    const held = ['invoice', 'uncontended'].map((name) => holder.lock(name, () => released.promise))
    await elapse(1)
    const options = { timeout: 120_000 }
    const turns = range(5).map(() => holder.lock('busy', () => sleep(a, 9000), options))
    const waiting = waiter.lock('invoice', () => {}, options)

    await elapse(40)
    expect(shown(a, b)).toEqual([`notice: ${a.name} has held the lock invoice for a long time`])
    released.resolve()
    await Promise.all([...held, ...turns, waiting, elapse(10)])
    expect(shown(a, b)).toEqual([])
  })

  it('a lock that several callers on one node hold for a long time while others wait', async () => {
    const { a, b, elapse } = await openScene()
    const released = deferred()
    const store = a.store()
    await elapse(3)
    const calls = range(3).map(() => store.lock('api', () => released.promise, { concurrency: 2, timeout: 120_000 }))

    await elapse(40)
    expect(shown(a, b)).toEqual([expect.stringContaining('has held the lock api for a long time')])
    released.resolve()
    await Promise.all([...calls, elapse(10)])
    expect(shown(a, b)).toEqual([])
  })

  it.skipIf(process.platform === 'win32')(
    'a process that is out of file descriptors',
    { tags: ['build'] },
    async () => {
      const program = `
      import { openSync } from 'node:fs'
      import { startNode } from '${new URL('../../../dist/index.js', import.meta.url)}'
      const logger = { ...console, debug() {}, info() {}, error: () => setImmediate(finish) }
      const node = await startNode({ name: 'a@127.0.0.1', cookie: 'c', listen: false, epmd: false, logger })
      const finish = () => process.stdout.write(node.conditions.list()[0].message, () => process.exit())
      setTimeout(() => process.exit(1), 30_000)
      process.stdout.write('')
      try { for (let i = 0; i < 200; i++) openSync('/dev/null') } catch {}`
      const script = 'ulimit -n 200 && exec "$0" --input-type=module -e "$1"'
      const { stdout } = await promisify(execFile)('sh', ['-c', script, process.execPath, program])
      expect(stdout).toBe('a@127.0.0.1 is out of file descriptors')
    },
  )
})

it('a busy but healthy application has no problems: expected errors, long jobs and a rolling deploy', async () => {
  const { a, b, cluster, elapse, elapseUntil } = await openScene()
  const failsOneIn = (calls: number) => {
    let count = 0
    return async () => {
      if (count++ % calls === 0) throw new Error('bad input')
    }
  }
  const provide = (node: TsunagiNode) => {
    node.expose({ users: { logIn: failsOneIn(3) } })
    node.pubsub('Shop').subscribe('orders', { onMessage: failsOneIn(2) })
    return openQueue(node, 'emails', failsOneIn(3))
  }

  const limited = openQueue(a, 'limited', async () => {}, { limiter: { max: 1, duration: 600_000 } })
  const exports = openQueue(a, 'exports', () => sleep(a, 50_000))
  const poisoned = openQueue(a, 'poisoned', () => Promise.reject(new Error('bad job')))
  const maintenance = openQueue(a, 'maintenance', async () => {})
  const emails = new Queue('emails', { connection: a }, createTsunagiBackend)
  onTestFinished(() => void emails.close().catch(() => {}))
  let [node, running] = [b, provide(b)]
  await Promise.all([poisoned.queue.add('job', {}, { attempts: 50 }), elapse(5)])
  await elapseUntil(maintenance.worker.pause())

  const problems = new Set<string>()
  const load = async () => {
    for (const { conditions } of [a, node]) for (const { message } of conditions.list()) problems.add(message)
    a.pubsub('Shop').broadcast('orders', 1)
    const jobs = [emails, limited.queue, exports.queue, maintenance.queue].map((queue) => queue.add('job', {}))
    await Promise.allSettled([...jobs, ...range(5).map(() => a.proxy('users').logIn?.())])
  }
  for (const _ of range(2)) {
    await elapse(35, load)
    const [next] = await Promise.all([cluster.add(), elapse(2, load)])
    const stopped = running.worker.close().then(() => cluster.stop(node))
    running = provide(next)
    await elapse(10, load)
    await elapseUntil(stopped)
    node = next
  }
  await elapse(35, load)
  expect([...problems]).toEqual([])
})

it("the store section has each queue's job counts", async () => {
  await using cluster = await Cluster.create()
  const a = await cluster.start('a')
  const queue = new Queue('emails', { connection: a }, createTsunagiBackend)
  await Promise.all([queue.add('now', {}), queue.add('later', {}, { delay: 3_600_000 })])

  await using observatory = openObservatory(a)
  const find = () => observatory.section('store').stores.flatMap(({ queues }) => queues)[0]
  const counts = await shows(observatory, find, ['store'])
  await queue.close()
  expect(counts).toEqual({
    name: 'emails',
    isPaused: false,
    waiting: 1,
    active: 0,
    delayed: 1,
    completed: 0,
    failed: 0,
  })
})
