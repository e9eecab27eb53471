/** @module-tag long */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { Disk } from '../../../../src/engines/embedded/disk/disk.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { Snapshot } from '../../../../src/engines/embedded/replication/log/snapshot.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { StoredEntry, type ValueReader } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { Cluster } from '../../../support/cluster.ts'
import { missingForSmallDisk, SmallDisk } from '../../../support/small-disk.ts'
import { describeSkipped } from '../../../support/tools.ts'
import { Stage } from '../stage.ts'

const missing = missingForSmallDisk()
const describeDisk =
  missing.length === 0 ? describe : (title: string, body: () => void) => describeSkipped(title, missing, body)

const reader: ValueReader = { read: () => ({ value: 1, shared: true }) }

function entry(sequence: number, size: number): LogEntry {
  const write = { key: 'k', bytes: new Uint8Array(size), ttl: undefined, stale: 0, expected: undefined }
  const version = new Version(1, 'a@h', sequence)
  return { version, at: 1, client: '', request: 0, floor: 0, operation: { kind: 'write', writes: [write] } }
}

function table(sequence: number, size: number): Snapshot {
  const version = new Version(1, 'a@h', sequence)
  const value = new StoredEntry(reader, 'k', version, new Uint8Array(size), undefined, undefined)
  return new Snapshot(
    1,
    { entries: new Map([['k', value]]), lastIncluded: version, vector: [], sessions: [] },
    () => {},
  )
}

const save = (entries: readonly LogEntry[], state?: Snapshot) => ({ meta: undefined, state, entries })

function found(directory: string) {
  const { saved, damage } = runToEnd(Disk.open(directory, true, { reader }))
  const log = saved?.entries.map(({ version }) => version.sequence)
  return { damage, table: saved?.state?.lastIncluded.sequence ?? 0, log }
}

const WAIT = { timeout: 30_000 }
const put = (key: string, size: number) => ({ kind: 'put', key, value: 'x'.repeat(size) }) as const

describeDisk('a disk that is full', () => {
  it.each([
    { title: 'with members', members: ['a@127.0.0.1'] },
    { title: 'without members', members: undefined },
  ])('is used again when there is room, and no acknowledged write is lost: $title', async ({ members }) => {
    using small = new SmallDisk(1024)
    await using stage = new Stage()
    const node = await stage.node('a')
    const directory = join(small.path, 'store')
    const first = stage.open(node, { members, directory })
    await first.engine.submit(put('before', 1000), WAIT)
    small.fill(8)
    const full = first.engine.submit(put('large', 100_000), { timeout: 1000 })
    await expect(full).rejects.toMatchObject({ code: 'ERR_STORE_DISK' })
    const message = `a@127.0.0.1 cannot write to its disk: ${directory}: ENOSPC`
    await expect(first.engine.submit(put('small', 1), WAIT)).rejects.toThrow(message)
    expect(first.failures.map((error) => error?.code)).toEqual(['ERR_STORE_DISK'])
    expect(first.engine.read('before')).toBeDefined()
    // Long enough for the next retry.
    for (const end = performance.now() + 6000; performance.now() < end; await setTimeout(200)) {
      await expect(first.engine.submit(put('small', 1), WAIT)).rejects.toMatchObject({ code: 'ERR_STORE_DISK' })
    }
    small.free()
    await first.until(() => first.failures.length === 2)
    expect(first.failures[1]).toBeUndefined()
    await first.engine.submit(put('after', 1000), WAIT)
    await first.engine.close()
    const again = stage.open(node, { members, directory })
    await again.engine.ready(WAIT)
    for (const key of ['before', 'after']) expect(again.engine.read(key)).toBeDefined()
    await again.engine.close()
  })

  it('has no damaged files, wherever a write was cut off', async () => {
    using small = new SmallDisk(1024)
    const { disk } = runToEnd(Disk.open(small.path, true, { reader }))
    await disk.write([save([entry(1, 1000)])])
    small.fill(50)
    await expect(disk.write([save([entry(2, 200_000)])])).rejects.toMatchObject({ code: 'ENOSPC' })
    // There is room for the next log, but not for the table.
    await expect(disk.write([save([entry(3, 10)], table(2, 200_000))])).rejects.toMatchObject({ code: 'ENOSPC' })
    expect(readdirSync(small.path).sort()).toEqual(['1.log', '2.log', 'of-another-program'])
    expect(found(small.path)).toEqual({ damage: undefined, table: 0, log: [1] })
    small.free()
    await disk.write([save([entry(3, 10)], table(2, 200_000))])
    expect(readdirSync(small.path).sort()).toEqual(['3.log', '3.table'])
    expect(found(small.path)).toEqual({ damage: undefined, table: 2, log: [3] })
    await disk.close()
  })
})

