import { expect, it, vi } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { ValueFetcher } from '../../../src/engines/embedded/value-fetcher.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const [VERSION, OTHER] = [new Version(1, 'a', 1), new Version(1, 'a', 2)]
const BYTES = new Uint8Array(1)

/** A node that has dropped the value of its only key. */
function setUp() {
  const entry = { version: VERSION, bytes: BYTES, missingBytes: 1 as number | undefined, restore: vi.fn() }
  const replica = { leader: 'a', nodes: ['a', 'b'], table: { read: () => entry } }
  const link = { send: { queuedBytes: 0 } }
  const host = { [NODE_INTERNALS]: { linkTo: () => link } }
  const context = { clock: new FakeClock(), host, options: { members: ['a', 'b'], heartbeat: 10 } }
  const send = vi.fn()
  const fetcher = new ValueFetcher(context as never, replica as never, send)
  const fetch = () => fetcher.fetch('key', { timeout: 100 }).catch(({ code }) => code)
  return { entry, fetch, fetcher, link, replica, send }
}

it('a value is restored only from the member that was asked, and only for the current version', () => {
  const { entry, fetch, fetcher } = setUp()
  void fetch()
  for (const [peer, version, restored] of [
    ['b', VERSION, 0],
    ['a', OTHER, 0],
    ['a', VERSION, 1],
  ] as const) {
    fetcher.answerReceived(peer, { kind: 'value-answer', key: 'key', version, bytes: BYTES })
    fetcher.tick(0)
    expect(entry.restore).toHaveBeenCalledTimes(restored)
  }
})

it('a request is repeated only when its member changes, and times out without one', async () => {
  const { fetch, fetcher, replica, send } = setUp()
  const fetched = fetch()
  for (const nodes of [['a', 'b'], ['b'], ['b'], []]) {
    replica.nodes = nodes
    fetcher.tick(0)
  }
  fetcher.tick(100)
  expect([send.mock.calls.map(([to]) => to), await fetched]).toEqual([['a', 'b'], 'ERR_NO_QUORUM'])
})

it('a caller waits through a change that leaves the value missing, until a snapshot has brought it', async () => {
  const { entry, fetch, fetcher } = setUp()
  const fetched = fetch()
  fetcher.changed('key')
  expect(fetcher.isIdle).toBe(false)
  entry.missingBytes = undefined
  fetcher.tick(0)
  expect([fetcher.isIdle, await fetched, await fetch()]).toEqual([true, undefined, undefined])
})

it('a node sends a value only if it has that version, to a peer whose connection is not backed up', () => {
  const { entry, fetcher, link, send } = setUp()
  const ask = (peer = 'b', version = VERSION) => fetcher.answer(peer, { kind: 'value-request', key: 'key', version })
  ask()
  entry.missingBytes = undefined
  ask('stranger')
  ask('b', OTHER)
  ask()
  link.send.queuedBytes = 32 * 1024 * 1024 + 1
  ask()
  expect(send.mock.calls.map(([, { bytes }]) => bytes)).toEqual([undefined, undefined, BYTES, undefined])
})

it('an answer serves its callers at once, unless it has no value, and closing fails the others', async () => {
  const { entry, fetch, fetcher } = setUp()
  entry.restore.mockImplementation(() => Object.assign(entry, { missingBytes: undefined }))
  void fetch()
  for (const bytes of [undefined, BYTES]) {
    fetcher.tick(0)
    fetcher.answerReceived('a', { kind: 'value-answer', key: 'key', version: VERSION, bytes })
    expect(fetcher.isIdle).toBe(bytes !== undefined)
  }

  entry.missingBytes = 1
  const fetched = fetch()
  fetcher.close(Object.assign(new Error('closed'), { code: 'ERR_CLOSED' }))
  expect([fetcher.isIdle, await fetched]).toEqual([true, 'ERR_CLOSED'])
})

it('a value that nobody waits for any longer is not requested again', async () => {
  const { fetch, fetcher, replica, send } = setUp()
  const fetched = fetch()
  fetcher.tick(100)
  replica.leader = 'b'
  fetcher.tick(101)
  expect([await fetched, send.mock.calls.length]).toEqual(['ERR_TIMEOUT', 1])
})
