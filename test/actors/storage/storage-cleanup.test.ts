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
const STEP_MS = 10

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

/** A cleanup whose store takes one step per batch. The backlog counts the actors that it has not started on. */
function slowStore() {
  const clock = new FakeClock()
  let deleted = 0
  let started = 0
  const read = () => {
    started++
    return new Promise<void>((resolve) => clock.after(STEP_MS, resolve))
  }
  const cleanup = new StorageCleanup({ clock, read } as unknown as HostEnvironment, () => true)

  async function runFor(steps: number, deletionsPerStep: number): Promise<void> {
    const before = deleted
    for (let step = 1; step <= steps; step++) {
      while (deleted < before + step * deletionsPerStep) cleanup.changed(`${deleted++}`, ADDRESS)
      clock.advance(STEP_MS)
      await turn()
    }
  }
  return { runFor, backlog: () => deleted - started }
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
        [...keys].filter((key) => key >= start && key < end).map((key) => [key]),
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

  it('keeps up with steady deletions', async () => {
    const { runFor, backlog } = slowStore()
    for (const _ of range(20)) {
      await runFor(100, 1 / 2)
      expect(backlog()).toBe(0)
    }
  })

  it('takes one actor at a time during a mass deletion, and catches up afterward', async () => {
    const { runFor, backlog } = slowStore()
    await runFor(1, 1000)
    const before = backlog()
    await runFor(100, 1)
    expect(backlog()).toBe(before)
    await runFor(5, 0)
    expect(backlog()).toBe(0)
  })

  it('falls at most five seconds behind a mass deletion that continues', async () => {
    const { runFor, backlog } = slowStore()
    await runFor(2000, 10)
    expect(backlog()).toBeLessThanOrEqual((5000 / STEP_MS + 1) * 10)
  })

  it('needs no time to pass on a fake clock', async () => {
    const clock = new FakeClock()
    const read = vi.fn(async () => undefined)
    const cleanup = new StorageCleanup({ clock, read } as unknown as HostEnvironment, () => true)
    for (const id of range(1000)) cleanup.changed(`${id}`, ADDRESS)
    clock.advance(0)
    await turn()
    expect(read).toHaveBeenCalledTimes(1000)
  })

  it('keeps the keys if a merge has restored the record that uses them', async () => {
    expect(await keysAfterCleanup('marked')).toEqual([RECORD, KEY])
  })
})
