/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { Alarms } from '../../../src/actors/host/alarms.ts'
import { WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, type ActorOptions, type TsunagiNode } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Log, liveActors, range } from '../hosts.ts'
import { collect, startObservedHost } from '../observed-host.ts'

const problems = (node: TsunagiNode, kind: string): string[] =>
  node.conditions.list().flatMap((each) => (each.kind === kind ? [each.message] : []))

describe('a turn that does not end', () => {
  class Order extends Log {
    async pay(): Promise<void> {
      this.add('paying')
      await this.runExclusive(() => {})
    }
  }

  it('is named in the log, in a condition and in timeouts, until the actor is stopped', async () => {
    const { node, logged, pass, passUntil } = await startObservedHost({ Order })
    const order = node.actor<Order>('Order', '17', { timeout: 40_000 })
    const named = /pay\(\) has been running .* its own runExclusive\(\)/

    await passUntil(Promise.all([order.pay(), order.items()].map((call) => expect(call).rejects.toThrow(named))))
    await expect(passUntil(node.actor<Order>('Order', '17', { timeout: 500 }).items())).rejects.toThrow(named)
    await pass(10_000)
    expect(logged).toEqual([expect.stringMatching(named)])
    expect(problems(node, 'stuck-actor')).toEqual(['actor Order:17 is stuck in pay()'])

    await passUntil(node.stopActor('Order', '17'))
    expect(problems(node, 'stuck-actor')).toEqual([])
    expect(await order.items()).toEqual([])
  })

  it('can be stopped although its mailbox is full', async () => {
    const { node, pass, passUntil } = await startObservedHost({ Order }, {}, { limits: { actorMailbox: 1 } })
    const aborted = expect(node.actor<Order>('Order', 'a', { timeout: 60_000 }).pay()).rejects.toThrow('a stop request')
    await pass(1000)

    await passUntil(Promise.all([aborted, node.stopActor('Order', 'a')]))
  })

  it('is aborted by turnTimeout, runs once, and cannot change the next instance', async () => {
    const release = deferred()
    const signals: AbortSignal[] = []
    class Slow extends Log {
      async hang(): Promise<void> {
        signals.push(this.signal)
        this.add('aborted')
        await release.promise
        this.add('late')
      }
    }
    const { node, passUntil } = await startObservedHost({ Slow }, { turnTimeout: 1000 })
    const slow = node.actor<Slow>('Slow', 'a')

    const [, hung] = await passUntil(Promise.allSettled([slow.add('before'), slow.hang(), slow.add('after')]))
    release.resolve()

    expect(hung).toMatchObject({
      reason: { code: 'ERR_TIMEOUT', message: expect.stringContaining('turnTimeout: hang()') },
    })
    expect(signals.map(({ aborted }) => aborted)).toEqual([true])
    expect(await slow.items()).toEqual(['before', 'after'])
  })
})

describe('an alarm', () => {
  it('counts its attempts across restarts, and is reported while it keeps failing', async () => {
    class Flaky extends Log {
      arm(): void {
        this.setAlarm(1)
      }
      protected override onAlarm(attempt: number): void {
        if (attempt < 4) throw new Error(`attempt ${attempt}`)
        this.arm()
      }
    }
    // Only this test wakes the actor.
    using _ = vi.spyOn(Alarms.prototype, 'changed').mockReturnValue()
    const { node } = await startObservedHost({ Flaky })
    const flaky = node.actor<Flaky>('Flaky', 'a')
    const wake = flaky[WAKE_METHOD as 'arm']
    await flaky.arm()

    for (const attempt of [1, 2, 3]) {
      await expect(wake()).rejects.toThrow(`attempt ${attempt}`)
      await node.stopActor('Flaky', 'a')
    }
    expect(problems(node, 'failing-alarm')).toEqual(['the alarm of actor Flaky:a keeps failing'])

    expect(await wake()).toBe(1)
    expect(problems(node, 'failing-alarm')).toEqual([])
    await expect(wake()).rejects.toThrow('attempt 1')
  })

  async function countWakes(count: number, ms: number, outcome: Promise<unknown>): Promise<number> {
    const clock = new FakeClock()
    const woken: string[] = []
    const wake = (address: string) => Promise.resolve(woken.push(address) && outcome)
    const alarms = new Alarms({ clock, wallClock: () => clock.now(), isResponsible: () => true, wake })
    for (const id of range(count)) alarms.changed(`A:${id}`, 1)
    while (clock.now() < ms) await Promise.resolve(clock.advance(50))
    return woken.length
  }

  it('backs off after a failure, but not when it is set again for the same time', async () => {
    expect(await countWakes(1, 2000, Promise.reject())).toBe(2)
    expect(await countWakes(1, 2000, Promise.resolve(1))).toBe(40)
  })

  it('is not held up forever by other alarms that hang', async () => {
    expect(await countWakes(1500, 30_000, deferred().promise)).toBe(1500)
  })
})

