// A backup file is JSON Lines in UTF-8, with LF line endings. A reader rejects a higher `version`.
//
//   {"format":"tsunagi-store","version":1,"store":…,"engine":…,"exportedAt":…,"fence":…}
//   {"key":…,"value":…,"staleAt":…,"expiresAt":…}     once per entry
//   {"entries":…,"sha256":…}                          the checksum covers all preceding bytes
//
// A `key` includes its namespace or service prefix, and a `value` is the External Term Format in Base64. `staleAt` and
// `expiresAt` are optional, in milliseconds since 1970. `fence` is the highest fencing token, and `entries` is a count.
//
// Editors and Git add byte order marks, CRs and blank lines. A reader drops all whitespace around a record before it
// computes the checksum, so such a file is still verified.
import { createHash, randomBytes } from 'node:crypto'
import { type FileHandle, open, rename, rm, stat } from 'node:fs/promises'
import { errorMessage } from '../../base/errors.ts'
import { type BackupEntry, backupError, checkEntry, MAX_FENCE } from '../../store/backup/backup-entry.ts'

const FORMAT = 'tsunagi-store'
const VERSION = 1
const SIGNATURE = `{"format":"${FORMAT}"`
const LF = 0x0a
const SIGNATURE_SEARCH_BYTES = 1024
const CHUNK_BYTES = 256 * 1024
/** Enough for the largest value, 64 MiB, in Base64. */
const MAX_LINE_BYTES = 96 * 1024 * 1024

/** What a file is, by its first bytes in Latin-1, and what to do about it. */
const OTHER_FORMATS: readonly (readonly [start: string, problem: string])[] = [
  ['\xff\xfe', 'was converted to UTF-16: use the original file'],
  ['\xfe\xff', 'was converted to UTF-16: use the original file'],
  ['\x1f\x8b', 'is compressed with gzip: decompress it first'],
  ['\x28\xb5\x2f\xfd', 'is compressed with zstd: decompress it first'],
  ['PK\x03\x04', 'is a ZIP archive: extract it first'],
  ['REDIS', 'is a Redis dump, not a file from `tsunagi store export`'],
  ['PGDMP', 'is a PostgreSQL dump, not a file from `tsunagi store export`'],
]

/** The first line of a backup file. */
export interface BackupHeader {
  readonly store: string
  readonly engine: string
  /** In ISO 8601. */
  readonly exportedAt: string
  /** See `ExportInfo.fence`. */
  readonly fence: number
}

/**
 * Writes a backup file that only its owner can read. The file appears under its name only when it is complete, so a
 * failed export leaves an earlier backup intact. Resolves with the number of entries.
 *
 * @throws TsunagiError `ERR_BACKUP`; a file system error; any error from `pages`
 */
export async function writeBackupFile(
  path: string,
  header: BackupHeader,
  pages: AsyncIterable<readonly BackupEntry[]>,
): Promise<number> {
  // Renaming would replace a device such as /dev/stdout.
  const existing = await stat(path).catch(() => undefined)
  if (existing?.isFile() === false) throw backupError(`${path} is not a regular file`)

  const temporary = `${path}.${randomBytes(4).toString('hex')}.partial`
  const file = await open(temporary, 'wx', 0o600)
  const hash = createHash('sha256')
  const append = async (lines: readonly object[]): Promise<void> => {
    const bytes = Buffer.from(lines.map((line) => `${JSON.stringify(line)}\n`).join(''))
    hash.update(bytes)
    await file.appendFile(bytes)
  }

  try {
    let entries = 0
    await append([{ format: FORMAT, version: VERSION, ...header }])
    for await (const page of pages) {
      await append(page)
      entries += page.length
    }
    // A server has no list of stores, so a misspelled name looks like an empty store.
    if (entries === 0 && (existing?.size ?? 0) > 0) {
      throw backupError(`the store ${header.store} is empty, so ${path} was not replaced. Check the name with --store`)
    }
    await append([{ entries, sha256: hash.copy().digest('hex') }])

    await file.datasync()
    await file.close()
    await rename(temporary, path)
    return entries
  } catch (error) {
    await file.close()
    await rm(temporary, { force: true })
    throw error
  }
}

/** Reads a backup file, any number of times. */
export class BackupFile {
  readonly header: BackupHeader
  readonly #path: string
  readonly #file: FileHandle
  #checksum: string | undefined

  private constructor(path: string, file: FileHandle, header: BackupHeader) {
    this.header = header
    this.#path = path
    this.#file = file
  }

  /** Opens a file and checks its header. @throws TsunagiError `ERR_BACKUP`; a file system error */
  static async open(path: string): Promise<BackupFile> {
    // An import reads the file twice, which a pipe does not allow.
    if (!(await stat(path)).isFile()) throw backupError(`${path} is not a regular file`)

    const file = await open(path)
    try {
      await checkSignature(path, file)
      const { value: first } = await readRecords(path, file).next()
      return new BackupFile(path, file, checkHeader(path, first?.record ?? {}))
    } catch (error) {
      await file.close()
      throw error
    }
  }

  /** The file's checksum. Known once {@link BackupFile.entries} has been read to its end. */
  get checksum(): string {
    return this.#checksum as string
  }

