/** @module-tag slow */
import { setTimeout } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { Activation } from '../../../src/actors/activation/activation.ts'
import { ActorRecord } from '../../../src/actors/records/record.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, ConnectedActor, defineTask, type TsunagiNode } from '../../../src/index.ts'
import { TestSocket } from '../../../src/testing/index.ts'
import { collectLogs, EVENTUALLY, Log, range, startHosts } from '../hosts.ts'

const SOON = { timeout: 4000 }
const PATIENT = { timeout: 15_000 }

function defineChat() {
  const [entered, proceed, reminded] = [deferred(), deferred(), deferred<string>()]
  class Chat extends Log {
    readonly #reminder = defineTask(this, 'reminder', () => reminded.resolve(this.node.name), { background: true })
    async *follow(): AsyncGenerator<number> {
      yield 0
      await this.waitForState(() => false)
    }
    summarize(): Promise<void> {
      entered.resolve()
      return proceed.promise
    }
    remind(): void {
      this.#reminder.schedule(undefined, { delay: 300 })
    }
  }
  const chat = (node: TsunagiNode, id: string, options = SOON) => node.actor<Chat>('Chat', id, options)
  return { Chat, chat, entered, proceed, reminded }
}

describe.each([0, 60_000])('while a host with a `gracePeriod` of %i leaves', (gracePeriod) => {
  it.each(['a successor', 'no successor'])(
    "one actor's method does not delay a watched actor that has %s",
    async (has) => {
      const { Chat, chat, entered, proceed } = defineChat()
      const { addHost, caller, host } = await startHosts({ Chat }, { gracePeriod })
      await (await chat(caller, 'watched').follow()).next()
      const summary = chat(caller, 'slow', PATIENT).summarize()
      await entered.promise
      const next = has === 'a successor' ? await addHost() : host

      const left = host.leave()
      await setTimeout(100)

      expect(await chat(caller, 'watched').where()).toBe(next.name)
      proceed.resolve()
      await Promise.all([summary, left])
    },
  )

  it("one actor's method does not delay the task of a watched actor", async () => {
    const { Chat, chat, entered, proceed, reminded } = defineChat()
    const { addHost, caller, host } = await startHosts({ Chat }, { gracePeriod })
    await (await chat(caller, 'watched').follow()).next()
    const summary = chat(caller, 'slow', PATIENT).summarize()
    await entered.promise
    await addHost()
    await chat(caller, 'watched').remind()

    const left = host.leave()

    expect(await Promise.race([reminded.promise, summary])).toBeDefined()
    proceed.resolve()
    await Promise.all([summary, left])
  })

  it("one actor's method does not delay an actor whose last commit was not confirmed", async () => {
    const { Chat, chat, entered, proceed } = defineChat()
    const { addHost, caller, host } = await startHosts({ Chat }, { gracePeriod, rebalance: false })
    await chat(caller, 'aborted').add(1)
    const summary = chat(caller, 'slow', PATIENT).summarize()
    await entered.promise
    const next = await addHost()

    const left = deferred()
    using start = vi.spyOn(Activation.prototype, 'start')
    using _ = vi.spyOn(ActorRecord.prototype, 'written').mockImplementationOnce(function (this: ActorRecord) {
      left.resolve(host.leave())
      this.failed(new Error('no reply from the store'))
    })

    expect(await chat(caller, 'aborted').add(2)).toBe(2)
    expect(await chat(caller, 'aborted').where()).toBe(next.name)
    // The crash guard must not treat this as a graceful stop.
    expect(start.mock.lastCall?.[0].abandonedBy).toBeTypeOf('string')
    proceed.resolve()
    await Promise.all([summary, left.promise])
  })

  it('the last host runs the calls that were queued', async () => {
    const { Chat, chat, entered, proceed } = defineChat()
    const { caller, host } = await startHosts({ Chat }, { gracePeriod })
    const calls = [chat(caller, 'a').summarize(), ...range(5).map((item) => chat(caller, 'a').add(item))]
    await entered.promise

    const left = host.leave()
    await setTimeout(100)
    proceed.resolve()

    expect(await Promise.all(calls)).toEqual([undefined, 1, 2, 3, 4, 5])
    await left
  })

  it('every method that the last host starts can call actors through a module on another node', async () => {
    let [started, finished] = [0, 0]
    class Order extends Actor {
      async checkout(): Promise<void> {
        started++
        await this.node.proxy<{ charge(): unknown }>('payments').charge()
        finished++
      }
    }
    const { caller, host } = await startHosts({ Order, Log }, { gracePeriod })
    caller.expose({
      payments: { charge: () => setTimeout(100).then(() => caller.actor<Log>('Log', 'a', SOON).add(1)) },
    })
    const keepOrdering = async (id: number): Promise<void> => {
      await setTimeout(id * 25)
      for (;;) await caller.actor<Order>('Order', `${id}`).checkout()
    }
    for (const id of range(4)) keepOrdering(id).catch(() => {})
    await expect.poll(() => finished, EVENTUALLY).toBeGreaterThan(4)

    await host.leave()

    expect(finished).toBe(started)
  })
})

