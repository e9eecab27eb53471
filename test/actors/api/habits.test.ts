/** @module-tag slow */
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Actor, ConnectedActor, type Connection, defineTask } from '../../../src/index.ts'
import { TestSocket } from '../../../src/testing/index.ts'
import { collectLogs, startHosts } from '../hosts.ts'

const HOUR_MS = 3_600_000

/** Calls a method with arguments that its type does not allow, as JavaScript can. */
function untyped(target: object, method: string, ...args: unknown[]): unknown {
  return Reflect.get(target, method).apply(target, args)
}

class Trial extends ConnectedActor {
  readonly #end = defineTask(this, 'end', () => {})
  readonly #retry = defineTask(this, 'retry', (_: { delay: number }) => {})
  readonly #wrapped = defineTask(this, 'wrapped', (..._: unknown[]) => {})
  readonly #defaulted = defineTask(this, 'defaulted', (_: unknown = {}) => {})
  readonly #bound = defineTask(this, 'bound', ((_: unknown = {}) => {}).bind(null))
  readonly #habits: Record<string, () => unknown> = {
    'a delay as an alarm': () => this.setAlarm(500),
    'a date made from seconds': () => this.setAlarm(new Date(Date.now() / 1000)),
    'seconds as the time of a task': () => this.#end.schedule(undefined, { at: Date.now() / 1000 }),
    'a timestamp as a delay': () => this.#end.schedule(undefined, { delay: Date.now() }),
    'options as data': () => untyped(this.#end, 'schedule', { delay: HOUR_MS, key: 'k' }),
    'a delay as data': () => untyped(this.#end, 'schedule', HOUR_MS),
    'a date as data': () => untyped(this.#end, 'schedule', new Date()),
    'a timestamp as data': () => untyped(this.#end, 'schedule', Date.now()),
    'an async condition': () => untyped(this, 'waitForState', async () => false),
    'data for an alarm': () => untyped(this, 'setAlarm', Date.now() + HOUR_MS, 'remind'),
    'options for exclusive work': () => void untyped(this, 'runExclusive', () => {}, { timeout: 1 }),
    'options for background work': () => void untyped(this, 'runInBackground', () => {}, { delay: 1 }),
    'a default value': () => untyped(this.storage, 'get', 'count', 0),
    'a TTL': () => untyped(this.storage, 'put', 'code', 1234, { ttl: 1 }),
    'a second key': () => untyped(this.storage, 'delete', 'a', 'b'),
    'a second task key': () => untyped(this.#end, 'cancel', 'a', 'b'),
    'a set of connections': () => untyped(this, 'broadcast', 'hello', new Set(this.connections)),

    'times that mean now or never': () => {
      for (const time of [0, 1, new Date(0), Date.now() - HOUR_MS, Date.now() + HOUR_MS, null]) this.setAlarm(time)
      this.#end.schedule(undefined, { at: 0 })
      this.#end.schedule(undefined, { delay: Number.MAX_SAFE_INTEGER })
    },
    'data that resembles options': () => {
      this.#retry.schedule({ delay: 1 })
      untyped(this.#end, 'schedule', { delay: 1 }, {})
      for (const task of [this.#wrapped, this.#defaulted, this.#bound]) {
        for (const data of [{ key: 'photo.jpg' }, HOUR_MS, new Date()]) task.schedule(data)
      }
    },
    'storage methods as callbacks': () => {
      new Set(['a', 'b']).forEach(this.storage.delete, this.storage)
      return Promise.all(['a', 'b'].map(this.storage.get, this.storage))
    },
    'a synchronous condition': () => this.waitForState(() => true),
  }

  async act(habit: string): Promise<void> {
    await (this.#habits[habit] as () => unknown)()
  }

  override onAlarm(): void {}

  pendingAlarm(): number | null {
    return this.alarm
  }

  override onMessage(connection: Connection, habit): void {
    if (habit === 'a callback') untyped(connection, 'send', 'hello', () => {})
    else if (habit === 'options') untyped(connection, 'send', 'hello', { binary: true })
    else Object.assign(connection, { user: 'ada' })
  }
}

async function startTrials() {
  const { logged, logger } = collectLogs()
  const { host } = await startHosts({ Trial }, { node: { logger } })
  return { host, logged }
}

describe('a hosted actor', () => {
  it.for([
    ['a delay as an alarm', 'Date.now() + delay'],
    ['a date made from seconds', 'Date.now() + delay'],
    ['seconds as the time of a task', 'Date.now() + delay'],
    ['a timestamp as a delay', 'pass a timestamp as `at`'],
    ['options as data', 'Use schedule(undefined, { delay, key })'],
    ['a delay as data', 'Use schedule(undefined, { delay })'],
    ['a date as data', 'Use schedule(undefined, { at })'],
    ['a timestamp as data', 'Use schedule(undefined, { at })'],
    ['an async condition', 'waitForState() does not take a promise'],
    ['data for an alarm', 'setAlarm() does not take'],
    ['options for exclusive work', 'runExclusive() does not take'],
    ['options for background work', 'runInBackground() does not take'],
    ['a default value', 'storage.get() does not take'],
    ['a TTL', 'storage.put() does not take'],
    ['a second key', 'storage.delete() does not take'],
    ['a second task key', 'cancel() does not take'],
    ['a set of connections', 'broadcast() does not take'],
  ] as const)('fails its method for %s', async ([habit, message]) => {
    const trial = (await startTrials()).host.actor<Trial>('Trial', 'a')
    await expect(trial.act(habit)).rejects.toThrow(message)
    expect(await trial.pendingAlarm()).toBeNull()
  })

  it.for([
    'times that mean now or never',
    'data that resembles options',
    'storage methods as callbacks',
    'a synchronous condition',
  ])('accepts %s', async (habit) => {
    const { host, logged } = await startTrials()
    await host.actor<Trial>('Trial', 'a').act(habit)
    expect(logged).toEqual([])
  })

  it.for([
    ['a callback', 'connection.send() does not take a function'],
    ['options', 'connection.send() does not take { binary }'],
    ['a new property', 'connection.user would be lost when the actor restarts. Keep it in connection.data'],
  ])('fails its hook for %s on a connection', async ([habit, message]) => {
    const { host, logged } = await startTrials()
    const socket = new TestSocket()
    host.connectActor('Trial', 'a', socket)
    socket.say(habit)
    await expect.poll(() => logged).toEqual([expect.stringContaining(message)])
    expect(socket.received).toEqual([])
  })

  it('refuses a number in place of the options of stopActor', async () => {
    const { host } = await startTrials()
    await expect(async () => untyped(host, 'stopActor', 'Trial', 'a', 5000)).rejects.toThrow('got a number')
  })
})

describe('an actor without a host', () => {
  it("refuses an early time, unless a test's clock is in 1970", async () => {
    const now = vi.spyOn(Date, 'now').mockReturnValue(0)
    onTestFinished(() => now.mockRestore())
    await new Trial().act('a delay as an alarm')

    now.mockRestore()
    await expect(new Trial().act('a delay as an alarm')).rejects.toThrow('not a delay')
  })

  it('can cancel an alarm, but not set one, if it has no onAlarm', () => {
    const actor = new (class extends Actor {})()
    untyped(actor, 'setAlarm', null)
    expect(() => untyped(actor, 'setAlarm', Date.now())).toThrow('add an onAlarm()')
  })
})
