/** @module-tag long */
import { once } from 'node:events'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import type { CallTracer } from '../../src/erlang/process/call-trace.ts'
import * as today from '../../src/index.ts'
import { Folder } from '../config/folder.ts'
import { Visits } from '../engines/embedded/visits.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

/** Polling options for state that propagates between nodes, since the two builds may emit different events. */
const seen = (check: () => void | Promise<void>) => vi.waitFor(check, { timeout: 25_000, interval: 20 })

describeReleased('a released node and a current node', (released) => {
  it('register the same process names', async () => {
    await using cluster = await Cluster.create()
    const names = async (build: typeof today) => {
      const node = await cluster.start('names', { visible: true }, build.startNode)
      await node.store({ name: 'values' }).ready()
      node.pubsub('Topics').subscribe('x')
      node.pg()
      const registered = node.registered().sort()
      await node.close()
      return registered
    }
    expect(await names(today)).toEqual(await names(released))
  })

  it.each([
    { title: 'the released one first', first: released, second: today },
    { title: "today's first", first: today, second: released },
  ])('find each other by `cluster`: $title', async ({ first, second }) => {
    // Match the behavior outside the test runner.
    vi.stubEnv('TSUNAGI_APART', 'false')
    try {
      await using cluster = await Cluster.create()
      const a = await cluster.start('a', { cluster: 'shop' }, first.startNode)
      await cluster.start('other', { cluster: 'bank' }, first.startNode)
      const b = await cluster.start('b', { cluster: 'shop' }, second.startNode)
      expect([a.nodes(), b.nodes()]).toEqual([[b.name], [a.name]])
    } finally {
      vi.unstubAllEnvs()
    }
  })

  describe.each([
    { title: 'the released one dials and asks', asking: released, asked: today },
    { title: 'the released one is dialled and asked', asking: today, asked: released },
  ])('$title', ({ asking, asked }) => {
    async function pair(cluster: Cluster, options: today.StartOptions = {}) {
      const there = await cluster.start('asked', options, asked.startNode)
      const here = await cluster.start('asking', { connectTo: there.name, ...options }, asking.startNode)
      await Promise.all([here.ready({ nodes: 1 }), there.ready({ nodes: 1 })])
      return { here, there }
    }

    it('calls, monitors and exposed functions', async () => {
      await using cluster = await Cluster.create()
      const { here, there } = await pair(cluster)
      const { atom, tuple } = asking
      const answer = (request: today.Term): today.Term => {
        if (request === 'fail') throw new Error('as asked')
        return request
      }
      await there.start({ handleCall: answer }, { name: 'echo' })
      const echo = { name: 'echo', node: there.name }
      const small = tuple(atom('a'), 1.5, [1n << 80n, 'grüße'], new Map([['k', null]]))
      for (const term of [small, new Uint8Array(3_000_000).fill(7)]) {
        expect(asking.equal(await here.call(echo, term), term)).toBe(true)
      }

      const down = new Promise<today.Term>((resolve) => {
        here.spawn(async (self) => {
          self.monitor(echo)
          here.call(echo, 'fail').catch(() => {})
          resolve(await self.receive())
        })
      })
      expect(asking.print(await down)).toMatch(/^\{'DOWN',#Ref<.*>,process,\{echo,'asked@127.0.0.1'\},/)

      const raise = () => {
        throw new asked.ErlangError(asked.atom('badarith'))
      }
      there.expose('math', { add: (a, b) => Number(a) + Number(b), raise })
      expect(await here.rpc(there.name, 'math', 'add', [1, 2])).toBe(3)
      await expect(here.rpc(there.name, 'math', 'raise')).rejects.toMatchObject({ reason: atom('badarith') })
    })

    it.each([false, true])('trace context, including long baggage, with beam: %s', async (beam) => {
      await using cluster = await Cluster.create()
      const carrier = { traceparent: 'x', baggage: 'y'.repeat(8192) }
      const heard: (string | undefined)[] = []
      const tracer: CallTracer = {
        call: () => ({ carrier, beam, end() {} }),
        serve(_, given, run) {
          heard.push(given?.traceparent)
          return run()
        },
      }
      const { here, there } = await pair(cluster, { tracing: { open: async () => tracer } })
      await there.start({ handleCall: () => 'ok' }, { name: 'echo' })
      there.expose('math', { one: () => 1 })
      await here.call({ name: 'echo', node: there.name }, 'hi')
      await here.rpc(there.name, 'math', 'one')
      expect(heard).toEqual(['x', 'x'])
    })

    it('process groups and global names', async () => {
      await using cluster = await Cluster.create()
      const { here, there } = await pair(cluster, { visible: true })
      const wait = (self: today.Process) => once(self.signal, 'abort')
      here.pg().join('workers', here.spawn(wait))
      const worker = there.spawn(wait)
      there.pg().join('workers', worker)
      for (const node of [here, there]) await seen(() => expect(node.pg().members('workers')).toHaveLength(2))
      expect(await there.global.registerName('leader', worker)).toBe('yes')
      await seen(() => expect(String(here.global.whereisName('leader'))).toBe(String(worker)))
      expect(await here.global.registerName('leader', here.spawn(wait))).toBe('no')
    })

    it('topics, retained values and presence', async () => {
      await using cluster = await Cluster.create()
      const { here, there } = await pair(cluster)
      const options = { retain: {} }
      const [ours, theirs] = [here.pubsub('App.PubSub', options), there.pubsub('App.PubSub', options)]
      await Promise.all([ours.ready(), theirs.ready()])
      const got = theirs.subscribe('news')
      ours.broadcast('news', { celsius: 21.5 }, { retain: true })
      expect((await got.next()).value).toEqual({ celsius: 21.5 })
      expect((await theirs.subscribe('news', { replay: true }).next()).value).toEqual({ celsius: 21.5 })
      expect(await ours.count('news')).toEqual(
        new Map([
          [here.name, 0],
          [there.name, 2],
        ]),
      )

      const times = { name: 'App.Presence', broadcastPeriod: 50 }
      const [watching, tracking] = [ours.presence(times), theirs.presence(times)]
      await watching.ready()
      const ada = tracking.track('lobby', 'ada', { on: 'phone' })
      await seen(() => expect(watching.get('lobby', 'ada')).toMatchObject([{ on: 'phone' }]))
      ada.update({ on: 'desk' })
      await seen(() => expect(watching.get('lobby', 'ada')).toMatchObject([{ on: 'desk' }]))
      ada.untrack()
      await seen(() => expect(watching.present('lobby')).toEqual([]))
    })

    it('the dashboard', async () => {
      await using cluster = await Cluster.create()
      const { here, there } = await pair(cluster, { dashboard: {}, observable: { actions: true } })
      await there.start({ handleCall: () => 'ok' }, { name: 'shown' })
      const open = (path: string) => fetch(new URL(path, here.dashboard?.url))
      const ask = async (path: string) => (await open(path)).json()
      // The cluster is sampled only while a client is subscribed.
      const viewer = await open('/api/events')
      await seen(async () => expect(JSON.stringify(await ask('/api/nodes'))).toContain(there.name))
      await seen(async () => {
        expect(await ask(`/api/page?list=names&node=${there.name}`)).toMatchObject({
          items: expect.arrayContaining(['shown']),
        })
      })
      await viewer.body?.cancel()
    })
  })

  it.each([
    { title: 'the released one merges', first: released, second: today },
    { title: "today's merges", first: today, second: released },
  ])('an open store whose partition heals: $title', async ({ first, second }) => {
    await using cluster = await Cluster.create()
    const open = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { mesh: false }, build.startNode)
      return { node, store: node.store({ heartbeat: 100, lease: 1000 }) }
    }
    const a = await open('a', first)
    await a.store.ready()
    await a.store.putMany([
      ['both', 0],
      ['gone', 0],
    ])
    const b = await open('b', second)
    await a.node.connect(b.node.name)
    await b.store.ready({ nodes: 1, timeout: 30_000 })
    await seen(() => expect(b.store.peek('gone')).toBe(0))
    for (let round = 0; round < 2; round++) {
      a.node.disconnect(b.node.name)
      await seen(() => expect(b.store.status.loader).toBe(b.node.name))
      await Promise.all([a.store.put('both', `a${round}`), b.store.put('both', `b${round}`)])
      await Promise.all([a.store.put(`a${round}`, 1), b.store.put(`b${round}`, 1), a.store.delete('gone')])
      await a.node.connect(b.node.name)
      const all = { both: `a${round}`, ...Object.fromEntries([...'ab'].map((name) => [`${name}${round}`, 1])) }
      for (const { store } of [a, b]) {
        await seen(() => {
          expect(Object.fromEntries([...store.entries()].map(([key, { value }]) => [key, value]))).toMatchObject(all)
          expect(store.has('gone')).toBe(false)
          expect(store.entry('both')?.version.toString()).toBe(a.store.entry('both')?.version.toString())
        })
      }
    }
  })

  it.each([
    { title: 'the released one is the loader', first: released, rest: today },
    { title: "today's is the loader", first: today, rest: released },
  ])('a voted store: $title, then it is replaced by the other', async ({ first, rest }) => {
    await using cluster = await Cluster.create()
    const members = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
    const open = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { connectTo: members }, build.startNode)
      const functions = { from: members }
      return { node, store: node.store({ members, loader: members, functions, heartbeat: 100, lease: 1000 }) }
    }
    const [a, b, c] = await Promise.all([open('a', first), open('b', rest), open('c', rest)])
    await Promise.all([a, b, c].map(({ store }) => store.ready({ nodes: 2 })))
    expect(b.store.status.loader).toBe('a@127.0.0.1')

    await b.store.putMany([
      ['one', 1],
      ['two', 2],
      ['three', 3],
    ])
    await c.store.delete('three')
    await Promise.all([a, b, c].map(({ store }) => store.update<number>('sum', (sum = 0) => sum + 1)))
    let computed = 0
    const compute = () => ++computed
    expect(await Promise.all([a, b, c].map(({ store }) => store.get('once', compute)))).toEqual([1, 1, 1])
    await b.store.define('add', (x: number, y: number) => x + y)
    const all = { one: 1, two: 2, sum: 3, once: 1 }
    const check = async ({ store }: typeof a) => {
      await seen(() =>
        expect(Object.fromEntries([...store.entries()].map(([k, { value }]) => [k, value]))).toEqual(all),
      )
      await seen(async () => expect(await store.run('add', [1, 4])).toBe(5))
    }
    for (const one of [a, b, c]) await check(one)

    await a.node.close()
    await c.store.put('two', 22)
    all.two = 22
    const again = await open('a', rest)
    await again.store.ready({ nodes: 2, timeout: 30_000 })
    for (const one of [again, b, c]) await check(one)
  })

  it.each([
    { title: "the released one is the loader, then today's", first: released, second: today },
    { title: "today's is the loader, then the released one", first: today, second: released },
  ])('increments are counted once: $title', async ({ first, second }) => {
    await using cluster = await Cluster.create()
    const members = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
    const open = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { connectTo: members }, build.startNode)
      return { node, store: node.store({ members, loader: members, heartbeat: 100, lease: 1000 }) }
    }
    const [a, b, c] = await Promise.all([open('a', first), open('b', second), open('c', today)])
    await Promise.all([a, b, c].map(({ store }) => store.ready({ nodes: 2 })))
    const sums: number[] = []
    const count = async () => {
      for (let i = 0; i < 200; i++) sums.push(await c.store.increment('n', 1, { timeout: 30_000 }))
    }
    const counted = Promise.all([count(), count()])
    await seen(() => expect(sums.length).toBeGreaterThan(50))
    await a.node.close()
    await counted
    expect(sums.sort((x, y) => x - y)).toEqual(Array.from({ length: 400 }, (_, i) => i + 1))
    await seen(() => expect(b.store.peek('n')).toBe(400))
  })

  it('support locks, fencing tokens and ephemeral values, even when the next loader runs the other build', async () => {
    await using cluster = await Cluster.create()
    const members = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
    const open = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { connectTo: members }, build.startNode)
      return { node, store: node.store({ members, loader: members, heartbeat: 100, lease: 1000 }) }
    }
    const [a, b, c] = await Promise.all([open('a', released), open('b', today), open('c', released)])
    await Promise.all([a, b, c].map(({ store }) => store.ready({ nodes: 2 })))
    await b.store.put('here', 1, { ephemeral: true })
    await b.store.lock('x', async ({ fence, signal }) => {
      await b.store.put('before', 1, { fence })
      await a.node.close()
      await b.store.put('after', 1, { fence, timeout: 30_000 })
      expect(signal.aborted).toBe(false)
    })
    await seen(() => expect([...c.store.keys()].sort()).toEqual(['after', 'before', 'here']))
  })

  it('let the released node hold a lock alone, although the others share it', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('a', {}, released.startNode)
    const current = await cluster.start('b', { connectTo: old.name })
    const [a, b] = [old.store({ heartbeat: 100 }), current.store({ heartbeat: 100 })]
    await Promise.all([a, b].map((store) => store.ready({ nodes: 1 })))
    const share = () => b.lock('api', { concurrency: 5, timeout: 0 })

    const sharers = [await share(), await share()]
    const alone = a.lock('api')
    for (const { fence, release } of sharers) {
      await a.put('last', fence, { fence })
      await seen(() => expect(b.roles[0]).toMatchObject({ fence, waiting: 1 }))
      await release()
    }

    await using _held = await alone
    await expect(share()).rejects.toThrow('a@127.0.0.1 holds it')
  })

  it("serve a node with keep: 'used'", async () => {
    await using cluster = await Cluster.create()
    const members = ['a@127.0.0.1', 'b@127.0.0.1']
    const options = { members, loader: members, heartbeat: 100, lease: 1000 }
    const open = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { connectTo: members, mesh: false }, build.startNode)
      return { node, store: node.store(options) }
    }
    const [a, b] = await Promise.all([open('a', today), open('b', released)])
    const node = await cluster.start('reader', { connectTo: members, mesh: false })
    const visits = new Visits()
    const store = node.store({ ...options, keep: 'used', engine: visits.engine })
    await store.ready({ nodes: 2, timeout: 30_000 })
    const long = 'x'.repeat(1000)
    await store.put('dropped', long)
    visits.pass()
    expect([store.peek('dropped'), await store.get('dropped')]).toEqual([undefined, long])
    visits.pass()
    await node.disconnect(a.node.name)
    await seen(() => expect(store.status.nodes).not.toContain(a.node.name))
    expect([store.peek('dropped'), await store.get('dropped')]).toEqual([undefined, long])
    expect(b.store.peek('dropped')).toBe(long)
  })

  it('replicate the owner of an ephemeral value', async () => {
    await using cluster = await Cluster.create()
    const members = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
    const open = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { connectTo: members }, build.startNode)
      const store = node.store({ members, loader: members, heartbeat: 100, lease: 1000 })
      return { node, store }
    }
    const [a, b, c, owner] = await Promise.all([
      open('a', today),
      open('b', released),
      open('c', today),
      open('owner', today),
    ])
    await Promise.all([a, b, c, owner].map(({ store }) => store.ready({ nodes: 3 })))
    await owner.store.put('here', 1, { ephemeral: true })
    await a.node.close()
    // The released node is the loader, and the next one gets everything from it.
    await seen(() => expect(c.store.status.loader).toBe('b@127.0.0.1'))
    const again = await open('a', today)
    await again.store.ready({ nodes: 3, timeout: 30_000 })
    expect(again.store.entry('here')).toMatchObject({ value: 1, expiresAt: undefined })
    await b.node.close()
    await seen(() => expect(again.store.status.loader).toMatch(/^[ac]@/))
    await again.store.put('kept', 1, { timeout: 30_000 })
    expect(again.store.has('here')).toBe(true)
    await owner.node.close()
    await seen(() => expect([...again.store.keys()]).toEqual(['kept']))
  })

  it('a rolling upgrade under load loses no calls or writes', async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const names = ['a', 'b', 'c']
    const members = names.map((name) => `${name}@127.0.0.1`)
    const options = { members, heartbeat: 100, lease: 1000 }
    const member = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { connectTo: members }, build.startNode)
      const server = await node.start({ handleCall: (request) => request })
      node.pg().join('servers', server)
      const store = node.store({ ...options, directory: join(folder.path, name) })
      await store.ready({ nodes: 2, timeout: 30_000 })
      return { node, store }
    }
    const running = await Promise.all(names.map((name) => member(name, released)))

    let over = false
    const written = new Map<string, number>()
    /** Writes and calls sequentially until the upgrade is over, retrying each until it succeeds. */
    const load = async (name: string, build: typeof today) => {
      const node = await cluster.start(name, { connectTo: members }, build.startNode)
      const store = node.store(options)
      await store.ready({ nodes: 3, timeout: 30_000 })
      for (let i = 0; !over; i++) {
        await done(() => store.put(`${name}.${i}`, i))
        written.set(`${name}.${i}`, i)
        // A released node that is leaving rejects calls while it is still in its groups, so try the next member.
        expect(await done((tries) => node.call(node.pg().members('servers')[tries % 3] as today.Pid, i))).toBe(i)
      }
    }
    const clients = [load('old', released), load('new', today)]
    try {
      for (const [i, name] of names.entries()) {
        const before = written.size
        await seen(() => expect(written.size).toBeGreaterThan(before + 20))
        await running[i]?.node.leave()
        running[i] = await member(name, today)
      }
    } finally {
      over = true
      await Promise.all(clients)
    }
    for (const { store } of running) {
      await seen(() => expect(new Map([...store.entries()].map(([key, { value }]) => [key, value]))).toEqual(written))
    }
  })
})

/** Retries until it succeeds, as a client would while nodes join and leave. */
async function done<T>(attempt: (tries: number) => Promise<T>): Promise<T> {
  for (let tries = 0; ; tries++) {
    try {
      return await attempt(tries)
    } catch (error) {
      if (tries === 20) throw error
      await new Promise((resolve) => setTimeout(resolve, 10 * tries))
    }
  }
}
