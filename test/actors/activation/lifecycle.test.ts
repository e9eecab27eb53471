/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { TsunagiError } from '../../../src/base/errors.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, StorageActor, type TsunagiNode } from '../../../src/index.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { collectLogs, EVENTUALLY, Log, liveActors, range, startHosts } from '../hosts.ts'
import { collect, startObservedHost } from '../observed-host.ts'

const coreOf = (node: TsunagiNode) => storeInternals(node.stores()[0] as Store).core

/** An actor whose method and background work each wait for the test. */
function defineOrder() {
  const [entered, proceed, finish] = [deferred(), deferred(), deferred()]
  const started = deferred<{ signal: AbortSignal; wasAborted: boolean }>()

  class Order extends Actor {
    override state = { phase: 'new' }

    async pay(deletes = false): Promise<void> {
      entered.resolve()
      await proceed.promise
      this.state.phase = 'paid'
      this.runInBackground(async (signal) => {
        started.resolve({ signal, wasAborted: signal.aborted })
        await finish.promise
        await this.runExclusive(() => (this.state.phase = 'shipped'))
      })
      if (deletes) this.deleteSelf()
    }

    read(): [string, string] {
      return [this.state.phase, this.node.name]
    }
  }
  return { Order, entered, proceed, started, finish }
}

describe('background work of a stopping actor', () => {
  it('starts with a live signal after deleteSelf(), and is aborted with a warning if it takes too long', async () => {
    const { Order, proceed, started } = defineOrder()
    const { node, logged, pass, passUntil } = await startObservedHost({ Order })
    proceed.resolve()

    await passUntil(node.actor<InstanceType<typeof Order>>('Order', 'a').pay(true))
    const { signal } = await started.promise
    await pass(500)
    expect([signal.aborted, liveActors(node), logged]).toEqual([false, 0, []])

    await pass(5000)
    expect(signal.aborted).toBe(true)
    expect(logged).toEqual([expect.stringContaining('Order:a: the background work of pay() was aborted')])
  })

  it('starts during leave() without delaying it, and is reported if it has not finished', async () => {
    const { Order, entered, proceed, started } = defineOrder()
    const { logged, logger } = collectLogs()
    const { caller, host, addHost } = await startHosts({ Order }, { node: { logger } })
    const paying = caller.actor<InstanceType<typeof Order>>('Order', 'a').pay()
    await entered.promise
    await addHost()

    const leaving = host.leave()
    await expect.poll(() => caller.pg('tsunagi_actor_hosts').members('Order').length, EVENTUALLY).toBe(1)
    proceed.resolve()
    await Promise.all([paying, leaving])

    expect(await started.promise).toMatchObject({ wasAborted: false, signal: { aborted: true } })
    expect(logged).toEqual([
      'leave() cut work short: the background work of pay() was aborted, because its time was up (Order:a); aborted code did not stop in time (Order:a)',
    ])
  })

  it('is reported if it cannot start, because late work has asked for it', async () => {
    const asked = deferred<AbortController>()
    class Order extends Actor {
      cancel(): void {
        this.runInBackground(() => asked.resolve(this.runInBackground(() => {})))
        this.deleteSelf()
      }
    }
    const { node, logged, passUntil } = await startObservedHost({ Order })

    await passUntil(Promise.all([node.actor<Order>('Order', 'a').cancel(), asked.promise]))

    expect((await asked.promise).signal.aborted).toBe(true)
    expect(logged).toEqual(['actor Order:a: background work did not start, because the actor has stopped'])
  })

  it('is reported if it cannot start, because the outcome of its commit is unknown', async () => {
    const { Order, entered, proceed } = defineOrder()
    const { logged, logger } = collectLogs()
    const { caller, host } = await startHosts({ Order }, { node: { logger } })
    const paying = caller.actor<InstanceType<typeof Order>>('Order', 'a').pay()
    await entered.promise

    vi.spyOn(coreOf(host).engine, 'submit').mockRejectedValueOnce(new TsunagiError('ERR_TIMEOUT', 'no reply'))
    proceed.resolve()
    await paying

    expect(logged).toEqual([expect.stringContaining('the background work of pay() did not start')])
  })

  it('is also reported if onStop has queued it after a deletion', async () => {
    const loseCommit = vi.fn()
    class Order extends Actor {
      cancel(): void {
        loseCommit()
        this.deleteSelf()
      }

      override onStop(): void {
        this.runInBackground(() => {})
      }
    }
    const { logged, logger } = collectLogs()
    const { caller, host } = await startHosts({ Order }, { node: { logger } })
    loseCommit.mockImplementationOnce(() => {
      vi.spyOn(coreOf(host).engine, 'submit').mockRejectedValueOnce(new TsunagiError('ERR_TIMEOUT', 'no reply'))
    })

    await caller.actor<Order>('Order', 'a').cancel()

    expect(logged).toEqual([expect.stringContaining('the background work of onStop() did not start')])
  })
})