describe('stored actors', () => {
  it('are migrated before defaults are added, and the result is committed', async () => {
    class Profile extends Actor {
      override state = { version: 2, names: [] as string[], theme: 'dark' }
      read(): unknown {
        return this.state
      }
    }
    const seen: unknown[] = []
    const migrate = (old: { version?: number; name: string }, id: string): unknown => {
      seen.push(old.version)
      return id === 'async' ? Promise.resolve(old) : old.version === 2 ? old : { version: 2, names: [old.name] }
    }
    const { node } = await startObservedHost({ Profile }, { migrate: { Profile: migrate } })
    for (const id of ['a', 'async'])
      await node.stores()[0]?.put(`actor:Profile:${id}`, [1, null, null, [{ name: 'ada' }], []])

    for (const _ of range(2)) {
      expect(await node.actor<Profile>('Profile', 'a').read()).toEqual({ version: 2, names: ['ada'], theme: 'dark' })
      await node.stopActor('Profile', 'a')
    }
    expect(seen).toEqual([undefined, 2])
    await expect(node.actor<Profile>('Profile', 'async').read()).rejects.toThrow('migrate.Profile')
  })

  it('are managed only with the approval of the interceptor', async () => {
    const { node } = await startObservedHost(
      { Log },
      {
        intercept: (call, next) =>
          call.method === 'add' || call.meta.admin ? next() : Promise.reject(new Error('denied')),
      },
    )
    const admin: ActorOptions = {
      intercept(call, next) {
        call.meta.admin = true
        return next()
      },
    }
    await node.actor<Log>('Log', 'a').add(1)

    await expect(node.deleteActor('Log', 'a')).rejects.toThrow('denied')
    await expect(collect(node.listActors('Log'))).rejects.toThrow('denied')
    expect(await collect(node.listActors('Log', admin))).toEqual(['a'])
    await node.deleteActor('Log', 'a', admin)
    expect(await collect(node.listActors('Log', admin))).toEqual([])
  })

  it.for(['throws', 'hangs'])('can be listed, stopped and deleted although onStart %s', async (fault) => {
    class Broken extends Log {
      protected override async onStart(): Promise<void> {
        if (!this.state.items.includes('stopped')) return
        if (fault === 'hangs') await deferred().promise
        throw new Error('broken')
      }
      protected override async onStop(): Promise<void> {
        this.add(await 'stopped')
      }
    }
    const { node, passUntil } = await startObservedHost({ Broken, Log })
    const items = (id: string) => node.actor<Broken>('Broken', id).items()
    const ids = async () => (await collect(node.listActors('Broken'))).sort()
    await Promise.all([...['a', 'b', 'live'].map(items), node.actor<Log>('Log', 'other').add(1)])
    for (const id of ['a', 'b', 'b', 'unknown']) await node.stopActor('Broken', id)
    expect(await ids()).toEqual(['a', 'b', 'live'])
    expect(liveActors(node)).toBe(2)

    await node.deleteActor('Broken', 'a')
    await passUntil(Promise.all([expect(items('b')).rejects.toThrow(), node.deleteActor('Broken', 'b')]))

    expect(await ids()).toEqual(['live'])
    expect(await items('b')).toEqual([])
  })
})
