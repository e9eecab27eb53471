/** @module-tag long */
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { Sendable } from '../../../src/erlang/term/index.ts'
import type { StartOptions } from '../../../src/index.ts'
import type { ServiceClient, ServiceState } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'

const MiB = 1024 * 1024

/** Runs a service whose requests name handlers. The request `state` returns its keys, and the values that are numbers. */
async function serve(
  cluster: Cluster,
  handlers: Record<string, (state: ServiceState) => unknown>,
  options: StartOptions = {},
  longPolls = false,
): Promise<{ readonly client: ServiceClient; readonly starts: () => number }> {
  const node = await cluster.start('a', options)
  let starts = 0
  node.store().service('x', (state) => {
    starts++
    const summary = () => Object.fromEntries(Array.from(state, ([key, value]) => [key, Number(value) || true]))
    return { longPolls, handleCall: (name) => (name === 'state' ? summary() : handlers[name as string]?.(state)) }
  })
  const client = (await cluster.join('b', options)).service('x')
  await client.call('state')
  return { client, starts: () => starts }
}

/** Makes calls in the same turn, and returns their replies or error messages. */
function callAll(client: ServiceClient, requests: readonly Sendable[]): Promise<unknown[]> {
  return Promise.all(
    requests.map((request) => client.call(request, { timeout: 60_000 }).catch(({ message }) => message)),
  )
}

function add(state: ServiceState, amount: number): number {
  const sum = (state.get<number>('n') ?? 0) + amount
  state.set('n', sum)
  return sum
}

function addAndThrow(state: ServiceState): never {
  add(state, 100)
  state.set('other', 1)
  throw new Error('rejected')
}

const rejected = expect.stringContaining('rejected')

describe('an async handler that throws', () => {
  it.each([
    { when: 'before its first await', wait: undefined },
    { when: 'after a microtask', wait: () => Promise.resolve() },
    { when: 'in a later turn', wait: setImmediate },
  ])('$when is rolled back, and concurrent calls are not affected', async ({ wait }) => {
    await using cluster = await Cluster.create()
    const delayed = (run: (state: ServiceState) => unknown) => async (state: ServiceState) => {
      if (wait !== undefined) await wait()
      return run(state)
    }
    const { client } = await serve(cluster, { add: delayed((state) => add(state, 1)), fail: delayed(addAndThrow) })

    const replies = await callAll(client, ['add', 'fail', 'add', 'fail', 'fail', 'add'])
    expect(replies).toEqual([1, rejected, 2, rejected, rejected, 3])
    expect(await client.call('state')).toEqual({ n: 3 })
  })

  it('does not fail a call that saw its change', async () => {
    await using cluster = await Cluster.create()
    const { client } = await serve(cluster, {
      fail: (state) => Promise.resolve().then(() => addAndThrow(state)),
      check: async (state) => {
        await Promise.resolve()
        if (state.has('other')) throw new Error('saw an undone change')
        return 'clean'
      },
    })

    expect(await callAll(client, ['fail', 'check'])).toEqual([rejected, 'clean'])
  })

  it('is rolled back with longPolls too, except for keys that others have written since', async () => {
    await using cluster = await Cluster.create()
    const gate = deferred()
    const handlers = {
      setUp: (state) => void state.set('restored', 1),
      slow: async (state) => {
        state.set('restored', 2).set('added', 2).set('n', 2)
        await gate.promise
        throw new Error('rejected')
      },
      overwrite: (state) => void state.set('n', 3),
    }
    const { client } = await serve(cluster, handlers, {}, true)
    await client.call('setUp')
    const slow = callAll(client, ['slow'])
    await client.call('overwrite')
    gate.resolve()

    expect(await slow).toEqual([rejected])
    expect(await client.call('state')).toEqual({ restored: 1, n: 3 })
  })
})

describe('a service', { timeout: 120_000 }, () => {
  const nested = (depth: number): Sendable => Array.from({ length: depth }).reduce<Sendable>((inner) => [inner], 'x')
  const writes: [title: string, message: string, write: (state: ServiceState) => unknown][] = [
    ['a key that its prefix makes too long', 'at most 4085 bytes', (state) => state.set('k'.repeat(4086), 1)],
    ['a huge value', 'in one write', (state) => state.set('k', 'ü'.repeat(32 * MiB))],
    ['a huge total', 'in one write', (state) => ['k', 'l'].map((key) => state.set(key, 'x'.repeat(32 * MiB)))],
    ['a reply that is too large to store', 'in one write', () => 'x'.repeat(64 * MiB)],
    ['a reply that is not a term', 'function', () => () => {}],
    ['a reply that is nested too deeply', 'deep', () => nested(1999)],
  ]

  it.each(writes)('rejects %s, and only that call fails', async (_title, message, write) => {
    await using cluster = await Cluster.create()
    const { client, starts } = await serve(cluster, {
      add: (state) => add(state, 1),
      bad: (state) => write(state.set('half', 1)),
    })

    expect(await callAll(client, ['add', 'bad', 'add'])).toEqual([1, expect.stringContaining(message), 2])
    expect([await client.call('state'), starts()]).toEqual([{ n: 2 }, 1])
  })

  it('rejects requests and replies above the message size limit, and splits batches that exceed it', async () => {
    await using cluster = await Cluster.create()
    const handlers = { large: () => 'x'.repeat(2 * MiB), medium: () => 'x'.repeat(0.4 * MiB) }
    const { client } = await serve(cluster, handlers, { limits: { fragmentedBytes: MiB } })

    const replies = await callAll(client, ['medium', 'large', 'medium', 'x'.repeat(2 * MiB), 'medium'])
    const outcomes = replies.map((reply) => (reply === handlers.medium() ? 'ok' : reply))
    const tooLarge = expect.stringContaining('limits.fragmentedBytes')
    expect(outcomes).toEqual(['ok', tooLarge, 'ok', tooLarge, 'ok'])
  })

  it('commits concurrent calls separately if they do not fit into one write', async () => {
    await using cluster = await Cluster.create()
    const store = (key: string) => async (state: ServiceState) => {
      await Promise.resolve()
      state.set(key, 'x'.repeat(32 * MiB))
      return key
    }
    const { client } = await serve(cluster, { k: store('k'), l: store('l') })

    expect(await callAll(client, ['k', 'l'])).toEqual(['k', 'l'])
    expect(await client.call('state')).toEqual({ k: true, l: true })
  })
})
