import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import { StorageCleanup } from '../../../src/actors/storage/storage-cleanup.ts'
import { encode } from '../../../src/erlang/term/index.ts'
import { RECORD_PREFIX, STORAGE_FORMAT, storagePrefix, TRASH_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import type { Delete, KeyRange } from '../../../src/store/engine/engine.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns } from '../../support/random-runs.ts'

const VALUES = [Buffer.alloc(10), Buffer.alloc(10), Buffer.alloc(400_000)]

it('deletes all keys of deleted actors and no others, despite failures and imports, and then stops', async () => {
  for (const random of randomRuns(15)) {
    const clock = new FakeClock()
    const entries = new Map<string, { bytes: Uint8Array; version: Version }>()
    const kept: string[] = []
    const deleted: string[] = []
    let [sequence, failureRate, largestWrite] = [0, 0.15, 0]

    const put = (key: string, bytes: Uint8Array): string => {
      entries.set(key, { bytes, version: new Version(1, 'a', ++sequence) })
      return key
    }
    const addKeys = (id: string, count: number): string[] =>
      Array.from({ length: count }, () => put(`${storagePrefix(id)}k${sequence}`, random.pick(VALUES)))
    const mark = (id: string): void => {
      put(TRASH_PREFIX + id, encode(`Room:${id}`))
      cleanup.changed(id, `Room:${id}`)
    }
    /** A request can fail. Before it arrives, an import can bring more keys of a deleted actor, and renew its marker. */
    const request = (): void => {
      if (random.chance(failureRate)) throw new Error('unavailable')
      if (deleted.length === 0 || !random.chance(failureRate)) return
      const id = random.pick(deleted)
      addKeys(id, 1)
      mark(id)
    }

    const environment = {
      clock,
      read: async (key: string) => entries.get(key),
      async range({ start, end, limit }: KeyRange) {
        request()
        const page = [...entries].filter(([key]) => key >= start && key < end)
        return page.sort(([a], [b]) => (a < b ? 1 : -1)).slice(0, random.pick([limit, 50]))
      },
      async submit(deletions: readonly Delete[]) {
        request()
        const isStale = ({ key, expected }: Delete) => expected !== undefined && expected !== entries.get(key)?.version
        if (deletions.some(isStale)) throw new Error('conflict')
        largestWrite = Math.max(largestWrite, deletions.length)
        for (const { key } of deletions) {
          entries.delete(key)
          if (key.startsWith(TRASH_PREFIX)) cleanup.changed(key.slice(TRASH_PREFIX.length), undefined)
        }
      },
    }
    // The host that is responsible for the other actors has died.
    const cleanup = new StorageCleanup(environment as unknown as HostEnvironment, () => random.chance(0.7))

    for (let i = 0; i < 12; i++) {
      const id = String(i)
      const keys = addKeys(id, random.pick([0, 1, 1, 5, 5, 30, 450]))
      const fate = random.pick(['alive', 'restored', 'recreated', 'deleted', 'deleted'])
      const record = encode([STORAGE_FORMAT, null, null, [], [], 0, fate === 'recreated' ? 'newer' : id])
      if (fate !== 'deleted') kept.push(put(`${RECORD_PREFIX}Room:${id}`, record))
      if (fate === 'alive' || fate === 'restored') kept.push(...keys)
      else deleted.push(id)
      if (fate !== 'alive') mark(id)

      if (random.chance(0.5)) continue
      clock.advance(random.pick([0, 10_000]))
      await turn()
    }

    failureRate = 0
    for (let i = 0; i < 3; i++) {
      clock.advance(10_000)
      await turn()
    }
    expect([...entries.keys()].sort()).toEqual(kept.sort())
    expect(clock.pending).toBe(0)
    expect(largestWrite).toBeLessThan(400)
  }
})
