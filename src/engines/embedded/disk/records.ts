import { closeSync, fstatSync, openSync, readSync } from 'node:fs'
import { crc32 } from 'node:zlib'
import type { StoredEntry, ValueReader } from '../../../store/engine/stored-entry.ts'
import type { RaftTerm, Version } from '../../../store/engine/version.ts'
import { type Format, PackError, Packer, Unpacker, union } from '../packer.ts'
import type { ReplicaMeta, SavedCopy } from '../replication/log/actions.ts'
import type { TableHeader } from '../replication/log/configuration.ts'
import type { LogEntry } from '../replication/log/log.ts'
import type { TableState } from '../replication/log/snapshot.ts'
import type { Steps } from '../sliced-task.ts'
import { entry, header, incarnations, name, sessions, stored, vector } from './log-format.ts'

/** The payload of a {@link frameRecord | record}. A table file has a `position`, any number of `values`, a `header` and an `end`. */
export type RecordContent =
  | ({ readonly kind: 'meta' } & ReplicaMeta)
  | ({ readonly kind: 'header' } & TableHeader)
  | { readonly kind: 'entries'; readonly entries: readonly LogEntry[] }
  | { readonly kind: 'position'; readonly lastIncluded: Version }
  | { readonly kind: 'values'; readonly values: readonly StoredEntry[] }
  | ({ readonly kind: 'end'; readonly size: number } & Pick<TableState, 'vector' | 'sessions'>)

/** Unlike a term in a message, a saved term has no index. */
const savedTerm: Format<RaftTerm> = (io, { epoch, loader }) => ({ epoch: io.epoch(epoch), loader: io.name(loader) })

const savedCopy: Format<SavedCopy> = (io, given) => ({
  storeId: io.maybe(given.storeId, name),
  replaces: io.list(given.replaces, name),
  ids: io.list(given.ids, name),
  client: io.name(given.client),
})

/** A `meta` record with a copy has a separate tag. Records from 1.x have no copy. */
const tagged = union<
  RecordContent | { readonly kind: 'copy'; readonly currentTerm: RaftTerm; readonly copy: SavedCopy }
>(
  'record',
  {
    meta(io, given) {
      const currentTerm = io.part(given.currentTerm, savedTerm)
      // The incarnations that 1.x kept for each member
      io.integer(0)
      incarnations(io, [])
      return { kind: 'meta', currentTerm, recovered: io.flag(given.recovered === true) }
    },
    entries: (io, { entries }) => ({ kind: 'entries', entries: io.list(entries, entry) }),
    position: (io, { lastIncluded }) => ({ kind: 'position', lastIncluded: io.version(lastIncluded) }),
    values: (io, { values }) => ({ kind: 'values', values: io.list(values, stored) }),
    end: (io, given) => ({
      kind: 'end',
      size: io.integer(given.size),
      vector: vector(io, given.vector),
      sessions: sessions(io, given.sessions),
    }),
    copy: (io, given) => ({
      kind: 'copy',
      currentTerm: io.part(given.currentTerm, savedTerm),
      copy: io.part(given.copy, savedCopy),
    }),
    header: (io, given) => ({ kind: 'header', ...header(io, given) }),
  },
  1,
)

export const content: Format<RecordContent> = (io, given) => {
  const hasCopy = given.kind === 'meta' && given.copy !== undefined
  const found = tagged(io, hasCopy ? { kind: 'copy', currentTerm: given.currentTerm, copy: given.copy } : given)
  return found.kind === 'copy' ? { ...found, kind: 'meta' } : found
}

const HEADER_BYTES = 12
const MAX_RECORD_BYTES = 1 << 30
/** Files are read in chunks of at least this size, to avoid a system call per small record. */
const CHUNK_BYTES = 256 * 1024

/** Bytes that are neither a header nor the zeros that an interrupted write can leave. */
export const INVALID_HEADER = Buffer.alloc(HEADER_BYTES, 0xaa)

/** Shared by all records, so that its buffer does not have to grow again for each one. */
const packer = new Packer()

/** A table file is corrupt. */
export class DamagedError extends Error {
  static {
    DamagedError.prototype.name = 'DamagedError'
  }
}

/**
 * A record of a file:
 *
 *     length: u32   CRC-32 of the payload: u32   CRC-32 of these eight bytes: u32   payload: its content
 *
 * Integers are little-endian.
 */
export function frameRecord(given: RecordContent): Buffer {
  packer.reset()
  content(packer, given)
  const payload = packer.finish()
  if (payload.length > MAX_RECORD_BYTES) throw new PackError(`a record of ${payload.length} bytes is too large`)

  const bytes = Buffer.allocUnsafe(HEADER_BYTES + payload.length)
  bytes.writeUInt32LE(payload.length, 0)
  bytes.writeUInt32LE(crc32(payload), 4)
  bytes.writeUInt32LE(crc32(bytes.subarray(0, 8)), 8)
  bytes.set(payload, HEADER_BYTES)
  return bytes
}

