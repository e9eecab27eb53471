import { describe, expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { Capacity } from '../../../src/engines/embedded/capacity.ts'
import { MemoryGauge } from '../../../src/engines/embedded/memory-gauge.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { StoredEntry } from '../../../src/store/engine/stored-entry.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { OPTIONS } from './replication/driver.ts'
import { append, at, entries, hello, put, snapshot } from './replication/peer-messages.ts'
import { startVoter } from './replication/raft/driven-voter.ts'

const LIMIT_BYTES = 2 ** 30

/** An empty store on a follower. Another store in the same process takes `usage.share` of the memory. */
function setUp() {
  const [a, clock, warnings, sent] = [startVoter(), new FakeClock(), [] as string[], [] as boolean[]]
  const { replica } = a
  const conditions = new Conditions(clock)
  const errors: string[] = []
  const record = (list) => (_: object, message: string) => void list.push(message)
  const logger = { ...silentLogger, warn: record(warnings), error: record(errors) }
  const context = { name: 'shop', host: { name: 'a', conditions }, logger, options: { heartbeat: 1000 } }
  const usage = { share: 0, heap: 0, rss: 0, collect() {} }
  const gauge = new MemoryGauge({
    heapLimitBytes: () => LIMIT_BYTES,
    heapUsedBytes: () => usage.heap * LIMIT_BYTES,
    memoryLimitBytes: () => LIMIT_BYTES,
    rssBytes: () => usage.rss * LIMIT_BYTES,
    afterCollection: (callback) => (usage.collect = callback),
  })
  gauge.add(() => ({ entries: 0, bytes: usage.share * LIMIT_BYTES, isLoading: false }))
  const capacity = new Capacity(context as unknown as EngineContext, replica, {
    send: (peer, notice) => peer === 'b' && sent.push(notice.length > 0),
    isLoading: () => false,
    gauge,
  })

  const store = (keys: number, valueBytes: number): void => {
    const operations = Array.from({ length: keys }, (_, i) => put(`${i}`, { bytes: Buffer.alloc(valueBytes) }))
    const added = operations.map((operation, i) => ({ ...entries(`1b:${4 + i}`)[0], operation }))
    a.receive('b', append('1b', '1b:3', { entries: added, commitIndex: 3 + keys }))
  }
  const isFullAt = (share: number): boolean => {
    usage.share = share
    clock.advance(500)
    capacity.tick(clock.now())
    return replica.full !== undefined
  }
  return { a, capacity, conditions, errors, gauge, replica, usage, warnings, sent, store, isFullAt }
}

it('a store is full from 70% of the memory until 65%, and warns again only after usage was below 45%', () => {
  const { isFullAt, warnings } = setUp()
  expect([0.69, 0.7, 0.66, 0.64, 0.69].map(isFullAt)).toEqual([false, true, true, false, false])

  const warningsAt = (share: number): number => {
    isFullAt(share)
    return warnings.length
  }
  expect([0.46, 0.5, 0.44, 0.49, 0.5].map(warningsAt)).toEqual([1, 1, 1, 1, 2])
})

it("a warning about the container's memory names the limit and the remedies", () => {
  const { isFullAt, warnings } = setUp()
  isFullAt(0.5)
  expect(warnings.at(-1)).toMatch(/50% of its 1024 MiB memory limit.*`maxBytes`/)
})

it('a full node repeats its notice once per heartbeat, and withdraws it once', () => {
  const { isFullAt, sent } = setUp()
  isFullAt(0.8)
  sent.length = 0
  for (const share of [0.8, 0.8, 0.8, 0.8, 0.1, 0.1, 0.1]) isFullAt(share)
  expect(sent).toEqual([true, true, false])
})

it.each(['has room', 'restarts', 'leaves'])("a peer's notice applies until the peer %s", (event) => {
  const { a, capacity, isFullAt } = setUp()
  capacity.noticeReceived('b', Buffer.from('b is full'))
  expect(isFullAt(0)).toBe(true)

  if (event === 'has room') capacity.noticeReceived('b', Buffer.alloc(0))
  else if (event === 'restarts') a.receive('b', hello('b', { client: 'b#2' }))
  else a.disconnect('b')
  expect(isFullAt(0)).toBe(false)
})

it.each([
  [500, 1],
  [1, 256 * 1024],
])('between ticks, memory is checked after %d new keys of %d bytes', (keys, valueBytes) => {
  const { capacity, replica, store, usage } = setUp()
  usage.share = 0.8
  capacity.turnEnded()
  expect(replica.full).toBeUndefined()

  store(keys, valueBytes)
  capacity.turnEnded()
  expect(replica.full).toContain('is full')

  usage.share = 0
  capacity.turnEnded()
  expect(replica.full).toContain('is full')
})

it.each(['has room', 'closes'])('a full store is a problem until it %s', (event) => {
  const { capacity, conditions, isFullAt } = setUp()
  for (let tick = 0; tick < 50; tick++) isFullAt(0.8)
  expect(conditions.list()).toMatchObject([{ kind: 'store-full' }])

  if (event === 'closes') capacity.close()
  else isFullAt(0)
  expect(conditions.list()).toEqual([])
})

it('a closed store no longer counts toward the memory of its process', () => {
  const { capacity, gauge, store } = setUp()
  store(1, 1024)
  expect(gauge.usage().share).toBeGreaterThan(0)
  capacity.close()
  expect(gauge.usage().share).toBe(0)
})

describe('a snapshot that replaces the table', () => {
  /** The table has four values, which take `share` of the memory. The process needs another 10%. */
  function startTransfer(share: number) {
    const context = setUp()
    const { a, capacity, usage } = context
    const valueBytes = (share / 4) * LIMIT_BYTES
    const send = (version: string, index: number, valueVersion = version): void => {
      const entry = new StoredEntry(OPTIONS.reader, `${index}`, at(valueVersion), valueBytes, undefined, undefined)
      a.receive('b', snapshot('1b', version, { index, entries: [entry], ...(index < 3 && { last: undefined }) }))
      capacity.turnEnded()
    }
    usage.rss = 0.1 + share
    for (const index of [0, 1, 2, 3]) send('1b:9', index)
    return { ...context, send }
  }

  it('does not make the store full, although the process keeps the memory of both', () => {
    const { errors, gauge, isFullAt, send, usage } = startTransfer(0.4)
    for (const index of [0, 1, 2]) {
      usage.rss += 0.1
      send('1b:20', index)
      expect(gauge.usage().share).toBeCloseTo(0.5)
    }
    send('1b:20', 3)
    expect([isFullAt(0), isFullAt(0.15), errors]).toEqual([false, false, []])
    expect(gauge.usage().share).toBeCloseTo(0.65)
  })

  it('is not taken for objects of the application by a garbage collection', () => {
    const { isFullAt, send, usage } = startTransfer(0.4)
    send('1b:20', 0)
    usage.heap = 0.75
    usage.collect()
    for (const index of [1, 2, 3]) send('1b:20', index)
    expect(isFullAt(0)).toBe(false)
  })

  it('explains once why the process may crash', () => {
    const { errors, send, usage } = startTransfer(0.56)
    const counts = [0, 1, 2].map((index) => {
      usage.rss += 0.14
      send('1b:20', index)
      return errors.length
    })
    expect(counts).toEqual([0, 1, 1])
    expect(errors[0]).toMatch(/keeps its outdated copy.*a uses 94% of its 1024 MiB memory limit.*restart it$/)
  })

  it('takes no memory for the values that it shares with the table', () => {
    const { gauge, send } = startTransfer(0.4)
    for (const index of [0, 1, 2]) send('1b:20', index, '1b:9')
    expect(gauge.usage(true).share).toBeCloseTo(0.5)
  })

  it('counts instead of the table once it is larger', () => {
    const { a, gauge } = setUp()
    const entry = new StoredEntry(OPTIONS.reader, 'k', at('1b:9'), 0.3 * LIMIT_BYTES, undefined, undefined)
    a.receive('b', snapshot('1b', '1b:9', { entries: [entry], last: undefined }))
    expect(gauge.usage().share).toBeCloseTo(0.3)
    a.disconnect('b')
    expect(gauge.usage().share).toBe(0)
  })
})
