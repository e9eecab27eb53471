import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import type { NodeInternals } from '../../../src/node/node-internals.ts'
import { ServiceEndpoint } from '../../../src/store/services/endpoint.ts'
import { AWAITED, QUERY_NUMBER, RESEND_DELAY_MS } from '../../../src/store/services/messages.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A Unix time that is long past. */
const LATE = 1
const DONE = { isError: false, value: 'done', size: 1 }

/** An endpoint on node `a`. Each client has the name of its node. */
function serviceEndpoint() {
  const clock = new FakeClock()
  const process = { pid: { node: 'a' }, ended: false, send: vi.fn(), end: () => (process.ended = true) }
  const serve = vi.fn((_name: unknown, _terms: unknown, _receive: (message: unknown) => void) => process)
  const follow = vi.fn((_listener: { down(peer: { name: string }): void }) => () => {})
  const internals = { clock, serve, follow, limits: { termCount: 1_000_000 } } as unknown as NodeInternals
  const admitted: string[] = []
  const endpoint = new ServiceEndpoint(internals, (id, calls) =>
    admitted.push(...calls.map(({ number }) => id + number)),
  )

  const call = (node: string, numbers: number[], sentAt?: number): void =>
    serve.mock.lastCall?.[2]([{ node }, node, numbers.map((number) => [0, number, 'request']), sentAt])
  /** The replies of each message that was sent, or refused, since the last call. */
  const sent = async (): Promise<unknown[][][]> => {
    await setImmediate()
    const messages = process.send.mock.calls.map(([, replies]) => replies.map((reply: unknown[]) => [...reply]))
    process.send.mockClear()
    return messages
  }
  const disconnect = (name: string) => follow.mock.lastCall?.[0].down({ name })
  return { admitted, call, clock, disconnect, endpoint, process, sent }
}

describe('a late call', () => {
  it("holds back its client's later calls, until the client says which it still awaits", async () => {
    const { admitted, call, process, sent } = serviceEndpoint()
    call('b', [1, 2], LATE)
    call('b', [3])
    call('c', [1], Date.now() / 1000 + 60)
    expect([admitted, await sent()]).toEqual([['c1'], [[[QUERY_NUMBER, false, process.pid]]]])

    call('b', [2, 3], AWAITED)
    call('b', [4])
    expect(admitted).toEqual(['c1', 'b2', 'b3', 'b4'])
  })

  it("is forgotten when its node disconnects, so that the client's resend is not held back", () => {
    const { admitted, call, disconnect } = serviceEndpoint()
    for (const node of ['b', 'c']) call(node, [1], LATE)
    disconnect('b')
    for (const node of ['b', 'c']) call(node, [1])
    expect(admitted).toEqual(['b1'])
  })
})

it('drops the calls of other nodes while it is local only', () => {
  const { admitted, call, endpoint } = serviceEndpoint()
  endpoint.isLocalOnly = true
  for (const node of ['a', 'b']) call(node, [1])
  expect(admitted).toEqual(['a1'])
})

describe('replies', () => {
  it('are sent again in order after a full connection, and then only once', async () => {
    const { call, clock, endpoint, process, sent } = serviceEndpoint()
    const numbers = async () => (await sent()).map((replies) => replies.map(([number]) => number))
    process.send.mockImplementationOnce(() => {
      throw new TsunagiError('ERR_LINK_FULL', 'full')
    })
    call('b', [1, 2, 3])
    endpoint.reply('b', 1, DONE)
    await sent()
    endpoint.reply('b', 2, DONE)
    clock.advance(RESEND_DELAY_MS)
    expect(await numbers()).toEqual([[1, 2]])

    endpoint.reply('b', 3, DONE)
    expect([await numbers(), clock.pending]).toEqual([[[3]], 0])
  })

  it('become an error if they cannot be sent, which is itself tried only once', async () => {
    const { call, clock, endpoint, process, sent } = serviceEndpoint()
    process.send.mockImplementation(() => {
      throw new TsunagiError('ERR_LIMIT', 'too large')
    })
    call('b', [1])
    endpoint.reply('b', 1, DONE)
    await sent()
    clock.advance(RESEND_DELAY_MS)
    expect([await sent(), clock.pending]).toEqual([[[[1, true, 'too large']]], 0])
  })

  it('are dropped once the endpoint is closed', async () => {
    const { call, endpoint, sent } = serviceEndpoint()
    call('b', [1])
    endpoint.reply('b', 1, DONE)
    endpoint.close()
    expect(await sent()).toEqual([])
  })
})

it('keeps serving while its node leaves, because the instance keeps its role until then', () => {
  expect(serviceEndpoint().endpoint.process.servesWhileLeaving).toBe(true)
})

it('rejects a call with an invalid number or an oversized client ID', () => {
  const { admitted, call } = serviceEndpoint()
  expect(() => call('b', [1, 1.5])).toThrow('invalid call')
  expect(() => call('b'.repeat(2561), [1])).toThrow('invalid call')
  expect(admitted).toEqual([])
})
