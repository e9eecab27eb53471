import { describe, expect, it } from 'vitest'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import { StorageCleanup } from '../../../src/actors/storage/storage-cleanup.ts'
import { systemClock } from '../../../src/base/clock.ts'
import { deferred } from '../../../src/base/wait.ts'
import { encode } from '../../../src/erlang/term/index.ts'
import { RECORD_PREFIX, STORAGE_FORMAT, storagePrefix, TRASH_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import type { KeyRange } from '../../../src/store/engine/engine.ts'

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

  it('keeps the keys if a merge has restored the record that uses them', async () => {
    expect(await keysAfterCleanup('marked')).toEqual([RECORD, KEY])
  })
})
