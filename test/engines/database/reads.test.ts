import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { Commits } from '../../../src/engines/database/commits.ts'
import type { Row } from '../../../src/engines/database/driver.ts'
import { Reads } from '../../../src/engines/database/reads.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import type { KeyRange } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const live = (key: string) => ({ key, version: 1, value: Buffer.from('1') }) as Row
const expired = (key: string) => ({ key, version: 1 }) as Row

/** The server gives the replies in turn. */
function setUp(...replies: unknown[]) {
  const requests: unknown[] = []
  const writes = new Map<string, Promise<void>>()
  const answer = async (request: unknown) => replies[requests.push(request) - 1]
  const connection = {
    get: (_: string, keys: string[]) => answer(keys),
    ranges: (_: string, ranges: KeyRange[]) => answer(ranges),
    scan: (_: string, _prefix: string, after: string | undefined) => answer(after),
  }
  const retry = (work: () => unknown) => work()
  const session = {
    context: { clock: new FakeClock(), terms: {}, options: { lease: 5000 } },
    signal: new AbortController().signal,
    ref: { store: 'shop' },
    isRegistered: true,
    renew: async () => {},
    retry,
    pool: { driver: {}, retry, request: (send: (it: unknown) => unknown) => send(connection) },
  }
  const commits = { pendingWrite: (key: string) => writes.get(key) }
  return { reads: new Reads(session as unknown as Session, commits as unknown as Commits), requests, session, writes }
}

it.each(['resolve', 'reject'] as const)("a read waits for its key's pending write to %s", async (end) => {
  const { reads, requests, writes } = setUp([], [live('a')])
  const write = deferred()
  writes.set('a', write.promise)
  const read = reads.get('a')
  await reads.get('b')
  expect(requests).toEqual([['b']])

  write[end](undefined)
  expect((await read)?.value).toBe(1)
})

it('a read waits until earlier watches are registered', async () => {
  const { reads, requests, session } = setUp([live('a')])
  const heartbeat = deferred()
  Object.assign(session, { isRegistered: false, renew: () => heartbeat.promise })
  const read = reads.get('a')
  await setImmediate()
  expect(requests).toEqual([])

  heartbeat.resolve()
  expect((await read)?.value).toBe(1)
})

it('a group asks for each key once, and again for the keys that did not fit in the reply', async () => {
  const { reads, requests } = setUp([live('a'), { ...live('b'), value: 0 }], [live('b')])
  const entries = await Promise.all(['a', 'b', 'a', 'c'].map((key) => reads.get(key)))
  expect(entries.map((entry) => entry?.value)).toEqual([1, 1, 1, undefined])
  expect(requests).toEqual([['a', 'b', 'c'], ['b']])
})

it('a scan continues after the last row of each page, and omits expired rows and other prefixes', async () => {
  const { reads, requests } = setUp([live('a1'), expired('a2')], [expired('a3')], [live('a4'), live('b')], [])
  const keys: string[] = []
  for await (const page of reads.scan('a', true)) keys.push(...page.map(([key]) => key))
  expect(keys).toEqual(['a1', 'a4'])
  expect(requests).toEqual([undefined, 'a2', 'a3', 'b'])
})

it.each([
  [false, { start: 'm\0' }],
  [true, { end: 'm' }],
])('a range (reverse: %s) continues past a page of expired rows', async (reverse, next) => {
  const { reads, requests } = setUp([[expired('m')]], [[live('k')]])
  const range = { start: 'a', end: 'z', limit: 1, reverse } as KeyRange
  expect((await reads.range(range)).map(([key]) => key)).toEqual(['k'])
  expect(requests).toEqual([[range], [{ ...range, ...next }]])
})

it('ranges share a request if they have the same direction, and each keeps to its own limit', async () => {
  const rows = (...keys: string[]) => keys.map(live)
  const { reads, requests } = setUp([rows('a', 'b'), rows('d', 'e')], [[]])
  const first = { start: 'a', limit: 1, reverse: false } as KeyRange
  const ranges = [first, { ...first, reverse: true }, { ...first, start: 'd', limit: 2 }]
  const pages = await Promise.all(ranges.map((range) => reads.range(range)))
  expect(pages.map((page) => page.map(([key]) => key))).toEqual([['a'], [], ['d', 'e']])
  expect(requests).toEqual([[{ ...first, limit: 2 }, ranges[2]], [ranges[1]]])
})

it('a value that is too large for a range is read by its key, and skipped if it has gone', async () => {
  const omitted = (key: string) => ({ ...live(key), value: 0 })
  const { reads, requests } = setUp([[omitted('a')]], [], [[live('b'), omitted('c')]], [live('c')])
  const range = { start: 'a', end: 'z', limit: 9, reverse: false }
  expect((await reads.range(range)).map(([key, { value }]) => `${key} ${value}`)).toEqual(['b 1', 'c 1'])
  expect(requests).toEqual([[range], ['a'], [{ ...range, start: 'a\0' }], ['c']])
})

it('many unlimited ranges share a request, with shorter pages', async () => {
  const { reads, requests } = setUp(new Array(256).fill([]), [[]])
  const range = { start: 'a', limit: Number.POSITIVE_INFINITY, reverse: false } as KeyRange
  await Promise.all(Array.from({ length: 257 }, () => reads.range(range)))
  expect(requests).toEqual([new Array(256).fill({ ...range, limit: 15 }), [{ ...range, limit: 500 }]])
})