  /**
   * Yields the entries. The file is known to be intact only when the iteration has ended.
   *
   * @throws TsunagiError `ERR_BACKUP` that names the damage; a file system error
   */
  async *entries(): AsyncGenerator<BackupEntry, void, undefined> {
    const path = this.#path
    const hash = createHash('sha256')
    let [count, lastLine] = [0, 0]
    let isComplete = false

    for await (const { record, text, number } of readRecords(path, this.#file)) {
      if (isComplete) throw backupError(`${path} was edited: line ${number} follows its checksum`)
      lastLine = number
      if ('sha256' in record) {
        this.#checkTrailer(record, count - 1, hash.digest('hex'))
        isComplete = true
      } else {
        hash.update(`${text}\n`)
        if (count++ > 0) yield parseEntry(path, record, number)
      }
    }
    if (!isComplete) throw backupError(`${path} is truncated: it ends after line ${lastLine}, without a checksum`)
  }

  close(): Promise<void> {
    return this.#file.close()
  }

  #checkTrailer({ entries, sha256 }: JsonObject, count: number, checksum: string): void {
    const path = this.#path
    if (entries !== count) throw backupError(`${path} was edited: it has ${count} entries instead of ${entries}`)
    if (sha256 !== checksum) throw backupError(`${path} was edited or damaged: its checksum does not match`)
    this.#checksum ??= checksum
    if (checksum !== this.#checksum) throw backupError(`${path} was overwritten during the import`)
  }
}

type JsonObject = Readonly<Record<string, unknown>>

async function checkSignature(path: string, file: FileHandle): Promise<void> {
  const { buffer, bytesRead } = await file.read(Buffer.alloc(SIGNATURE_SEARCH_BYTES), 0, SIGNATURE_SEARCH_BYTES, 0)
  const text = buffer.toString('utf8', 0, bytesRead).trimStart()
  if (text === '') throw backupError(`${path} is empty`)
  if (SIGNATURE.startsWith(text.slice(0, SIGNATURE.length))) return

  const start = buffer.toString('latin1', 0, bytesRead)

  const [, problem] = OTHER_FORMATS.find(([signature]) => start.startsWith(signature)) ?? []
  throw backupError(`${path} ${problem ?? 'is not a file from `tsunagi store export`, or was reformatted'}`)
}

function checkHeader(path: string, { version, store, engine, exportedAt, fence }: JsonObject): BackupHeader {
  if (typeof version === 'number' && version > VERSION) {
    throw backupError(`${path} has format version ${version}, but only ${VERSION} is supported: upgrade Tsunagi`)
  }

  const hasFence = typeof fence === 'number' && Number.isInteger(fence) && fence >= 0 && fence <= MAX_FENCE
  const hasStrings = typeof store === 'string' && typeof engine === 'string' && typeof exportedAt === 'string'
  if (version === VERSION && hasFence && hasStrings) return { store, engine, exportedAt, fence }
  throw backupError(`${path} was edited or damaged: its header is invalid`)
}

/** Yields each line that is not blank, with its number. */
async function* readRecords(
  path: string,
  file: FileHandle,
): AsyncGenerator<{ record: JsonObject; text: string; number: number }, undefined> {
  let number = 0
  for await (const line of readLines(path, file)) {
    number++
    // This also removes a byte order mark.
    const text = line.toString().trim()
    if (text !== '') yield { record: parseLine(path, text, line.at(-1) === LF, number), text, number }
  }
}

function parseLine(path: string, text: string, hasNewline: boolean, number: number): JsonObject {
  try {
    const record: unknown = JSON.parse(text)
    // Editors and shells strip a final newline. The checksum's line is the last, and is not part of the hash.
    if (typeof record === 'object' && record !== null && (hasNewline || 'sha256' in record)) return record as JsonObject
  } catch {
    // The parser's message would quote stored data.
  }
  if (!hasNewline) throw backupError(`${path} is truncated: it ends within line ${number}`)
  throw backupError(`${path} was edited or damaged: line ${number} is not a JSON object`)
}

function parseEntry(path: string, record: JsonObject, number: number): BackupEntry {
  try {
    return checkEntry(record)
  } catch (error) {
    throw backupError(`${path} was edited or damaged: in line ${number}, ${errorMessage(error)}`)
  }
}

/** Yields each line with its line ending. Only the last line can lack one. */
async function* readLines(path: string, file: FileHandle): AsyncGenerator<Buffer, void, undefined> {
  let parts: Buffer[] = []
  let lineStart = 0

  for (let position = 0; ; ) {
    const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(CHUNK_BYTES), 0, CHUNK_BYTES, position)
    if (bytesRead === 0) break

    const chunk = buffer.subarray(0, bytesRead)
    let start = 0
    for (let end = chunk.indexOf(LF) + 1; end > 0; end = chunk.indexOf(LF, start) + 1) {
      const rest = chunk.subarray(start, end)
      yield parts.length === 0 ? rest : Buffer.concat([...parts, rest])
      parts = []
      start = end
      lineStart = position + end
    }

    position += bytesRead
    if (start < bytesRead) parts.push(chunk.subarray(start))
    if (position - lineStart > MAX_LINE_BYTES) throw backupError(`${path} was edited or damaged: a line is too long`)
  }
  if (parts.length > 0) yield Buffer.concat(parts)
}