describeDisk('a small volume', () => {
  const value = Buffer.alloc(20_000)
  const keys = (count: number): string[] => Array.from({ length: count }, (_, i) => `k${i}`)
  const setups = [{}, { members: ['a@127.0.0.1'] }, { sync: false }]

  it.each(setups)('takes overwrites forever, rejects growth, and recovers by deletion: %j', async (options) => {
    using small = new SmallDisk(2048)
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const store = node.store({ directory: small.path, ...options })
    const failed = vi.fn()
    store.on('failed', failed)

    const results = await Promise.allSettled(keys(200).map((key) => store.put(key, value, WAIT)))
    expect(results.at(-1)).toMatchObject({ reason: { code: 'ERR_LIMIT' } })
    expect(store.status.size).toBeGreaterThan(30)
    await vi.waitUntil(() => node.conditions.has('store-disk-full'), WAIT)
    expect(cluster.lines('warn', 'out of disk space')).toHaveLength(1)

    for (let i = 0; i < 300; i++) await store.put(`k${i % 30}`, value)
    await Promise.all(keys(300).map(() => store.put('k0', value, WAIT)))
    await store.deleteMany(keys(20))
    await store.put('new', value)
    await vi.waitUntil(() => !node.conditions.has('store-disk-full'), WAIT)
    expect(failed).not.toHaveBeenCalled()
  })

  it.each(setups)('serves reads after a restart without any free space: %j', async (options) => {
    using small = new SmallDisk(1024)
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const first = node.store({ directory: small.path, ...options })
    await first.put('k', 1)
    await first.close()
    small.fill()

    const store = node.store({ directory: small.path, ...options })
    await store.ready(WAIT)
    expect(await store.get('k')).toBe(1)
    await expect(store.put('k', 2)).rejects.toMatchObject({ code: 'ERR_STORE_DISK' })
    await vi.waitUntil(() => store.status.failure, WAIT)
    small.free()
    await vi.waitUntil(() => store.status.failure === undefined, WAIT)
    await store.put('k', 3)
  })

  it('keeps its last space for deletions when other files take the rest', async () => {
    using small = new SmallDisk(2048)
    await using cluster = await Cluster.create()
    const store = (await cluster.start('a')).store({ directory: small.path })
    for (const key of keys(20)) await store.put(key, value)
    small.fill(100)
    await vi.waitUntil(() => store.status.failure, WAIT)
    await expect(store.put('k0', value)).rejects.toMatchObject({ code: 'ERR_STORE_DISK' })
    await store.deleteMany(keys(18))
    await vi.waitUntil(() => store.status.failure === undefined, WAIT)
    await store.put('k0', value)
  })

  it('does not limit a quorum with larger ones, and is used again when the data fits', async () => {
    using small = new SmallDisk(1024)
    using large = new SmallDisk(32_768)
    await using cluster = await Cluster.create()
    const store = (await cluster.join('a')).store({ directory: small.path })
    await store.ready(WAIT)
    for (const name of ['b', 'c'])
      await (await cluster.join(name)).store({ directory: join(large.path, name) }).ready(WAIT)
    for (const key of keys(100)) await store.put(key, value)
    expect(store.status).toMatchObject({ role: 'follower', failure: { code: 'ERR_STORE_DISK' } })
    await store.deleteMany(keys(90))
    await vi.waitUntil(() => store.status.failure === undefined, WAIT)
  })
})
