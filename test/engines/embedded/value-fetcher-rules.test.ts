import { expect, it } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { ValueFetcher } from '../../../src/engines/embedded/value-fetcher.ts'
import { encode } from '../../../src/erlang/term/index.ts'
import type { StoredEntry } from '../../../src/store/engine/stored-entry.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { append, at, entries, put } from './replication/peer-messages.ts'
import { startVoter } from './replication/raft/driven-voter.ts'

const [VERSION, OTHER] = [at('1b:4'), at('1b:5')]
const BYTES = encode('value'.repeat(1000))

/** A follower of `b` that has dropped the value of its only key. */
function setUp() {
  const a = startVoter()
  const written = { ...entries('1b:4')[0], operation: put('key', { bytes: BYTES }) }
  a.receive('b', append('1b', '1b:3', { entries: [written], commitIndex: 4 }))
  const entry = a.replica.table.read('key') as StoredEntry
  entry.dropBytes()

  const link = { send: { queuedBytes: 0 } }
  const host = { [NODE_INTERNALS]: { linkTo: () => link } }
  const context = { clock: new FakeClock(), host, options: { members: ['b', 'c'], heartbeat: 10 } }
  const sent: { to: string; bytes?: Uint8Array | undefined }[] = []
  const fetcher = new ValueFetcher(context as never, a.replica, (to, message) => sent.push({ to, ...message }))
  const fetch = () => fetcher.fetch('key', { timeout: 100 }).catch(({ code }) => code)
  return { a, entry, fetch, fetcher, link, sent }
}

it('a value is restored only from the member that was asked, and only for the current version', () => {
  const { entry, fetch, fetcher } = setUp()
  void fetch()
  for (const [peer, version, missingBytes] of [
    ['c', VERSION, BYTES.length],
    ['b', OTHER, BYTES.length],
    ['b', VERSION, undefined],
  ] as const) {
    fetcher.answerReceived(peer, { kind: 'value-answer', key: 'key', version, bytes: BYTES })
    fetcher.tick(0)
    expect(entry.missingBytes).toBe(missingBytes)
  }
})

it('a request is repeated only when its member changes, and times out without one', async () => {
  const { a, fetch, fetcher, sent } = setUp()
  const fetched = fetch()
  for (const lost of [undefined, 'b', undefined, 'c']) {
    if (lost !== undefined) a.disconnect(lost)
    fetcher.tick(0)
  }
  fetcher.tick(100)
  expect([sent.map(({ to }) => to), await fetched]).toEqual([['b', 'c'], 'ERR_NO_QUORUM'])
})

it('a caller waits through a change that leaves the value missing, until a snapshot has brought it', async () => {
  const { entry, fetch, fetcher } = setUp()
  const fetched = fetch()
  fetcher.changed('key')
  expect(fetcher.isIdle).toBe(false)
  entry.restore(BYTES)
  fetcher.tick(0)
  expect([fetcher.isIdle, await fetched, await fetch()]).toEqual([true, undefined, undefined])
})

it('a node sends a value only if it has that version, to a peer whose connection is not backed up', () => {
  const { entry, fetcher, link, sent } = setUp()
  const ask = (peer = 'b', version = VERSION) => fetcher.answer(peer, { kind: 'value-request', key: 'key', version })
  ask()
  entry.restore(BYTES)
  ask('stranger')
  ask('b', OTHER)
  ask()
  link.send.queuedBytes = 32 * 1024 * 1024 + 1
  ask()
  const answers = sent.map(({ bytes }) => bytes && Buffer.from(bytes))
  expect(answers).toEqual([undefined, undefined, Buffer.from(BYTES), undefined])
})

it('an answer serves its callers at once, unless it has no value, and closing fails the others', async () => {
  const { entry, fetch, fetcher } = setUp()
  void fetch()
  for (const bytes of [undefined, BYTES]) {
    fetcher.tick(0)
    fetcher.answerReceived('b', { kind: 'value-answer', key: 'key', version: VERSION, bytes })
    expect(fetcher.isIdle).toBe(bytes !== undefined)
  }

  entry.dropBytes()
  const fetched = fetch()
  fetcher.close(Object.assign(new Error('closed'), { code: 'ERR_CLOSED' }))
  expect([fetcher.isIdle, await fetched]).toEqual([true, 'ERR_CLOSED'])
})

it('a value that nobody waits for any longer is not requested again', async () => {
  const { a, fetch, fetcher, sent } = setUp()
  const fetched = fetch()
  fetcher.tick(100)
  a.disconnect('b')
  fetcher.tick(101)
  expect([await fetched, sent.length]).toEqual(['ERR_TIMEOUT', 1])
})
