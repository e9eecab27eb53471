/** @module-tag long */
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { Disk } from '../../../../src/engines/embedded/disk/disk.ts'
import { readLastVersion } from '../../../../src/engines/embedded/disk/disk-reader.ts'
import type { ReplicaMeta } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import type { ValueReader } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { Cluster } from '../../../support/cluster.ts'
import '../../../support/seed.ts'
import * as vectors from '../vectors.ts'

const RUNS = Number(process.env.TSUNAGI_DAMAGED_LOGS ?? 100)
const PAGE_BYTES = 4096
const reader: ValueReader = { read: () => ({ value: 1, shared: true }) }
const meta: ReplicaMeta = {
  currentTerm: { epoch: 2, loader: 'a@h' },
  recovered: true,
}

let directory: string

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tsunagi-damage-'))
})

afterEach(() => rmSync(directory, { recursive: true }))

function entry(sequence: number, valueBytes = 10): LogEntry {
  const bytes = new Uint8Array(valueBytes).fill(sequence)
  const writes = [{ key: `k${sequence}`, bytes, ttl: undefined, stale: 0, expected: undefined }]
  const version = new Version(2, 'a@h', sequence)
  return { version, at: 1, client: '', request: 0, floor: 0, operation: { kind: 'write', writes } }
}

function open(path = directory, sync = true) {
  const opened = runToEnd(Disk.open(path, sync, { reader }))
  return { ...opened, entries: opened.saved?.entries ?? [] }
}

/** Starts a new log with a `meta` record and one record per entry. Returns the offsets at which the records end. */
async function writeLog(entries: readonly LogEntry[], path = directory): Promise<number[]> {
  const { disk } = open(path, false)
  const ends: number[] = []
  for (const save of [{ meta, entries: [] }, ...entries.map((each) => ({ meta: undefined, entries: [each] }))]) {
    await disk.write([{ ...save, state: undefined }])
    const logs = readdirSync(path).filter((name) => name.endsWith('.log'))
    ends.push(statSync(join(path, logs.sort().at(-1) as string)).size)
  }
  await disk.close()
  return ends
}

function change(path: string, damage: (bytes: Buffer) => Buffer): Buffer {
  const damaged = damage(readFileSync(path))
  writeFileSync(path, damaged)
  return damaged
}

function flipBit(bytes: Buffer, offset: number, bit = 0): Buffer {
  bytes.writeUInt8(bytes.readUInt8(offset) ^ (1 << bit), offset)
  return bytes
}

