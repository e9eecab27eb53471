/** @module-tag slow */
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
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
