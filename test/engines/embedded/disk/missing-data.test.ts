/** @module-tag slow */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { Disk } from '../../../../src/engines/embedded/disk/disk.ts'
import { readRecords } from '../../../../src/engines/embedded/disk/records.ts'
import type { ReplicaMeta } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { Snapshot } from '../../../../src/engines/embedded/replication/log/snapshot.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { StoredEntry, type ValueReader } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { Cluster } from '../../../support/cluster.ts'

const reader: ValueReader = { read: () => ({ value: 1, shared: true }) }
const meta: ReplicaMeta = {
  currentTerm: { epoch: 2, loader: 'a@h' },
  recovered: true,
}

let directory: string

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tsunagi-missing-'))
})

afterEach(() => rmSync(directory, { recursive: true }))

function entry(sequence: number): LogEntry {
  return {
    version: new Version(2, 'a@h', sequence),
    at: 1,
    client: '',
    request: 0,
    floor: 0,
    operation: { kind: 'none' },
  }
}

function table(sequence: number): Snapshot {
  const { version } = entry(sequence)
  const value = new StoredEntry(reader, 'k', version, Buffer.from('v'), undefined, undefined)
  return new Snapshot(
    1,
    { entries: new Map([['k', value]]), lastIncluded: version, vector: [], sessions: [] },
    () => {},
  )
}

function open() {
  const { disk, saved, damage } = runToEnd(Disk.open(directory, false, { reader }))
  const lastIndex = (saved?.entries.at(-1)?.version ?? saved?.state?.lastIncluded)?.sequence ?? 0
  return { disk, damage, lastIndex, canVote: saved?.meta.recovered === true }
}

/** Runs `first` and appends the entries, as one run of a process does. Each run starts a new log. */
async function run(sequences: readonly number[], first?: (disk: Disk) => Promise<void>): Promise<void> {
  const { disk } = open()
  await (first?.(disk) ?? disk.write([{ meta, state: undefined, entries: [] }]))
  for (const sequence of sequences)
    await disk.write([{ meta: undefined, state: undefined, entries: [entry(sequence)] }])
  await disk.close()
}

/** The two ways in which a table at index 10 is written. */
const tableWriters = {
  snapshot: (disk: Disk) => disk.write([{ meta, state: table(10), entries: [] }]),
  compaction: (disk: Disk) => disk.compact({ meta, state: table(10), entries: [] }, () => {}),
}

function readFiles(): Map<string, Buffer> {
  return new Map(readdirSync(directory).map((name) => [name, readFileSync(join(directory, name))]))
}

function restoreFiles(files: ReadonlyMap<string, Buffer>): void {
  for (const name of readdirSync(directory)) rmSync(join(directory, name))
  for (const [name, bytes] of files) writeFileSync(join(directory, name), bytes)
}

function recordOffsets(name: string): number[] {
  const offsets: number[] = []
  runToEnd(readRecords(join(directory, name), reader, (_, offset) => offsets.push(offset)))
  return offsets
}

describe.each(['snapshot', 'compaction'] as const)('a directory whose table comes from a %s', (kind) => {
  it('is damaged if a file is missing, empty or cut at a record boundary, except for the newest log', async () => {
    await run([11, 12], tableWriters[kind])
    await run([13, 14])
    await run([15, 16])
    const files = readFiles()
    expect([...files.keys()].sort()).toEqual(['1.log', '1.table', '2.log', '3.log'])

    for (const name of files.keys()) {
      restoreFiles(files)
      for (const length of [undefined, ...recordOffsets(name)]) {
        restoreFiles(files)
        if (length === undefined) rmSync(join(directory, name))
        else truncateSync(join(directory, name), length)

        const { canVote, damage, lastIndex } = open()

        const isDetectable = name !== '3.log'
        const found = { name, length, canVote, isReported: damage?.isDataLoss === true }
        expect(found).toEqual({ name, length, canVote: !isDetectable, isReported: isDetectable })
        // The repair is permanent, and the log can be continued.
        expect(open()).toMatchObject({ canVote, lastIndex, damage: undefined })
        await run([lastIndex + 1])
        expect(open()).toMatchObject({ lastIndex: lastIndex + 1, damage: undefined })
      }
    }
  })

  it.each([
    ['1.table', 0, 'entries 1 to 10 are missing'],
    ['1.log', 10, '1.log is missing or empty'],
  ])('notices that %s is missing, even if nothing was written after the table', async (name, lastIndex, message) => {
    await run([], tableWriters[kind])
    rmSync(join(directory, name))

    expect(open()).toMatchObject({ canVote: false, lastIndex, damage: { message: expect.stringContaining(message) } })
  })
})

