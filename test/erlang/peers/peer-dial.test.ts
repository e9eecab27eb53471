import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { ConnectError } from '../../../src/erlang/link/errors.ts'
import { type Dialer, PeerDial, type PeerDialOptions } from '../../../src/erlang/peers/peer-dial.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const TIMEOUT = new ConnectError('ERR_CONNECT_TIMEOUT', 'b@host', 'no answer')
const CLOSED = new ConnectError('ERR_CONNECT_CLOSED', 'b@host', 'closed')

function setUp() {
  const [clock, events, peer] = [new FakeClock(), [] as string[], { isDialing: false }]
  const note = (event: string) => (): void => void events.push(event)
  const connection = { established: { carrier: { destroy: note('destroyed') } } } as Awaited<ReturnType<Dialer['dial']>>
  let [result, onReached] = [deferred<typeof connection>(), (() => {}) as Parameters<Dialer['dial']>[3]]
  const dialler: Dialer = {
    dial(_name, _port, _signal, reached) {
      result = deferred()
      onReached = reached
      return result.promise
    },
    isAccepting: () => peer.isDialing,
    dismiss: note('dismissed'),
  }
  const gate = { enter: (_: unknown, isLow: boolean) => events.push(isLow ? 'low' : 'high'), leave: note('left') }
  const dial = new PeerDial(
    { peer: atom('b@host'), port: 1, adopt: note('adopted'), dialFailed: note('failed'), yieldFailed: note('gave up') },
    { clock, dialler, gate, yieldTimeoutMs: 1000 } as unknown as PeerDialOptions,
  )
  const request = (need: Parameters<PeerDial['request']>[0] = 'wanted'): void => dial.request(need, () => undefined)
  const begin = (): void => dial.begin({ done() {}, reached() {} })
  const start = () => {
    request()
    begin()
    const [own, reached] = [result, onReached]
    const end = async (error?: Error): Promise<void> => {
      if (error === undefined) own.resolve(connection)
      else own.reject(error)
      await turn()
    }
    return { reach: () => reached('peer'), end }
  }
  return { begin, clock, dial, events, peer, request, start }
}

it('a queued dial is queued again only to raise its priority', () => {
  const { dial, events, request } = setUp()
  for (const need of ['learned', 'learned', 'wanted', 'awaited', 'learned'] as const) request(need)
  dial.abort()
  dial.abort()
  expect([events, dial.pending]).toEqual([['low', 'left', 'high', 'left', 'failed'], false])
})

it('a peer that hung counts as stalled until it connects, and its next redial has low priority', async () => {
  const { dial, events, start } = setUp()
  const first = start()
  expect([dial.isStalled, dial.mayBeSeen]).toEqual([false, false])
  first.reach()
  expect([dial.isStalled, dial.mayBeSeen]).toEqual([true, true])
  await first.end(TIMEOUT)
  expect([dial.isStalled, dial.mayBeSeen]).toEqual([true, false])

  const second = start()
  expect(dial.mayBeSeen).toBe(false)
  await second.end()
  expect(dial.pending).toBe(false)
  dial.connected()
  expect(dial.isStalled).toBe(false)
  start()
  expect(events).toEqual(['high', 'failed', 'low', 'adopted', 'high'])
})

it.each([
  ['timed out before it reached the peer', false, TIMEOUT],
  ['reached the peer and was refused', true, CLOSED],
])('a dial that %s has not hung', async (_, isReached, error) => {
  const { dial, events, request, start } = setUp()
  const attempt = start()
  if (isReached) attempt.reach()
  await attempt.end(error)
  request()
  expect([dial.isStalled, events]).toEqual([false, ['high', 'failed', 'high']])
})

it.each([
  [undefined, ['destroyed']],
  [TIMEOUT, []],
])('a canceled dial that ends late does not disturb the next one (%s)', async (error, expected) => {
  const { dial, events, start } = setUp()
  const old = start()
  dial.stop()
  start()
  events.length = 0
  old.reach()
  await old.end(error)
  expect([dial.pending, dial.isStalled, events]).toEqual([true, false, expected])
})

it.each(['requested', 'due'])("a dial that is %s during the peer's own dial waits until that one fails", (when) => {
  const { begin, clock, dial, events, peer, request } = setUp()
  dial.onPeerDialFailed()
  dial.yield()
  if (when === 'due') request()
  peer.isDialing = true
  if (when === 'due') begin()
  else request()
  dial.onPeerDialFailed()
  expect([events.splice(0), clock.pending]).toEqual([when === 'due' ? ['high'] : [], 1])

  peer.isDialing = false
  dial.onPeerDialFailed()
  expect([events, clock.pending, dial.pending]).toEqual([['gave up'], 0, false])
})

it.each(['fails', 'connects'])('a refusal to yield lasts until the dial %s', async (end) => {
  const { clock, dial, events, peer, request, start } = setUp()
  peer.isDialing = true
  dial.refuseToYield()
  const attempt = start()
  dial.yield()
  expect([events, dial.mayBeSeen, clock.pending]).toEqual([['high', 'dismissed'], true, 0])
  if (end === 'fails') await attempt.end(CLOSED)
  else dial.connected()

  request()
  expect(clock.pending).toBe(1)
  dial.connected()
  expect(clock.pending).toBe(0)
})
