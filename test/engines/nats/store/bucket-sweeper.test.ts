import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { BucketSweeper } from '../../../../src/engines/nats/store/bucket-sweeper.ts'
import type { StoredEntry } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

function setUp() {
  const [clock, entries] = [new FakeClock(), new Map<string, StoredEntry>()]
  const remove = vi.fn(async (_key: string) => {})
  const bucket = { remove, slot: () => ({ revision: 1 }) }
  const sweeper = new BucketSweeper({ clock, wallClock: () => clock.now() } as never, bucket as never, entries)
  let sequence = 0
  const put = (key: string, expiresAt?: number): void => {
    const entry = { key, expiresAt, version: new Version(0, '', ++sequence) } as StoredEntry
    entries.set(key, entry)
    sweeper.add(entry)
  }
  /** Returns the keys of all removals so far. A run starts up to a second after it is due. */
  const advance = async (ms: number): Promise<string> => {
    clock.advance(ms)
    await setImmediate()
    return remove.mock.calls.map(([key]) => key).join('')
  }
  return { advance, clock, put, remove, sweeper }
}

it('an earlier expiry moves the next run forward, and a value that was overwritten is not removed', async () => {
  const { advance, clock, put } = setUp()
  put('a', 9000)
  put('b', 100)
  put('c', 100)
  put('c')
  expect([clock.pending, await advance(1100), await advance(9000), clock.pending]).toEqual([1, 'b', 'ba', 0])
})

it.each([
  ['a conflict', { code: 10071 }, 'ab'],
  ['an outage', {}, 'a'],
])(
  'after %s, a removal is retried a second later, and only an outage postpones the others',
  async (_, error, first) => {
    const { advance, put, remove } = setUp()
    remove.mockRejectedValueOnce(error)
    put('a', -2)
    put('b', -1)
    expect([await advance(1000), await advance(999)]).toEqual([first, first])
    expect(await advance(1001)).toHaveLength(3)
  },
)

it.each(['is closed', 'lacks permission'])('a sweeper that %s stops permanently', async (reason) => {
  const { advance, clock, put, remove, sweeper } = setUp()
  remove.mockRejectedValue({ name: 'PermissionViolationError' })
  put('a', 0)
  if (reason === 'is closed') sweeper.close()
  else await advance(1000)
  put('b', 0)
  expect(clock.pending).toBe(0)
})

it('runs do not overlap', async () => {
  const { advance, clock, put, remove } = setUp()
  remove.mockReturnValue(new Promise(() => {}))
  put('a', 100)
  await advance(1100)
  put('b', 0)
  expect(clock.pending).toBe(0)
})