describe('a damaged log', () => {
  const entries = [1, 2, 3].map((sequence) => entry(sequence, 3 * PAGE_BYTES))

  it.each<[string, number, (bytes: Buffer, lastRecord: number) => Buffer]>([
    ['the first page of its last record is missing', 2, (bytes, last) => bytes.fill(0, last, last + PAGE_BYTES)],
    ['zeros span a record boundary', 1, (bytes, last) => bytes.fill(0, last - 100)],
    ['a bit in its last record is flipped', 2, (bytes) => flipBit(bytes, bytes.length - 20)],
  ])('keeps its beginning, a copy and a report if %s', async (_, kept, damage) => {
    const ends = await writeLog(entries)
    const path = join(directory, '1.log')
    const damaged = change(path, (bytes) => damage(bytes, ends[2] as number))

    const opened = open()

    expect(opened.entries).toEqual(entries.slice(0, kept))
    expect(opened.saved?.meta).toEqual({ ...meta, recovered: false })
    expect(opened.damage).toEqual({
      message: expect.stringContaining(`The writes up to version 2.${kept}@a@h were kept`),
      droppedBytes: damaged.length - (ends[kept] as number),
      isDataLoss: true,
      copies: [`${path}.damaged`],
    })
    expect(readFileSync(`${path}.damaged`).equals(damaged)).toBe(true)
  })

  it("keeps a member's vote after an interrupted write, unless writes were acknowledged without a flush", async () => {
    await writeLog(entries)
    const cut = (): Buffer => change(join(directory, '1.log'), (bytes) => bytes.subarray(0, -1))

    cut()
    expect(open()).toMatchObject({ saved: { meta }, damage: { copies: [] } })

    cut()
    expect(open(directory, false)).toMatchObject({ saved: { meta: { recovered: false } } })
  })

  it('causes later logs to be dropped, because their entries would follow a gap', async () => {
    await writeLog([entry(1), entry(2)])
    await writeLog([entry(3)])
    change(join(directory, '1.log'), (bytes) => bytes.subarray(0, -1))

    expect(open().damage?.copies).toEqual([join(directory, '1.log.damaged'), join(directory, '2.log.damaged')])
    expect(open()).toMatchObject({ entries: [entry(1)], saved: { meta: { recovered: false } }, damage: undefined })
  })

  it('does not overwrite the copy of earlier damage', async () => {
    const ends = await writeLog(entries)
    for (const end of [ends[3], ends[2]] as number[]) {
      change(join(directory, '1.log'), (bytes) => flipBit(bytes, end - 1))
      open()
    }

    expect(readdirSync(directory).sort()).toEqual(['1.log', '1.log.2.damaged', '1.log.damaged'])
  })

  it('keeps exactly the records before the damage, whatever the damage is', { timeout: 600_000 }, async () => {
    const damages = fc.record({
      kind: fc.constantFrom('flip', 'zeros', 'noise', 'cut'),
      position: fc.integer({ min: 0, max: 9999 }),
      noise: fc.uint8Array({ minLength: 1, maxLength: 2 * PAGE_BYTES, size: 'max' }),
    })
    const sizes = fc.array(fc.integer({ min: 1, max: 2 * PAGE_BYTES }), { minLength: 1, maxLength: 6 })

    const property = fc.asyncProperty(sizes, damages, async (valueSizes, { kind, position, noise }) => {
      const path = mkdtempSync(join(directory, 'run-'))
      const written = valueSizes.map((size, i) => entry(i + 1, size))
      const ends = await writeLog(written, path)

      const log = join(path, '1.log')
      const original = readFileSync(log)
      const offset = Math.floor((position / 10_000) * original.length)
      const damaged = change(log, (bytes) => {
        if (kind === 'cut') return bytes.subarray(0, offset)
        if (kind === 'flip') return flipBit(bytes, offset, noise.length % 8)
        return bytes.fill(kind === 'zeros' ? 0 : noise, offset, Math.min(bytes.length, offset + noise.length))
      })
      const firstChange = original.findIndex((byte, i) => byte !== damaged[i])
      fc.pre(firstChange >= 0)
      const intact = written.filter((_, i) => (ends[i + 1] as number) <= firstChange)
      const validBytes = ends.findLast((end) => end <= firstChange) ?? 0

      const first = open(path)
      expect(first.entries).toEqual(intact)
      expect(first.damage?.droppedBytes ?? 0).toBe(damaged.length - validBytes)
      if (kind !== 'cut' && damaged.subarray(validBytes).some((byte) => byte !== 0)) {
        expect(first.saved?.meta.recovered).toBe(false)
        expect(readFileSync(`${log}.damaged`).equals(damaged)).toBe(true)
      }
      expect(runToEnd(readLastVersion(path, reader))).toEqual(intact.at(-1)?.version)

      // The repair is permanent, and the log can be continued.
      const next = entry(intact.length + 1)
      await first.disk.write([{ meta: undefined, state: undefined, entries: [next] }])
      await first.disk.close()
      const second = open(path)
      expect(second.entries).toEqual([...intact, next])
      expect(second.damage).toBeUndefined()
      expect(second.saved?.meta.recovered).toBe(first.saved?.meta.recovered ?? false)
    })
    await fc.assert(property, { numRuns: RUNS })
  })

  it('is reported by its store, which has the earlier writes but no longer votes', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const before = node.store({ directory })
    for (const key of ['first', 'second']) await before.put(key, key.repeat(20))
    await before.close()
    change(join(directory, '1.log'), (bytes) => flipBit(bytes, bytes.indexOf('secondsecond')))

    const after = node.store({ directory })
    await expect(after.put('third', 1, { timeout: 500 })).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })

    expect(await after.get('first')).toBe('first'.repeat(20))
    await expect(after.get('second', { timeout: 100 })).rejects.toThrow()
    expect(cluster.lines('error', '1.log is damaged')).toEqual([
      expect.stringMatching(/bytes were dropped.*1\.log\.damaged/),
    ])
  })
})

describe('a damaged table', () => {
  it('is set aside with its log, because its missing keys would look deleted', async () => {
    const { disk } = open()
    await disk.write([{ meta, state: vectors.table(), entries: [] }])
    await disk.close()
    change(join(directory, '1.table'), (bytes) => flipBit(bytes, bytes.length - 1))

    expect(open()).toMatchObject({ saved: undefined, damage: { message: expect.stringContaining('1.table') } })
    expect(readdirSync(directory).sort()).toEqual(['1.log.damaged', '1.table.damaged'])
  })
})
