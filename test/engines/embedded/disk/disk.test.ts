import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { Disk } from '../../../../src/engines/embedded/disk/disk.ts'
import type { ReplicaMeta } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { Snapshot } from '../../../../src/engines/embedded/replication/log/snapshot.ts'
import { TableEntries } from '../../../../src/engines/embedded/replication/log/table-entries.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { StoredEntry, type ValueReader } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import * as vectors from '../vectors.ts'

const reader: ValueReader = { read: (bytes) => ({ value: Buffer.from(bytes).toString(), shared: true }) }

function meta(epoch: number): ReplicaMeta {
  return { currentTerm: { epoch, loader: 'a@h' }, recovered: true }
}

function entry(sequence: number, text = `v${sequence}`): LogEntry {
  return {
    version: new Version(2, 'a@h', sequence),
    at: 1_700_000_000_000,
    client: 'a@h#1',
    request: sequence,
    floor: 1,
    operation: {
      kind: 'write',
      writes: [
        { key: `k${sequence}`, bytes: new Uint8Array(Buffer.from(text)), ttl: undefined, stale: 0, expected: 'absent' },
      ],
    },
  }
}

function table(sequence: number): Snapshot {
  const lastIncluded = new Version(2, 'a@h', sequence)
  const entries = [new StoredEntry(reader, 'k', lastIncluded, Buffer.from('v'), 5, 6)]
  const outcome = { version: lastIncluded, changed: [true], refused: undefined }
  const vector = [{ epoch: 2, loader: 'a@h', sequence }]
  const sessions = [{ client: 'a@h#1', floor: 3, outcomes: [[4, outcome]] as const }]
  return new Snapshot(
    1,
    { entries: new Map(entries.map((each) => [each.key, each])), lastIncluded, vector, sessions },
    () => {},
  )
}

function save(entries: readonly LogEntry[], state?: Snapshot, of?: ReplicaMeta) {
  return { meta: of, state, entries }
}

let directory: string

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tsunagi-disk-'))
})

afterEach(() => rmSync(directory, { recursive: true }))

function open() {
  return runToEnd(Disk.open(directory, true, { reader }))
}

function sequences(): number[] | undefined {
  return open().saved?.entries.map(({ version }) => version.sequence)
}

describe('a disk', () => {
  it('is empty at first', () => {
    expect(open()).toMatchObject({ saved: undefined, damage: undefined })
  })

  it('returns what was written, even after several restarts', async () => {
    const first = open().disk
    await first.write([save([entry(1), entry(2)], undefined, meta(2)), save([entry(3)])])
    await first.close()
    const second = open()
    expect(second.saved?.meta).toEqual(meta(2))
    expect(second.saved?.entries.map(({ operation }) => operation)).toEqual(
      [entry(1), entry(2), entry(3)].map((e) => e.operation),
    )
    // Entries that replace the end of the log, as under a new leader.
    await second.disk.write([save([entry(2, 'other')], undefined, meta(3))])
    await second.disk.close()
    const third = open()
    expect(third.saved?.meta.currentTerm.epoch).toBe(3)
    expect(third.saved?.entries).toHaveLength(2)
    expect(third.saved?.entries[1]?.operation).toEqual(entry(2, 'other').operation)
  })

  it('marks the committed entries of a log that an heir saves with its metadata', async () => {
    const { disk } = open()
    await disk.write([save([entry(1), entry(2), entry(3)]), save([], undefined, meta(2))], entry(2).version)
    await disk.close()
    expect(open().saved?.commitIndex).toBe(2)
  })

  it('reads the files of version 0.2.0', () => {
    for (const [name, hex] of vectors.files) writeFileSync(join(directory, name), hex, 'hex')
    const { saved, damage } = open()
    const { lastIncluded, vector, sessions } = vectors.table()
    const entries = new Map(
      vectors
        .table()
        .next(10, 1000)
        .map((value) => [value.key, value]),
    )
    expect(damage).toBeUndefined()
    const state = { lastIncluded, entries: TableEntries.of(entries), vector, sessions }
    expect(saved).toEqual({
      meta: { currentTerm: vectors.meta.currentTerm, recovered: true },
      state,
      entries: vectors.entries,
    })
    for (const [key, { bytes }] of entries) expect(saved?.state?.entries.get(key)?.bytes).toEqual(bytes)
  })

  it('replaces its files with a snapshot', async () => {
    const { disk } = open()
    await disk.write([save([entry(1)], undefined, meta(2))])
    await disk.write([save([], table(10), meta(2)), save([entry(11)])])
    await disk.close()
    const { saved } = open()
    expect(saved?.state?.lastIncluded).toEqual(table(10).lastIncluded)
    expect(saved?.state?.sessions).toEqual(table(10).sessions)
    const values = [...(saved?.state?.entries.values() ?? [])]
    expect(
      values.map(({ bytes, expiresAt, key, staleAt }) => ({ key, bytes: Buffer.from(bytes), staleAt, expiresAt })),
    ).toEqual([{ key: 'k', bytes: Buffer.from('v'), staleAt: 5, expiresAt: 6 }])
    expect(sequences()).toEqual([11])
  })

  it('keeps the term and the acknowledged entries until a snapshot is complete', async () => {
    const { disk } = open()
    await disk.write([save([entry(1), entry(2)], undefined, meta(2))])
    // Makes writing the table fail.
    mkdirSync(join(directory, '2.table.new'))
    await expect(disk.write([save([entry(11)], table(10), meta(3))])).rejects.toMatchObject({
      code: expect.stringMatching(/^(EISDIR|EPERM)$/),
    })
    await disk.close()
    rmdirSync(join(directory, '2.table.new'))
    const { saved } = open()
    expect(saved?.meta).toEqual(meta(3))
    expect(sequences()).toEqual([1, 2])
  })

  it('has the entries that follow a snapshot when the snapshot is complete', async () => {
    const { disk } = open()
    await disk.write([save([entry(1)], undefined, meta(2))])
    await disk.write([save([entry(11), entry(12)], table(10), meta(2))])
    await disk.close()
    expect(readdirSync(directory).sort()).toEqual(['2.log', '2.table'])
    expect(sequences()).toEqual([11, 12])
  })

  it('compacts its log into a table, and deletes the old files', async () => {
    const { disk } = open()
    await disk.write([save([entry(1), entry(2), entry(3)], undefined, meta(2))])
    await new Promise<void>((resolve, reject) => {
      const done = (error?: unknown) => (error === undefined ? resolve() : reject(error as Error))
      disk.compact({ meta: meta(2), state: table(2), entries: [entry(3)] }, done).catch(reject)
    })
    await disk.write([save([entry(4)])])
    await disk.close()
    expect(readdirSync(directory).sort()).toEqual(['2.log', '2.table'])
    expect(sequences()).toEqual([3, 4])
  })

  it('keeps all entries before the point at which a crash cut off the log', async () => {
    const { disk } = open()
    for (const each of [1, 2, 3]) await disk.write([save([entry(each)])])
    await disk.close()
    const path = join(directory, '1.log')
    const whole = readFileSync(path)
    const record = whole.length / 3
    for (let length = 0; length <= whole.length; length++) {
      writeFileSync(path, whole.subarray(0, length))
      expect(sequences() ?? []).toEqual([1, 2, 3].slice(0, Math.floor(length / record)))
    }
    // Some file systems leave zeros after a crash.
    writeFileSync(path, whole)
    appendFileSync(path, Buffer.alloc(100))
    expect(sequences()).toEqual([1, 2, 3])
    expect(readFileSync(path)).toEqual(whole)
  })
})