/** How much of the end of a log {@link lastVersionIn} searches. */
const TAIL_SCAN_BYTES = 1024 * 1024

/**
 * Returns the version of the last entry in a log. It scans backward, which is possible because each header has its own
 * checksum. Returns undefined if the end of the log is damaged or contains no entry.
 */
export function lastVersionIn(path: string, reader: ValueReader): Version | undefined {
  const file = openSync(path, 'r')
  try {
    const { size } = fstatSync(file)
    const bytes = Buffer.alloc(Math.min(size, TAIL_SCAN_BYTES))
    let end = readSync(file, bytes, 0, bytes.length, size - bytes.length)
    for (let at = end - HEADER_BYTES; at >= 0; at--) {
      if (at + HEADER_BYTES + bytes.readUInt32LE(at) !== end) continue
      if (crc32(bytes.subarray(at, at + 8)) !== bytes.readUInt32LE(at + 8)) continue
      const found = parse(bytes.subarray(at + HEADER_BYTES, end), bytes.readUInt32LE(at + 4), reader)
      if (typeof found === 'string') return undefined
      if (found.kind === 'entries') return found.entries.at(-1)?.version
      end = at
    }

    return undefined
  } finally {
    closeSync(file)
  }
}

/** The first part of a file that is not a valid record. */
export interface InvalidRecord {
  readonly offset: number
  readonly reason: string
  /** The file ends within the record, or has only zeros from there on. An interrupted write can leave either. */
  readonly isIncomplete: boolean
}

/** Passes the records of a file to `take`, up to the first invalid one, which it returns. */
export function* readRecords(
  path: string,
  reader: ValueReader,
  take: (content: RecordContent, offset: number) => void,
): Steps<InvalidRecord | undefined> {
  const file = new ChunkedFile(path)
  try {
    for (let offset = 0, yieldedAt = 0; offset < file.size; ) {
      const header = file.read(offset, HEADER_BYTES)
      if (header === undefined) return { offset, reason: 'the file ends within a header', isIncomplete: true }

      const length = header.readUInt32LE(0)
      if (crc32(header.subarray(0, 8)) !== header.readUInt32LE(8) || length > MAX_RECORD_BYTES) {
        return { offset, reason: 'a header is invalid', isIncomplete: yield* isZeroFrom(file, offset) }
      }

      const payload = file.read(offset + HEADER_BYTES, length)
      if (payload === undefined) return { offset, reason: 'the file ends within a record', isIncomplete: true }

      const record = parse(payload, header.readUInt32LE(4), reader)
      if (typeof record === 'string') return { offset, reason: record, isIncomplete: false }
      take(record, offset)

      offset += HEADER_BYTES + length
      if (offset - yieldedAt < CHUNK_BYTES && offset < file.size) continue
      yield offset - yieldedAt
      yieldedAt = offset
    }
    return undefined
  } finally {
    file.close()
  }
}

/** Returns the content of a record, or the reason why it is invalid. */
function parse(payload: Buffer, checksum: number, reader: ValueReader): RecordContent | string {
  if (crc32(payload) !== checksum) return 'a record does not match its checksum'
  try {
    return new Unpacker(payload, reader).readAll(content)
  } catch (error) {
    if (!(error instanceof PackError)) throw error
    return `a record cannot be decoded (${error.message})`
  }
}

function* isZeroFrom(file: ChunkedFile, start: number): Steps<boolean> {
  for (let offset = start; offset < file.size; offset += CHUNK_BYTES) {
    const chunk = file.read(offset, Math.min(CHUNK_BYTES, file.size - offset))
    if (!chunk?.equals(Buffer.alloc(chunk.length))) return false
    yield chunk.length
  }
  return true
}

/** Reads a file from front to back. Chunks are never reused, because decoded entries can keep views of them. */
class ChunkedFile {
  readonly size: number
  readonly #file: number
  #chunk = Buffer.alloc(0)
  #chunkOffset = 0

  constructor(path: string) {
    this.#file = openSync(path, 'r')
    this.size = fstatSync(this.#file).size
  }

  /** Returns undefined if the file ends earlier. `offset` must not be lower than in the previous call. */
  read(offset: number, length: number): Buffer | undefined {
    if (offset + length > this.size) return undefined
    if (offset + length > this.#chunkOffset + this.#chunk.length) {
      this.#fill(offset, Math.min(Math.max(length + HEADER_BYTES, CHUNK_BYTES), this.size - offset))
    }

    const start = offset - this.#chunkOffset
    return this.#chunk.subarray(start, start + length)
  }

  close(): void {
    closeSync(this.#file)
  }

  #fill(offset: number, length: number): void {
    this.#chunk = Buffer.allocUnsafeSlow(length)
    this.#chunkOffset = offset
    for (let filled = 0; filled < length; ) {
      const read = readSync(this.#file, this.#chunk, filled, length - filled, offset + filled)
      if (read === 0) throw new Error('a file of the store was truncated while it was being read')
      filled += read
    }
  }
}