describe('a grace period', () => {
  it('lets work commit while its actor answers, and other actors move', async () => {
    const { Order, proceed, started, finish } = defineOrder()
    const { caller, host, addHost } = await startHosts({ Order, Log }, { gracePeriod: 60_000 })
    const order = caller.actor<InstanceType<typeof Order>>('Order', 'a')
    const logs = range(8).map((id) => caller.actor<Log>('Log', `${id}`))
    proceed.resolve()
    await Promise.all([order.pay(), logs[0]?.add(1), started.promise])
    const next = await addHost()

    const leaving = host.leave()
    expect(new Set(await Promise.all(logs.map((log) => log.where())))).toEqual(new Set([next.name]))
    expect(await order.read()).toEqual(['paid', host.name])
    finish.resolve()
    await leaving

    expect(await order.read()).toEqual(['shipped', next.name])
  })

  it('waits for the work of a call that is still queued when it begins', async () => {
    const clock = new FakeClock()
    const sleep = (): Promise<void> => new Promise((resolve) => clock.after(1000, resolve))
    const starting = deferred()
    let isDone = false
    class Chat extends Actor {
      protected override onStart(): Promise<void> {
        starting.resolve()
        return sleep()
      }
      async ask(): Promise<void> {
        await sleep()
        this.runInBackground(async () => {
          await sleep()
          await this.runExclusive(() => (isDone = true))
        })
      }
    }
    const { node, logged, passUntil } = await startObservedHost({ Chat }, { gracePeriod: 20_000 }, { clock })
    const asking = node.actor<Chat>('Chat', 'a').ask()
    await passUntil(starting.promise)

    await passUntil(Promise.all([asking, node.leave()]))

    expect([isDone, logged]).toEqual([true, []])
  })

  it('waits for the work of a call that it accepts later, but not for an endless flow of calls', async () => {
    const clock = new FakeClock()
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => clock.after(ms, resolve))
    const done: number[] = []
    const accepted = deferred()
    class Chat extends Actor {
      async ask(ms: number): Promise<void> {
        if (ms > 0) accepted.resolve()
        await sleep(ms)
        this.runInBackground(async () => {
          await accepted.promise
          await sleep(100)
          // For the first work, this would wait behind the second call.
          if (ms > 0) await this.runExclusive(() => done.push(ms))
        })
      }
      poll(): Promise<void> {
        return sleep(200)
      }
    }
    const { node, logged, pass, passUntil } = await startObservedHost({ Chat }, { gracePeriod: 60_000 }, { clock })
    const chat = node.actor<Chat>('Chat', 'a')
    await passUntil(chat.ask(0))

    const [leaving, startedAt] = [node.leave(), clock.now()]
    await pass(2000)
    const poll = (): Promise<unknown> => chat.poll().then(poll, () => {})
    await passUntil(Promise.all([chat.ask(2000), leaving, poll(), poll()]))

    expect([done, logged]).toEqual([[2000], []])
    expect(clock.now() - startedAt).toBeLessThan(30_000)
  })

  it('accepts the calls of a turn that it waits for', async () => {
    const [entered, proceed] = [deferred(), deferred()]
    class Relay extends Actor {
      async forward(): Promise<number> {
        entered.resolve()
        await proceed.promise
        return await this.node.actor<Log>('Log', 'a', { timeout: 5000 }).add(1)
      }
    }
    const { node, pass, passUntil } = await startObservedHost({ Log, Relay }, { gracePeriod: 60_000 })
    const forwarding = node.actor<Relay>('Relay', 'a').forward()
    await passUntil(entered.promise)
    const leaving = node.leave()
    await pass(2000)

    proceed.resolve()
    expect(await passUntil(forwarding)).toBe(1)
    await passUntil(leaving)
  })

  it('still starts actors if no host stays', async () => {
    const { Order, proceed, finish } = defineOrder()
    const { caller, hosts } = await startHosts({ Order, Log }, { hosts: 2, gracePeriod: 60_000 })
    proceed.resolve()
    await Promise.all(range(30).map((id) => caller.actor<InstanceType<typeof Order>>('Order', `${id}`).pay()))

    const leaving = Promise.all(hosts.map((host) => host.leave()))

    expect(await caller.actor<Log>('Log', 'a').add(1)).toBe(1)
    finish.resolve()
    await leaving
  })

  it('ends with a warning about the work that is left', async () => {
    const { Order, proceed, started } = defineOrder()
    const { logged, logger } = collectLogs()
    const { caller, host } = await startHosts({ Order }, { gracePeriod: 50, node: { logger } })
    proceed.resolve()
    await caller.actor<InstanceType<typeof Order>>('Order', 'a').pay()

    await host.leave()

    expect((await started.promise).signal.aborted).toBe(true)
    expect(logged).toEqual([expect.stringContaining('outlasted the `gracePeriod` of 50 ms')])
  })
})

