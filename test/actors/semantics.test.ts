/** @module-tag slow */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { createLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor, currentCall, type StandardSchemaV1 } from '../../src/index.ts'
import { EVENTUALLY, Log, liveActors, range, startHosts } from './hosts.ts'

class FullError extends Error {}

class Room extends Actor {
  override state = { players: new Set<string>() }

  join(name: string): number {
    this.state.players.add(name)
    if (this.state.players.size > 2) throw new FullError(`${this.id} is full`)
    return this.state.players.size
  }

  players(): Set<string> {
    return this.state.players
  }

  close(): void {
    this.deleteSelf()
  }

  token(): number {
    return this.fence
  }
}

describe('an actor', () => {
  it('has one state per id, whichever node calls', async () => {
    const { caller, hosts } = await startHosts({ Room }, { hosts: 2 })

    await caller.actor<Room>('Room', 'lobby').join('ada')
    await hosts[1]?.actor<Room>('Room', 'lobby').join('bob')

    expect(await hosts[0]?.actor<Room>('Room', 'lobby').players()).toEqual(new Set(['ada', 'bob']))
    expect(await caller.actor<Room>('Room', 'attic').players()).toEqual(new Set())
  })

  it('runs async methods one at a time, in the order of the calls', async () => {
    class Slow extends Log {
      async addSlowly(item: number): Promise<void> {
        const before = this.state.items
        await sleep(item % 3)
        this.state.items = [...before, item]
      }
    }
    const { caller } = await startHosts({ Slow }, { hosts: 2 })
    const slow = caller.actor<Slow>('Slow', 'a')

    await Promise.all(range(50).map((item) => slow.addSlowly(item)))

    expect(await slow.items()).toEqual(range(50))
  })

  it('rolls back a method that throws, and passes the error on with its class', async () => {
    const { caller } = await startHosts({ Room })
    const room = caller.actor<Room>('Room', 'lobby', { errors: [FullError] })

    const [, , third, players] = await Promise.allSettled([
      room.join('a'),
      room.join('b'),
      room.join('c'),
      room.players(),
    ])

    expect(third).toMatchObject({ reason: { message: 'lobby is full' } })
    expect((third as PromiseRejectedResult).reason).toBeInstanceOf(FullError)
    expect(players).toMatchObject({ value: new Set(['a', 'b']) })
  })

  it('sends the listed fields of an error that ends a stream', async () => {
    class Feed extends Actor {
      async *read() {
        yield 1
        throw Object.assign(new Error('slow down'), { retryAfter: 5 })
      }
    }
    const { caller } = await startHosts({ Feed }, { errors: { fields: ['retryAfter'] } })
    const stream = await caller.actor<Feed>('Feed', 'a').read()
    await stream.next()

    await expect(stream.next()).rejects.toMatchObject({ message: 'slow down', retryAfter: 5 })
  })

  it('replies with the result as it was when the method returned', async () => {
    const { caller } = await startHosts({ Log })
    const log = caller.actor<Log>('Log', 'a')

    const [, items] = await Promise.all([log.add(1), log.items(), log.add(2)])

    expect(items).toEqual([1])
  })

  it('rolls back a change if the state or the result cannot be encoded', async () => {
    class Careless extends Log {
      keepFunction(): void {
        this.add(() => {})
      }
      returnFunction(): unknown {
        this.add(1)
        return () => {}
      }
    }
    const { caller } = await startHosts({ Careless })
    const careless = caller.actor<Careless>('Careless', 'a')

    await expect(careless.keepFunction()).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    await expect(careless.returnFunction()).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    expect(await careless.items()).toEqual([])
  })

  it('stops when idle, and restarts with the same values and a higher fence', async () => {
    class Keeper extends Log {
      token(): number {
        return this.fence
      }
      flip(): void {
        ;(this.state.items[0] as Uint8Array)[0] = 9
      }
    }
    const { caller, host } = await startHosts(
      { Keeper },
      { idleTimeout: 20, node: { values: 'json', keys: 'strings' } },
    )
    const keeper = caller.actor<Keeper>('Keeper', 'a')
    const values = [
      new Date(5),
      new Map([[1, new Set([2n])]]),
      new Map(),
      { a: undefined },
      Number.NaN,
      Buffer.from('b'),
    ]
    const stopped = () => expect.poll(() => liveActors(host), EVENTUALLY).toBe(0)

    await Promise.all([Uint8Array.of(1), ...values].map((value) => keeper.add(value)))
    const fence = await keeper.token()
    await stopped()
    await keeper.flip()
    await stopped()

    expect(await keeper.items()).toStrictEqual([Uint8Array.of(9), ...values])
    expect(await keeper.token()).toBeGreaterThan(fence)
  })

  it('commits what onStart and onStop change', async () => {
    class Hooked extends Log {
      protected override async onStart(): Promise<void> {
        await sleep(1)
        this.add('start')
      }
      protected override onStop(): void {
        this.add(`stop ${this.signal.aborted}`)
      }
    }
    const { caller, host } = await startHosts({ Hooked }, { idleTimeout: 20 })
    const hooked = caller.actor<Hooked>('Hooked', 'a')

    await hooked.add(1)
    await expect.poll(() => liveActors(host), EVENTUALLY).toBe(0)

    expect(await hooked.items()).toEqual(['start', 1, 'stop true', 'start'])
  })

  it('fails the waiting calls if onStart throws, raises a condition, and tries again on the next call', async () => {
    let isBroken = true
    class Fragile extends Log {
      protected override onStart(): void {
        if (isBroken) throw new Error('no database')
      }
    }
    const { caller, host } = await startHosts({ Fragile })
    const fragile = caller.actor<Fragile>('Fragile', 'a')

    await Promise.all([1, 2].map((item) => expect(fragile.add(item)).rejects.toThrow('no database')))
    expect(host.conditions.has('failing-starts')).toBe(true)
    isBroken = false

    expect(await fragile.add(3)).toBe(1)
    expect(host.conditions.has('failing-starts')).toBe(false)
  })

  it('starts from the initial state after it was deleted, and leaves only an expiring record', async () => {
    const { caller, host } = await startHosts({ Room })
    const room = caller.actor<Room>('Room', 'lobby')

    const [, , players] = await Promise.all([room.join('ada'), room.close(), room.players()])

    expect(players).toEqual(new Set())
    expect(host.store({ name: 'tsunagi_actor_store' }).entry('actor:Room:lobby')?.expiresAt).toBeTypeOf('number')
  })

  it('keeps a state of undefined when it moves', async () => {
    class Seat extends Actor {
      override state: string | undefined = 'reserved'
      free() {
        this.state = undefined
      }
      get() {
        return this.state
      }
    }
    const { caller, host, addHost } = await startHosts({ Seat })
    await caller.actor<Seat>('Seat', 'a').free()

    await addHost({ Seat })
    await host.leave()

    expect(await caller.actor<Seat>('Seat', 'a').get()).toBeUndefined()
  })

  it('gets the fields that a new version adds to the initial state', async () => {
    class Tagged extends Log {
      override state = { items: [] as unknown[], tag: 'new' }
      all() {
        return this.state
      }
    }
    const { caller, host, addHost } = await startHosts({ Log })
    await caller.actor<Log>('Log', 'a').add(1)

    await addHost({ Log: Tagged })
    await host.leave()

    expect(await caller.actor<Tagged>('Log', 'a').all()).toEqual({ items: [1], tag: 'new' })
  })

  it.for(['onStart', 'onAlarm', 'onStop', 'deleteSelf', 'setAlarm', 'runExclusive', 'state', 'constructor', 'nope'])(
    'does not let callers reach %s',
    async (name) => {
      class Open extends Log {
        override onAlarm(): void {}
      }
      const { caller } = await startHosts({ Open }, { hosts: 2 })
      const request = (caller.actor('Open', 'a') as unknown as Record<string, () => Promise<unknown>>)[name]

      // A proxy keeps the members of `Object.prototype` to itself.
      if (name === 'constructor') expect(request?.name).toBe('RemoteProxy')
      else await expect(request?.()).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
    },
  )

  it('validates arguments with schemas, and knows its caller', async () => {
    class Guarded extends Log {
      caller(): string {
        return currentCall().caller
      }
    }
    const args: StandardSchemaV1<unknown, [unknown]> = {
      '~standard': { version: 1, vendor: 'test', validate: () => ({ issues: [{ message: 'never valid' }] }) },
    }
    const { caller } = await startHosts({ Guarded }, { schemas: { Guarded: { add: { args } } } as never })
    const guarded = caller.actor<Guarded>('Guarded', 'a')

    await expect(guarded.add(1)).rejects.toMatchObject({ code: 'ERR_SCHEMA' })
    expect(await guarded.caller()).toBe(caller.name)
  })

  it('rolls back an aborted method, skips an aborted call that is queued, and runs the later ones', async () => {
    const started = deferred()
    class Waiting extends Log {
      async addAndWait(item: string, signal: AbortSignal): Promise<void> {
        this.add(item)
        started.resolve()
        await sleep(60_000, undefined, { signal })
      }
    }
    const { caller } = await startHosts({ Waiting })
    const waiting = caller.actor<Waiting>('Waiting', 'a')
    const controller = new AbortController()

    const aborted = Promise.allSettled(['running', 'queued'].map((item) => waiting.addAndWait(item, controller.signal)))
    const last = waiting.add('last')
    await started.promise
    controller.abort()

    expect((await aborted).map(({ status }) => status)).toEqual(['rejected', 'rejected'])
    expect(await last).toBe(1)
  })

  it('runs in a unit test without a node', async () => {
    class Ticker extends Room {
      start(): void {
        this.setAlarm(5)
        this.runInBackground(() => this.runExclusive(() => this.join('bot')))
      }
      override onAlarm(): void {}
      async whenJoined(): Promise<number | null> {
        await this.waitForState(() => this.state.players.has('bot'))
        return this.alarm
      }
    }
    const ticker = new Ticker('lobby')

    ticker.start()

    expect(new Room().join('ada')).toBe(1)
    expect(await ticker.whenJoined()).toBe(5)
    expect(() => ['a', 'b'].map((name) => ticker.join(name))).toThrow('lobby is full')
  })
})

