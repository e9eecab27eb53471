import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import { StorageCleanup } from '../../../src/actors/storage/storage-cleanup.ts'
import { systemClock } from '../../../src/base/clock.ts'
import { deferred } from '../../../src/base/wait.ts'
import { encode } from '../../../src/erlang/term/index.ts'
import { RECORD_PREFIX, STORAGE_FORMAT, storagePrefix, TRASH_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import type { KeyRange } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { EVENTUALLY, range } from '../hosts.ts'

const ADDRESS = 'Room:lobby'
const RECORD = RECORD_PREFIX + ADDRESS
const KEY = `${storagePrefix('marked')}kline`

/** Cleans up the storage `marked` while the actor's record names `storageId`, and returns the keys that remain. */
async function keysAfterCleanup(storageId: string): Promise<string[]> {
  const entries = new Map([
    [RECORD, { bytes: encode([STORAGE_FORMAT, null, null, [], [], 0, storageId]) }],
    [KEY, { bytes: encode('hello') }],
    [`${TRASH_PREFIX}marked`, { bytes: encode(ADDRESS) }],
  ])
  const finished = deferred()
  const environment = {
    clock: systemClock,
    read: async (key: string) => entries.get(key),
    range: async ({ start, end }: KeyRange) => [...entries].filter(([key]) => key >= start && key < end),
    async submit(deletions: readonly { key: string }[]) {
      for (const { key } of deletions) entries.delete(key)
      if (!entries.has(`${TRASH_PREFIX}marked`)) finished.resolve()
    },
  }

  new StorageCleanup(environment as unknown as HostEnvironment, () => true).changed('marked', ADDRESS)
  await finished.promise
  return [...entries.keys()]
}

describe('the cleanup of marked storage', () => {
  it('deletes the keys if the actor has other storage by now', async () => {
    expect(await keysAfterCleanup('newer')).toEqual([RECORD])
  })

  it('shares its writes between actors, and is not held up by one that fails', async () => {
    const ids = range(300).map(String)
    const keys = new Set(ids.flatMap((id) => [TRASH_PREFIX + id, `${storagePrefix(id)}kline`]))
    const clock = new FakeClock()
    let writes = 0
    const environment = {
      clock,
      read: async (key: string) => (keys.has(key) ? {} : undefined),
      range: async ({ start, end }: KeyRange) =>
        [...keys].filter((key) => key >= start && key < end).map((key) => [key, { bytes: encode('hello') }]),
      async submit(deletions: readonly { key: string }[]) {
        writes++
        if (deletions.some(({ key }) => key === `${TRASH_PREFIX}7`)) throw new Error('renewed')
        for (const { key } of deletions) keys.delete(key)
      },
    }

    const cleanup = new StorageCleanup(environment as unknown as HostEnvironment, () => true)
    for (const id of ids) cleanup.changed(id, `Room:${id}`)
    clock.advance(1)

    await expect.poll(() => [...keys], EVENTUALLY).toEqual([`${TRASH_PREFIX}7`])
    expect(writes).toBeLessThan(30)
  })

  it('reads one page at a time, and deletes large values before it reads more', async () => {
    const entry = { bytes: Buffer.alloc(2 ** 20) }
    const ids = range(50).map(String)
    const keys = new Set(ids.map((id) => `${storagePrefix(id)}kline`))
    const clock = new FakeClock()
    const steps: string[] = []
    const environment = {
      clock,
      read: async (key: string) => (key.startsWith(TRASH_PREFIX) ? {} : undefined),
      async range({ start, end }: KeyRange) {
        const page = [...keys].filter((key) => key >= start && key < end).map((key) => [key, entry])
        if (page.length > 0) steps.push('read')
        return page
      },
      async submit(deletions: readonly { key: string }[]) {
        for (const { key } of deletions) if (keys.delete(key)) steps.push('delete')
      },
    }

    const cleanup = new StorageCleanup(environment as unknown as HostEnvironment, () => true)
    for (const id of ids) cleanup.changed(id, `Room:${id}`)
    clock.advance(0)
    await turn()

    expect(steps).toEqual(ids.flatMap(() => ['read', 'delete']))
  })

  it('reads one record at a time, because a reused id can have a large state', async () => {
    const ids = range(50).map(String)
    const keys = ids.map((id) => `${storagePrefix(id)}kline`)
    const clock = new FakeClock()
    const readRecord = vi.fn(() => new Promise(() => {}))
    const environment = {
      clock,
      read: async (key: string) => (key.startsWith(TRASH_PREFIX) ? {} : readRecord()),
      range: async ({ start, end }: KeyRange) =>
        keys.filter((key) => key >= start && key < end).map((key) => [key, { bytes: encode('hello') }]),
    }

    const cleanup = new StorageCleanup(environment as unknown as HostEnvironment, () => true)
    for (const id of ids) cleanup.changed(id, `Room:${id}`)
    clock.advance(0)
    await turn()

    expect(readRecord).toHaveBeenCalledOnce()
  })

  it.each([
    { kind: 'steady deletions', rounds: 1000, perRound: 1, gapMs: 20 },
    { kind: 'a mass deletion', rounds: 1, perRound: 1000, gapMs: 0 },
  ])('does not pause for $kind', async ({ rounds, perRound, gapMs }) => {
    const clock = new FakeClock()
    const read = vi.fn(async () => undefined)
    const cleanup = new StorageCleanup({ clock, read } as unknown as HostEnvironment, () => true)

    for (const round of range(rounds)) {
      for (const id of range(perRound)) cleanup.changed(`${round} ${id}`, ADDRESS)
      clock.advance(gapMs)
      await turn()
      expect(read.mock.calls.length).toBe((round + 1) * perRound)
    }
  })

  it('keeps the keys if an import has restored the record that uses them', async () => {
    expect(await keysAfterCleanup('marked')).toEqual([RECORD, KEY])
  })
})