describe("an actor's lifecycle", () => {
  it.each([[[]], [[true]]])('does not resume after a deletion because of a wake-up with %j', async (args) => {
    class Session extends Actor {
      override state = { starts: 0 }
      protected override onStart(): void {
        this.state.starts++
      }
      end(): void {
        this.deleteSelf()
      }
    }
    const { caller, host } = await startHosts({ Session })
    const session = caller.actor<Session>('Session', 'a')
    await session.end()

    await Reflect.get(session, WAKE_METHOD)(...args)

    await expect.poll(() => liveActors(host), EVENTUALLY).toBe(0)
    expect(await collect(caller.listActors('Session'))).toEqual([])
  })

  it('leaves nothing behind if its storage is empty when its host leaves', async () => {
    class Inbox extends StorageActor {
      set(value: unknown): void {
        if (value === undefined) this.storage.delete('key')
        else this.storage.put('key', value)
      }
    }
    const { caller, host, addHost } = await startHosts({ Inbox })
    for (const value of [1, undefined]) await caller.actor<Inbox>('Inbox', 'a').set(value)
    await addHost()

    await host.leave()

    expect(await collect(caller.listActors('Inbox'))).toEqual([])
  })

  it('logs a failure of runExclusive(), which rejects but is never an unhandled rejection', async () => {
    const ticks: Promise<unknown>[] = []
    class Arena extends Actor {
      tick(): void {
        ticks.push(this.runExclusive(() => Promise.reject(new Error('bad move'))))
      }
    }
    const { node, logged, pass, passUntil } = await startObservedHost({ Arena })

    await passUntil(node.actor<Arena>('Arena', 'a').tick())
    await pass(200)

    expect(logged).toEqual(['actor Arena:a: runExclusive failed: Error: bad move'])
    await expect(ticks[0]).rejects.toThrow('bad move')
  })

  it('logs a failure of runExclusive() once if background work awaits it', async () => {
    class Arena extends Actor {
      tick(): void {
        this.runInBackground(() => this.runExclusive(() => Promise.reject(new Error('bad move'))))
      }
    }
    const { node, logged, pass, passUntil } = await startObservedHost({ Arena })

    await passUntil(node.actor<Arena>('Arena', 'a').tick())
    await pass(500)

    expect(logged).toEqual(['actor Arena:a: runExclusive failed: Error: bad move'])
  })

  it('warns once if a timer uses a stopped instance, but not if background work winds down', async () => {
    const release = deferred()
    let tick = (): Promise<unknown> => Promise.resolve()
    class Arena extends Actor {
      open(): void {
        tick = () => this.runExclusive(() => {})
        this.runInBackground(() => release.promise.then(tick))
      }
    }
    const { node, logged, pass, passUntil } = await startObservedHost({ Arena })
    await passUntil(node.actor<Arena>('Arena', 'a').open())
    await passUntil(node.stopActor('Arena', 'a'))
    release.resolve()
    await pass(100)
    expect(logged).toEqual([])

    for (const _ of range(2)) await expect(tick()).rejects.toMatchObject({ code: 'ERR_ACTOR_STOPPED' })
    expect(logged).toEqual([expect.stringContaining('Arena:a: runExclusive() was called after this instance had')])
  })

  it.each([
    { delay: 3_600_000, warnings: [expect.stringContaining('onStart() postponed an alarm that was due')] },
    { delay: 10_000, warnings: [] },
  ])('warns only if onStart keeps postponing its alarm (by $delay ms)', async ({ delay, warnings }) => {
    class Report extends Actor {
      protected override onStart(): void {
        this.setAlarm(Date.now() + delay)
      }
      protected override onAlarm(): void {}
      protected override onStop(): void {
        this.setAlarm(1)
      }
      touch(): void {}
    }
    const { node, logged, passUntil } = await startObservedHost({ Report })

    for (const _ of range(3)) {
      await passUntil(node.actor<Report>('Report', 'a').touch())
      await passUntil(node.stopActor('Report', 'a'))
    }

    expect(logged).toEqual(warnings)
  })

  it.each(['stopActor', 'leave'])('detects a cycle through onStop during %s', async (how) => {
    const outcome = deferred<unknown>()
    class Member extends Actor {
      ping(): void {}
      protected override async onStop(): Promise<void> {
        outcome.resolve(
          await this.node
            .actor<Club>('Club', 'a')
            .farewell()
            .catch((error: unknown) => error),
        )
      }
    }
    class Club extends Actor {
      async farewell(): Promise<void> {
        await this.node.actor<Member>('Member', 'a').ping()
      }
    }
    const { caller, host, addHost } = await startHosts({ Member })
    await caller.actor<Member>('Member', 'a').ping()
    await addHost({ Member, Club })

    await (how === 'leave' ? host.leave() : caller.stopActor('Member', 'a'))

    expect(await outcome.promise).toMatchObject({ code: 'ERR_ACTOR_CYCLE' })
  })

  it('drops the confirmed replies of several callers with the next commit, without causing one', async () => {
    class Cart extends Log {
      checkOut(): string {
        this.add(0)
        return 'x'.repeat(2000)
      }
    }
    const { caller, host, addHost } = await startHosts({ Cart })
    const stored = () => coreOf(host).read('actor:Cart:a')
    await host.actor<Cart>('Cart', 'a').add(0)

    for (const node of [caller, await addHost({ Log })]) {
      await node.actor<Cart>('Cart', 'a').checkOut()
      // Receipts travel ahead of these pings.
      for (const _ of range(2)) await host.ping(node.name)
      expect((await stored())?.bytes.length).toBeGreaterThan(2000)
      expect((await stored())?.bytes.length).toBeLessThan(3000)
    }
  })

  it('stops rewriting a large reply once its caller has it', async () => {
    class Archive extends Log {
      export(): string {
        this.add(0)
        return 'x'.repeat(100_000)
      }
    }
    const { caller, host } = await startHosts({ Archive })
    await caller.actor<Archive>('Archive', 'a').export()
    await host.ping(caller.name)

    // Without another call, so that a host that takes over finds the small record.
    const storedBytes = async () => (await coreOf(host).read('actor:Archive:a'))?.bytes.length
    await expect.poll(storedBytes, EVENTUALLY).toBeLessThan(1000)

    for (const item of range(3)) await host.actor<Archive>('Archive', 'a').add(item)
    expect(await storedBytes()).toBeLessThan(1000)
  })
})

it('restores a state that is no longer an object, as its initial value was', async () => {
  class Session extends Actor {
    override state: object | string = {}
    end(): void {
      this.state = 'ended'
    }
    read(): unknown {
      return this.state
    }
  }
  const { caller } = await startHosts({ Session })
  await caller.actor<Session>('Session', 'a').end()
  await caller.stopActor('Session', 'a')

  expect(await caller.actor<Session>('Session', 'a').read()).toBe('ended')
})

it('keeps the actors of other classes running when a class is replaced', async () => {
  class Visits extends Actor {
    #count = 0
    add(): number {
      return ++this.#count
    }
  }
  const { caller, host } = await startHosts({ Kept: Visits, Replaced: Visits })
  const visit = () => Promise.all(['Kept', 'Replaced'].map((name) => caller.actor<Visits>(name, 'a').add()))
  await visit()

  await host.hostActors({ Replaced: class extends Visits {} }, { replace: true })
  expect(await visit()).toEqual([2, 1])
})