describe('a gap in the log', () => {
  it.each([
    ['older data', [1, 2]],
    ['no data', []],
  ])('is not damage if a crash interrupted the snapshot of a node with %s', async (_, older) => {
    await run(older)
    const { disk } = open()
    // Makes writing the table fail.
    mkdirSync(join(directory, '2.table.new'))
    await expect(disk.write([{ meta, state: table(10), entries: [entry(11)] }])).rejects.toThrow()
    await disk.close()
    rmSync(join(directory, '2.table.new'), { recursive: true })

    expect(open()).toMatchObject({ canVote: true, lastIndex: older.length, damage: undefined })
    await run([older.length + 1])
    expect(open()).toMatchObject({ canVote: true, lastIndex: older.length + 1, damage: undefined })
  })

  it("does not put an interrupted snapshot's entries on top of another history", async () => {
    await run([1, 2])
    const { disk } = open()
    mkdirSync(join(directory, '2.table.new'))
    const lastIncluded = new Version(1, 'other@h', 2)
    const state = new Snapshot(1, { entries: new Map(), lastIncluded, vector: [], sessions: [] }, () => {})
    await expect(disk.write([{ meta, state, entries: [entry(3)] }])).rejects.toThrow()
    await disk.close()
    rmSync(join(directory, '2.table.new'), { recursive: true })

    expect(open()).toMatchObject({ lastIndex: 2, damage: undefined })
  })

  it('names the entries of a missing log, and where they belong', async () => {
    await run([1, 2])
    await run([3])
    rmSync(join(directory, '1.log'))

    expect(open().damage?.message).toMatch(/entries 1 to 2 are missing before byte \d+ of 2\.log/)
  })

  it('is damage even if only one entry is missing', async () => {
    await run([1])
    await run([2])
    await run([3])
    rmSync(join(directory, '2.log'))

    expect(open()).toMatchObject({ canVote: false, lastIndex: 1, damage: { isDataLoss: true } })
  })

  it('is damage if older files remain but a completed table is gone', async () => {
    await run([1, 2])
    const older = readFiles()
    await run([11], tableWriters.snapshot)
    restoreFiles(new Map([...older, ['2.log', readFileSync(join(directory, '2.log'))]]))

    expect(open()).toMatchObject({ canVote: false, lastIndex: 2, damage: { isDataLoss: true } })
  })

  it('is not damage once later entries have continued the older data', async () => {
    const { disk } = open()
    await disk.write([1, 11, 2].map((sequence) => ({ meta, state: undefined, entries: [entry(sequence)] })))
    await disk.close()

    expect(open()).toMatchObject({ canVote: true, lastIndex: 2, damage: undefined })
  })

  it('is reported by a single node, which keeps the files that it cannot use', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    for (const key of ['first', 'second']) {
      const store = node.store({ directory })
      await store.put(key, 1)
      await store.close()
    }
    rmSync(join(directory, '1.log'))

    await expect(node.store({ directory }).ready({ timeout: 500 })).rejects.toThrow()

    expect(cluster.lines('error', 'is incomplete')).toEqual([
      expect.stringMatching(/entries 1 to \d+ are missing.*2\.log\.damaged/),
    ])
  })
})

describe('a log that repeats earlier entries', () => {
  it('is reported in a directory of 1.x, where a backup was copied over it', async () => {
    await run([1, 2])
    await run([2])

    const { damage } = runToEnd(Disk.open(directory, false, { reader, isLogCommitted: true }))

    expect(damage?.message).toMatch(/2\.log overrides.*empty directory/)
  })

  it("is not damage in a member's directory, or after an interrupted compaction", async () => {
    await run([1, 2])
    const older = readFiles()
    await run([2])
    expect(open().damage).toBeUndefined()

    restoreFiles(older)
    await run([], (disk) => disk.compact({ meta, state: table(1), entries: [entry(2)] }, () => {}))
    restoreFiles(new Map([...older, ['2.log', readFileSync(join(directory, '2.log'))]]))
    expect(runToEnd(Disk.open(directory, false, { reader, isLogCommitted: true })).damage).toBeUndefined()
  })
})