describe('an alarm', () => {
  const fired = vi.fn()
  class Reminder extends Log {
    remind(inMs: number | null): void {
      this.setAlarm(inMs === null ? null : Date.now() + inMs)
    }
    remindAndThrow(): void {
      this.remind(0)
      throw new Error('no')
    }
    pending(): number | null {
      return this.alarm
    }
    protected override onAlarm(): void {
      this.add('alarm')
      fired(this.id)
    }
  }

  it('survives its host, wakes the actor, and fires once', async () => {
    fired.mockReset()
    const { caller, cluster, named } = await startHosts({ Reminder }, { hosts: 3 })
    const reminder = caller.actor<Reminder>('Reminder', 'a')
    const host = named(await reminder.where())

    await reminder.remind(500)
    await cluster.stop(host)

    await expect.poll(() => fired.mock.calls.length, EVENTUALLY).toBeGreaterThan(0)
    await expect.poll(() => reminder.pending(), EVENTUALLY).toBeNull()
    expect(await reminder.items()).toEqual(['alarm'])
  })

  it('is rolled back with its method, and can be canceled', async () => {
    const { caller, host } = await startHosts({ Reminder })
    const reminder = caller.actor<Reminder>('Reminder', 'a')

    await expect(reminder.remindAndThrow()).rejects.toThrow('no')
    expect(await reminder.pending()).toBeNull()
    await reminder.remind(60_000)
    await reminder.remind(null)

    expect([...host.store({ name: 'tsunagi_actor_store' }).keys({ prefix: 'alarm:' })]).toEqual([])
  })

  it('is logged and retried if its handler throws', async () => {
    fired.mockReset().mockImplementationOnce(() => {
      throw new Error('mail is down')
    })
    const errors: string[] = []
    const logger = createLogger((level, _, message) => void (level === 'error' && errors.push(message)))
    const { caller } = await startHosts({ Reminder }, { node: { logger } })
    const reminder = caller.actor<Reminder>('Reminder', 'a')

    await reminder.remind(0)

    await expect.poll(() => reminder.items(), EVENTUALLY).toEqual(['alarm'])
    expect(errors).toEqual(['actor Reminder:a: onAlarm failed: Error: mail is down'])
  })
})

