/** @module-tag slow */
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { Disk } from '../../../../src/engines/embedded/disk/disk.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import type { ValueReader } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import type { Store } from '../../../../src/store/index.ts'
import { Cluster } from '../../../support/cluster.ts'

/** Together, these are well above the size that is loaded synchronously. */
const KEYS = 6000
const VALUE = 'x'.repeat(2000)
const functions = { from: [] }
const WAIT = { timeout: 60_000 }

let large: string
let directory: string

async function fill(store: Store, prefix: string): Promise<void> {
  for (let first = 0; first < KEYS; first += 200) {
    await store.putMany(
      Array.from({ length: 200 }, (_, i) => [`${prefix}${first + i}`, VALUE]),
      WAIT,
    )
  }
}

beforeAll(async () => {
  large = mkdtempSync(join(tmpdir(), 'tsunagi-loading-'))
  await using cluster = await Cluster.create()
  const store = (await cluster.start('a')).store({ directory: large, sync: false, functions })
  await fill(store, 'key')
  await store.define('double', (n: number) => 2 * n)
}, 60_000)

afterAll(() => rmSync(large, { recursive: true }))

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tsunagi-loading-'))
})

afterEach(() => rmSync(directory, { recursive: true }))

describe('a large directory', () => {
  beforeEach(() => cpSync(large, directory, { recursive: true }))

  it('is loaded in the background, while calls wait for it', async () => {
    await using cluster = await Cluster.create()
    const store = (await cluster.start('a')).store({ directory, functions })

    const calls = Promise.all([store.get('key0'), store.increment('counter')])
    expect(store.status).toMatchObject({ size: 0, role: 'joining', missing: `it is still loading ${directory}` })

    expect(await calls).toEqual([VALUE, 1])
    expect(await store.run('double', [2])).toBe(4)
    await store.ready()
    expect(store.status.size).toBe(KEYS + 1)
  })

  it.each<[string, (store: Store) => unknown, unknown]>([
    ['peek', (store) => store.peek(`key${KEYS - 1}`), VALUE],
    ['has', (store) => store.has('key0'), true],
    ['entry', (store) => store.entry('key0')?.value, VALUE],
    ['findKeys', async (store) => (await store.findKeys({ limit: 1 })).keys[0]?.key, 'key0'],
    ['watch', async (store) => (await store.watch().next()).value?.type, 'put'],
    ['run', (store) => store.run('double', [2]), 4],
  ])('is loaded immediately for %s(), which does not wait for ready()', async (_, read, expected) => {
    await using cluster = await Cluster.create()
    const store = (await cluster.start('a')).store({ directory, functions })

    expect(await read(store)).toBe(expected)
    await store.put('after', 1)
  })

  it('is released by a store that closes while loading it', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const closed = node.store({ directory })
    const rejected = expect(closed.ready()).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    await closed.close()
    await rejected

    const store = node.store({ directory })
    await store.ready()
    expect(store.status.size).toBe(KEYS)
  })

  it('is merged with another large directory in the background', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const unrelated = node.store({ directory: join(directory, 'process-2'), sync: false })
    await fill(unrelated, 'other')
    await unrelated.close()

    const store = node.store({ directory })
    await setImmediate()
    expect(store.status.role).toBe('joining')

    await store.ready()
    expect(store.status.size).toBe(2 * KEYS)
  })
})

describe('an outdated directory', { timeout: 120_000 }, () => {
  /** Opens the large directory next to a loader that has moved on. Resolves when its values have been released. */
  async function rejoin(cluster: Cluster) {
    const ahead = join(directory, 'ahead')
    const outdated = join(directory, 'outdated')
    for (const path of [ahead, outdated]) cpSync(large, path, { recursive: true })
    const loader = (await cluster.join('a')).store({ directory: ahead, sync: false })
    await fill(loader, 'new')
    await loader.delete('key0')

    const node = await cluster.join('b')
    await node.connect('a@127.0.0.1')
    const store = node.store({ directory: outdated })
    while (store.status.sequence === 0) await setImmediate()
    while (store.status.bytes !== 0) {
      expect(store.status.role).not.toBe('follower')
      await setImmediate()
    }
    return { loader, store }
  }

  it("is dropped from memory while the loader's copy arrives", async () => {
    await using cluster = await Cluster.create()
    const { store } = await rejoin(cluster)

    await store.ready(WAIT)

    expect(store.status.size).toBe(2 * KEYS - 1)
    expect(store.has('key0')).toBe(false)
  })

  it('is read again before its process leads, if the loader is lost during the copy', async () => {
    await using cluster = await Cluster.create()
    const { loader, store } = await rejoin(cluster)

    await loader.close()
    await store.ready(WAIT)

    expect(store.status).toMatchObject({ role: 'loader', size: KEYS })
    expect(store.peek('key0')).toBe(VALUE)
  })

  it('is read again before its process joins another loader, which would otherwise miss its keys', async () => {
    await using cluster = await Cluster.create()
    const { loader, store } = await rejoin(cluster)

    await loader.close()
    const other = (await cluster.join('c')).store()
    await Promise.all([store, other].map((each) => each.ready({ ...WAIT, nodes: 1 })))

    await vi.waitFor(() => expect([store.status.size, other.status.size]).toEqual([KEYS, KEYS]), WAIT)
  })
})

describe('a long log', () => {
  const reader: ValueReader = { read: () => ({ value: 1, shared: true }) }
  const ENTRIES = 60
  const open = (isLogCommitted: boolean) => runToEnd(Disk.open(directory, false, { reader, isLogCommitted }))

  function entry(sequence: number, epoch = 1): LogEntry {
    const write = { key: `k${sequence}`, bytes: new Uint8Array(200_000), ttl: undefined, stale: 0, expected: undefined }
    const version = new Version(epoch, 'a', sequence)
    return { version, at: 1, client: '', request: 0, floor: 0, operation: { kind: 'write', writes: [write] } }
  }

  async function write(entries: readonly LogEntry[], committed: (entry: LogEntry) => Version | undefined) {
    const { disk } = open(false)
    for (const each of entries)
      await disk.write([{ meta: undefined, state: undefined, entries: [each] }], committed(each))
    await disk.close()
  }

  const entries = Array.from({ length: ENTRIES }, (_, i) => entry(i + 1))

  it.each([
    ['without members', true, () => undefined],
    ['with members', false, ({ version }: LogEntry) => version],
  ])('is applied while it is read, except for its tail, %s', async (_, isLogCommitted, committed) => {
    await write(entries, committed)

    const { state, entries: unapplied = [] } = open(isLogCommitted).saved ?? {}

    const applied = state?.lastIncluded.sequence ?? 0
    expect(applied).toBeGreaterThan(ENTRIES / 2)
    expect(state?.entries.size).toBe(applied)
    expect(unapplied.map(({ version }) => version)).toEqual(entries.slice(applied).map(({ version }) => version))
    expect(unapplied.length).toBeGreaterThan(0)
  })

  it('is not applied beyond what a member knows to be committed, because a new leader can replace the rest', async () => {
    await write(entries, () => entries[4]?.version)
    await write([entry(6, 2)], () => undefined)

    const { state, entries: unapplied = [] } = open(false).saved ?? {}

    expect(state?.lastIncluded).toEqual(new Version(1, 'a', 5))
    expect(unapplied.map(({ version }) => version)).toEqual([new Version(2, 'a', 6)])
  })
})
