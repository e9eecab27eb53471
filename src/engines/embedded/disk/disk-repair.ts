import {
  closeSync,
  fsyncSync,
  ftruncateSync,
  openSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { basename, join } from 'node:path'
import type { Saved } from '../replication/log/actions.ts'
import type { Steps } from '../sliced-task.ts'
import { type DirectoryContents, exists, fileNumbers, noMeta } from './disk-reader.ts'
import { isNoSpace } from './disk-space.ts'
import { type DamagedError, frameRecord, INVALID_HEADER } from './records.ts'

/** Data that had to be dropped when a directory was opened. */
export interface Damage {
  /** Describes the damage, what was kept and what was dropped. */
  readonly message: string
  readonly droppedBytes: number
  /** False if only an interrupted write was dropped, which was never acknowledged. */
  readonly isDataLoss: boolean
  /** The paths at which the original files are kept. */
  readonly copies: readonly string[]
}

/** The contents of a directory after a repair. */
export interface Repaired {
  readonly saved: Saved | undefined
  readonly damage: Damage | undefined
}

const COPY_CHUNK_BYTES = 1024 * 1024

/**
 * Truncates the log at its first invalid record or gap, so that the directory holds exactly what was read from it.
 *
 * With `sync`, an incomplete record at the very end is a write that a crash interrupted before it was acknowledged.
 * Anything else may have been acknowledged. Then the original files are kept, and the log ends with a `meta` record
 * that gives up the copy's votes. An incomplete record at the very end never costs the votes, because `sync: false`
 * accepts that loss.
 */
export function* repairLog(directory: string, contents: DirectoryContents, sync: boolean): Steps<Repaired> {
  const { saved, invalid, gap } = contents
  const end = gap ?? invalid
  if (end === undefined) return { saved, damage: describeOverride(directory, contents) }

  const { logNumber, offset } = end
  const path = join(directory, `${logNumber}.log`)
  if (!exists(path)) writeFileSync(path, '')
  const laterPaths = listFiles(directory, 'log', logNumber + 1)
  const droppedBytes = totalSize([path, ...laterPaths]) - offset

  const isTornEnd = gap === undefined && invalid?.isIncomplete === true && laterPaths.length === 0
  if (isTornEnd && sync) {
    truncateSync(path, offset)
    const message = `${path} ends with an interrupted write. Its ${droppedBytes} bytes were dropped`
    return { saved, damage: { message, droppedBytes, isDataLoss: false, copies: [] } }
  }

  const copies = statSync(path).size === 0 ? [] : yield* copyAside(path, isTornEnd)
  const { copy, currentTerm } = saved?.meta ?? noMeta
  const meta =
    copy === undefined
      ? { currentTerm, recovered: false }
      : { currentTerm, copy: isTornEnd ? copy : { ...copy, ids: [] } }
  const file = openSync(path, 'r+')
  try {
    // If the repair is interrupted, the next start must not mistake what is left for a harmless incomplete write.
    overwrite(file, offset, INVALID_HEADER)
    copies.push(...laterPaths.map(moveAside))
    syncDirectory(directory)

    const record = frameRecord({ kind: 'meta', ...meta })
    overwrite(file, offset, record)
    ftruncateSync(file, offset + record.length)
    fsyncSync(file)
  } finally {
    closeSync(file)
  }

  const last = saved?.entries.at(-1)?.version ?? saved?.state?.lastIncluded
  const kept = last === undefined ? 'No write precedes it' : `The writes up to version ${last} were kept`
  const dropped =
    copies.length === 0 ? '' : `, and the remaining ${droppedBytes} bytes were dropped. ${describeCopies(copies)}`
  const message = `${describeLogDamage(directory, contents)}. ${kept}${dropped}`
  return {
    saved: { state: undefined, entries: [], ...saved, meta },
    damage: { message, droppedBytes, isDataLoss: true, copies },
  }
}

/** The files stay as they are, because only the operator knows which history to keep. */
function describeOverride(directory: string, { overridingLog }: DirectoryContents): Damage | undefined {
  if (overridingLog === undefined) return undefined
  const message =
    `${join(directory, `${overridingLog}.log`)} overrides writes in earlier files. ` +
    'If you have copied a backup over this directory, restore it into an empty directory instead'
  return { message, droppedBytes: 0, isDataLoss: true, copies: [] }
}

/** Says where and why the logs of a directory end early. Returns undefined if they are complete. */
export function describeLogDamage(directory: string, { gap, invalid }: DirectoryContents): string | undefined {
  // A table's log that is invalid from the start also looks empty.
  const isUnreadable = invalid?.offset === 0 && invalid.logNumber === gap?.logNumber
  if (gap !== undefined && !isUnreadable) return `${directory} is incomplete: ${gap.reason}`
  if (invalid === undefined) return undefined
  return `${join(directory, `${invalid.logNumber}.log`)} is damaged at byte ${invalid.offset}: ${invalid.reason}`
}

/** Sets all files aside. A part of a table is useless, because its missing keys would look deleted. */
export function discardFiles(directory: string, error: DamagedError): Repaired {
  // Logs go first: without their table, they would look like a complete store.
  const paths = [...listFiles(directory, 'log'), ...listFiles(directory, 'table')]
  const droppedBytes = totalSize(paths)
  const copies = paths.map(moveAside)

  const message = `${error.message}. All ${droppedBytes} bytes in the directory were dropped. ${describeCopies(copies)}`
  return { saved: undefined, damage: { message, droppedBytes, isDataLoss: true, copies } }
}

function describeCopies(copies: readonly string[]): string {
  return `The original data is in ${copies.map((path) => basename(path)).join(', ')}`
}

function listFiles(directory: string, kind: 'table' | 'log', first = 0): string[] {
  const numbers = fileNumbers(directory, kind).filter((number) => number >= first)
  return numbers.map((number) => join(directory, `${number}.${kind}`))
}

function totalSize(paths: readonly string[]): number {
  return paths.reduce((sum, path) => sum + statSync(path).size, 0)
}

/** A path for the original of a damaged file, which does not replace an earlier one. */
function asidePath(path: string): string {
  let aside = `${path}.damaged`
  for (let attempt = 2; exists(aside); attempt++) aside = `${path}.${attempt}.damaged`
  return aside
}

function moveAside(path: string): string {
  const aside = asidePath(path)
  renameSync(path, aside)
  return aside
}

/** Returns the copy's path. @param isOptional whether to do without a copy if the disk is full */
function* copyAside(path: string, isOptional: boolean): Steps<string[]> {
  // `Disk.open` deletes an incomplete copy by this name.
  const temporary = `${path}.new`
  const chunk = Buffer.allocUnsafe(COPY_CHUNK_BYTES)
  const source = openSync(path, 'r')
  try {
    writeFileSync(temporary, '')
    for (let length = readSync(source, chunk); length > 0; length = readSync(source, chunk)) {
      // Flushing each chunk avoids one long flush at the end.
      writeFileSync(temporary, chunk.subarray(0, length), { flag: 'a', flush: true })
      yield length
    }
  } catch (error) {
    rmSync(temporary, { force: true })
    if (isOptional && isNoSpace(error)) return []
    throw error
  } finally {
    closeSync(source)
  }

  const aside = asidePath(path)
  renameSync(temporary, aside)
  return [aside]
}

function overwrite(file: number, offset: number, bytes: Buffer): void {
  for (let at = 0; at < bytes.length; ) at += writeSync(file, bytes, at, bytes.length - at, offset + at)
  fsyncSync(file)
}

/** Makes renames survive a crash. Windows cannot do this, and does not need it. */
function syncDirectory(directory: string): void {
  if (process.platform === 'win32') return

  const handle = openSync(directory, 'r')
  try {
    fsyncSync(handle)
  } finally {
    closeSync(handle)
  }
}
