import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Actor, ConnectedActor, type Connection, defineTask } from '../../../src/index.ts'
import { allowWarnings } from '../../support/warnings.ts'
import { FakeSocket } from '../connections/fake-socket.ts'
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

  override onConnect(connection: Connection): void {
    untyped(connection, 'send', 'hello', () => {})
  }
}

async function startTrials() {
  const { logged, logger } = collectLogs()
  const { host } = await startHosts({ Trial }, { node: { logger } })
  return { host, logged }
}

describe("an actor's host", () => {
  it.for([
    ['a delay as an alarm', 'setAlarm() got a time before 1974'],
    ['a date made from seconds', 'setAlarm() got a time before 1974'],
    ['seconds as the time of a task', 'schedule() of the task end got a time before 1974'],
    ['a timestamp as a delay', 'Pass a timestamp as `at`'],
    ['options as data', 'Use schedule(undefined, { delay, key })'],
    ['a delay as data', 'Use schedule(undefined, { delay })'],
    ['a date as data', 'Use schedule(undefined, { at })'],
    ['a timestamp as data', 'Use schedule(undefined, { at })'],
    ['an async condition', 'waitForState() does not wait'],
    ['data for an alarm', 'setAlarm() ignores'],
    ['options for exclusive work', 'runExclusive() ignores'],
    ['options for background work', 'runInBackground() ignores'],
    ['a default value', 'storage.get() ignores'],
    ['a TTL', 'storage.put() ignores'],
    ['a second key', 'storage.delete() ignores'],
    ['a set of connections', 'broadcast() ignores'],
  ] as const)('warns once about %s, and lets the method succeed', async ([habit, message]) => {
    const { host, logged } = await startTrials()
    for (const id of ['a', 'b']) await host.actor<Trial>('Trial', id).act(habit)
    expect(logged).toEqual([expect.stringContaining(message)])
  })

  it.for([
    'times that mean now or never',
    'data that resembles options',
    'storage methods as callbacks',
    'a synchronous condition',
  ])('is quiet about %s', async (habit) => {
    const { host, logged } = await startTrials()
    await host.actor<Trial>('Trial', 'a').act(habit)
    expect(logged).toEqual([])
  })

  it('warns about a callback of send, and sends the message', async () => {
    const { host, logged } = await startTrials()
    const socket = new FakeSocket()
    host.connectActor('Trial', 'a', socket)
    await expect.poll(() => socket.received).toEqual(['hello'])
    expect(logged).toEqual([expect.stringContaining('connection.send() ignores a callback')])
  })

  it('warns about a number in place of the options of stopActor', async () => {
    const { host } = await startTrials()
    allowWarnings('got a number')
    await untyped(host, 'stopActor', 'Trial', 'a', 5000)
    expect(process.emitWarning).toHaveBeenCalledWith(expect.stringContaining('got a number'), expect.anything())
  })
})

describe('an actor without a host', () => {
  it("emits a process warning for an early time, unless a test's clock is in 1970", async () => {
    allowWarnings('before 1974')
    const now = vi.spyOn(Date, 'now').mockReturnValue(0)
    onTestFinished(() => now.mockRestore())
    await new Trial().act('a delay as an alarm')
    expect(process.emitWarning).not.toHaveBeenCalled()

    now.mockRestore()
    await new Trial().act('a delay as an alarm')
    expect(process.emitWarning).toHaveBeenCalledOnce()
  })
})

describe('an initial state that comes from a constant', () => {
  interface Contents {
    items: string[]
    limits: { items: number }
  }

  /** Adds an item to each of three carts, and returns the warnings. */
  async function shop(initial: (defaults: Contents) => Contents, add: (state: Contents) => void): Promise<string[]> {
    const defaults = { items: [], limits: { items: 9 } }
    class Cart extends Actor {
      override state = initial(defaults)
      add(): void {
        add(this.state)
      }
    }
    const { logged, logger } = collectLogs()
    const { host } = await startHosts({ Cart }, { node: { logger } })
    for (const id of ['a', 'b', 'c']) await host.actor<Cart>('Cart', id).add()
    return logged
  }
  const push = ({ items }: Contents): void => void items.push('tea')

  it.for([
    ['a spread', (defaults: Contents) => ({ ...defaults })],
    ['the constant itself', (defaults: Contents) => defaults],
    ['a shallowly frozen constant', (defaults: Contents) => Object.freeze(defaults)],
  ] as const)('causes one warning when actors change a part of %s', async ([, initial]) => {
    expect(await shop(initial, push)).toEqual([expect.stringMatching(/state\.items has changed.*createDefaults/)])
  })

  it('causes a warning if only a reset shares it', async () => {
    const empty = { items: [] }
    const resetAndPush = (state: Contents): void => push(Object.assign(state, empty))
    const logged = await shop((defaults) => structuredClone(defaults), resetAndPush)
    expect(logged).toEqual([expect.stringContaining('state.items has changed')])
  })

  it('is quiet if it is a deep copy', async () => {
    expect(await shop((defaults) => structuredClone(defaults), push)).toEqual([])
  })

  it('is quiet if the shared parts are only read or replaced', async () => {
    const replace = (state: Contents): void => void Object.assign(state, { items: [...state.items, 'tea'] })
    expect(await shop((defaults) => ({ ...defaults }), replace)).toEqual([])
  })
})