describe('a call cycle', () => {
  const gate = { arrived: 0, open: deferred() }
  class Relay extends Actor {
    async pass(ids: string[]): Promise<string> {
      await sleep(1)
      const [next, ...rest] = ids
      return next === undefined ? this.id : await this.node.actor<Relay>('Relay', next).pass(rest)
    }
    async meet(other: string): Promise<string> {
      if (++gate.arrived === 2) gate.open.resolve()
      await gate.open.promise
      return this.pass([other])
    }
    passLater(ids: string[]): void {
      this.runInBackground(async () => gate.open.resolve(void (await this.pass(ids))))
    }
  }

  it.for([[['a']], [['b', 'a']], [['b', 'c', 'd', 'a']]])('through %j fails without a timeout', async ([ids = []]) => {
    const { caller } = await startHosts({ Relay }, { hosts: 2 })
    const relay = caller.actor<Relay>('Relay', 'a')

    const path = ['a', ...ids].map((id) => `Relay:${id}`).join(' -> ')
    await expect(relay.pass(ids)).rejects.toMatchObject({
      code: 'ERR_ACTOR_CYCLE',
      message: expect.stringContaining(path),
    })
    expect(await relay.pass(['b', 'c'])).toBe('c')
  })

  it('is found when two actors call each other for different callers', async () => {
    gate.open = deferred()
    const { caller } = await startHosts({ Relay }, { hosts: 2 })

    const outcomes = await Promise.allSettled([
      caller.actor<Relay>('Relay', 'a').meet('b'),
      caller.actor<Relay>('Relay', 'b').meet('a'),
    ])

    const codes = outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? [outcome.reason.code] : []))
    expect(new Set(codes)).toEqual(new Set(['ERR_ACTOR_CYCLE']))
  })

  it('is not reported for calls that merely queue, or for background work', async () => {
    gate.open = deferred()
    const { caller } = await startHosts({ Relay }, { hosts: 2 })

    await caller.actor<Relay>('Relay', 'a').passLater(['b', 'a'])
    await gate.open.promise
    const results = await Promise.all(range(20).map((id) => caller.actor<Relay>('Relay', `${id}`).pass(['hub', 'end'])))

    expect(new Set(results)).toEqual(new Set(['end']))
  })
})
