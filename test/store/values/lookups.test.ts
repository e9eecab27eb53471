import assert from 'node:assert/strict'
import { expect, it, vi } from 'vitest'
import { Lookups } from '../../../src/store/values/lookups.ts'

interface FakeEntry {
  value?: string
  missingBytes?: number
  staleAt?: number
}

/** Lookups of one key at time 10. */
function setUp(entry?: FakeEntry, isRemote = false) {
  const core = {
    entry,
    counts: { hits: 0, misses: 0, stale: 0 },
    gate: {
      isOpen: true,
      rejectIfUnusable() {},
      async wait() {
        core.gate.isOpen = true
        core.entry = { value: 'loaded' }
      },
    },
    options: { stale: 0 },
    live: () => (isRemote ? undefined : core.entry),
    remote: isRemote ? { get: async () => entry } : undefined,
    isStale: ({ staleAt = 0 }: FakeEntry) => staleAt <= 10,
    engine: { fetch: async () => void Object.assign(core, { entry: { value: 'fetched' } }) },
  }
  const computations = { value: vi.fn(async (): Promise<FakeEntry> => ({ value: 'computed' })), refresh: vi.fn() }
  const lookups = new Lookups(core as never, computations as never, 'carts/')
  return { computations, core, get: (compute?: () => string) => lookups.get('carts/a', compute, {}) }
}

const compute = () => 'computed'

it.each([false, true])(
  'a stale value is returned, and refreshed only with a function (remote: %s)',
  async (isRemote) => {
    const entry = { value: 'old', staleAt: 11 }
    const { computations, core, get } = setUp(entry, isRemote)
    await get(compute)
    entry.staleAt = 10
    expect([await get(), await get(compute), core.counts]).toEqual(['old', 'old', { hits: 3, misses: 0, stale: 2 }])
    expect(computations.refresh.mock.calls).toEqual([['carts/a', 'a', compute, entry, {}]])
  },
)

it.each([false, true])('a missing value is computed only with a function (remote: %s)', async (isRemote) => {
  const { computations, core, get } = setUp(undefined, isRemote)
  expect([await get(), await get(compute), core.counts]).toEqual([
    undefined,
    'computed',
    { hits: 0, misses: 2, stale: 0 },
  ])
  expect(computations.value.mock.calls).toEqual([['carts/a', 'a', compute, {}]])
})

it('a miss while the store is loading waits for the data, unless it can compute the value', async () => {
  const { core, get } = setUp()
  core.gate.isOpen = false
  expect([await get(compute), await get()]).toEqual(['computed', 'loaded'])
})

it('a value that this node has dropped is fetched, even if another node has just computed it', async () => {
  expect(await setUp({ missingBytes: 9 }).get()).toBe('fetched')
  const { computations, get } = setUp()
  computations.value.mockResolvedValue({ missingBytes: 9 })
  expect(await get(compute)).toBe('fetched')
})

it('a miss fails on a closed store, and looks again once an opening store is open', async () => {
  const closed = setUp()
  Object.defineProperty(closed.core, 'gate', { get: () => assert.fail('closed') })
  await expect(closed.get()).rejects.toThrow('closed')

  const { core, get } = setUp()
  const opening = async () => {
    core.entry = { value: 'opened' }
    return {}
  }
  Object.assign(core, { opening })
  expect(await get()).toBe('opened')
})