it.each(['a singleton', 'a lock holder', 'background work'])(
  'the cleanup of %s can use actors and stores when all nodes leave',
  async (code) => {
    const started = deferred()
    let result: unknown
    const work = async ({ signal }: { signal: AbortSignal }): Promise<void> => {
      started.resolve()
      await setTimeout(60_000, undefined, { signal }).catch(() => setTimeout(100))
      await other.put('offset', 1)
      result = await host.actor<Log>('Log', 'usage').add(1)
    }
    class Job extends Actor {
      start(): void {
        this.runInBackground((signal) => work({ signal }))
      }
    }
    const { addHost, host } = await startHosts({ Job })
    const logHost = await addHost({ Log })
    const other = host.store({ name: 'other' })
    await other.ready()
    if (code === 'a singleton') host.store().singleton('job', work)
    else if (code === 'a lock holder')
      host
        .store()
        .lock('job', work)
        .catch(() => {})
    else await host.actor<Job>('Job', 'a').start()
    await started.promise

    await Promise.all([host.leave(), logHost.leave()])

    expect(result).toBe(1)
  },
)

it('the last host restarts no actor for a new request while its class is saving', async () => {
  const [saving, proceed] = [deferred(), deferred()]
  class Doc extends Log {
    protected override onStop(): Promise<void> {
      saving.resolve()
      return proceed.promise
    }
  }
  const { caller, host } = await startHosts({ Doc })
  await caller.actor<Log>('Doc', 'a').add(1)
  const left = host.leave()
  await saving.promise
  await setTimeout(100)

  await expect(caller.actor<Log>('Doc', 'b', { timeout: 300 }).add(1)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
  proceed.resolve()
  await left
})

it('a `gracePeriod` covers the work that the last turns start', async () => {
  let isSaved = false
  class Doc extends Log {
    protected override onStop(): void {
      this.runInBackground(async (signal) => (isSaved = await setTimeout(500, true, { signal })))
    }
  }
  const { host } = await startHosts({ Doc }, { gracePeriod: 20_000 })
  await host.actor<Log>('Doc', 'a').add(1)

  await host.leave()

  expect(isSaved).toBe(true)
})

describe('a frozen peer', { tags: ['long'], timeout: 60_000 }, () => {
  it.each(['gateway', 'host'])('that is a %s costs a leaving node no socket events', async (role) => {
    const handled = new Set<string>()
    class Room extends ConnectedActor<string> {
      protected override async onMessage(_connection: unknown, message: unknown): Promise<void> {
        await setTimeout(50)
        handled.add(`${this.id} ${message}`)
      }
      protected override onClose({ data }: { data: string }): void {
        if (data === 'healthy') handled.add(`${this.id} closed`)
      }
    }
    const { logged, logger } = collectLogs()
    const { caller, cluster, hosts } = await startHosts({ Room }, { hosts: role === 'host' ? 2 : 1, node: { logger } })
    // A third voter keeps the quorum.
    if (role === 'host') await (await cluster.add()).store({ name: 'tsunagi_actor_store' }).ready()
    const frozen = role === 'host' ? hosts[0]! : await cluster.add()
    const sockets = range(6).map((id) => {
      const socket = new TestSocket()
      frozen.connectActor('Room', `${id}`, new TestSocket(), 'frozen')
      caller.connectActor('Room', `${id}`, socket, 'healthy')
      socket.say('hello')
      return socket
    })
    await expect.poll(() => handled.size, EVENTUALLY).toBe(6)
    cluster.pause(frozen)
    for (const socket of sockets) for (const message of range(30)) socket.say(`${message}`)

    await Promise.all([caller.leave(), hosts.at(-1)?.leave({ deadline: 20_000 })])

    expect(handled.size).toBe(6 * 32)
    expect(logged.join()).not.toContain('socket')
  })
})
