import { randomUUID } from 'node:crypto'
import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'
import { redactUrl } from '../../base/redact.ts'
import { printable } from '../../base/terminal-text.ts'
import { POSTGRES_URL } from '../../cluster/strategies/postgres-database.ts'
import { type BackupEntry, backupError, isFunctionKey, isHeadKey, paginate } from '../../store/backup/backup-entry.ts'
import type { BackupSteps } from '../../store/backup/backup-steps.ts'
import type { ExportInfo } from '../../store/backup/store-export.ts'
import { count, report } from '../output.ts'
import { UsageError } from '../usage-error.ts'
import { onInterrupt } from '../wait.ts'
import { BackupFile, writeBackupFile } from './backup-file.ts'
import { type BucketOptions, readBucket } from './nats-bucket.ts'
import { Progress } from './progress.ts'
import { checkTargetOptions, REDIS_URL, type TargetOptions, withTarget } from './target.ts'

interface ImportOptions extends Omit<TargetOptions, 'store'> {
  readonly store?: string
  readonly functions?: boolean
  readonly restart?: boolean
}

/** Called after each step. Shows the progress, and throws if the user has interrupted the command. */
type Advance = Progress['update']

/** Writes the backup file, and resolves with its number of entries. */
type WriteFile = (info: ExportInfo, pages: AsyncIterable<readonly BackupEntry[]>) => Promise<number>

interface Exported {
  /** The source, without credentials. */
  readonly location: string
  readonly keys: number
  /** The number of entries in a NATS bucket that are not a store's. */
  readonly foreign?: number
}

/** Implements `tsunagi store export`. */
export async function exportStore(source: string, file: string, options: TargetOptions & BucketOptions): Promise<void> {
  const { store, bucket, natsOptions } = options
  const isNats = source.startsWith('nats:')
  if (!isNats && (bucket ?? natsOptions) !== undefined) {
    throw new UsageError(
      '--bucket and --nats-options apply only to a NATS URL',
      'They describe a store of Tsunagi 1.x in JetStream',
    )
  }

  const write: WriteFile = ({ engine, fence }, pages) =>
    writeBackupFile(file, { store, engine, exportedAt: new Date().toISOString(), fence }, pages)
  const { location, keys, foreign } = await withProgress((advance) =>
    isNats
      ? exportBucket(source, options, write, advance)
      : exportTarget(source, { ...options, scratch: `${file}.${randomUUID()}.copy` }, write, advance),
  )

  const lines = [
    printable(`exported ${count(keys, 'key')} of ${store} from ${location} to ${file}`),
    foreign && `skipped ${count(foreign, 'key')} that another application wrote`,
    keys === 0 && emptyStoreHint(source),
  ]
  report(options, { store, source: location, file, keys, foreign }, lines.filter(Boolean).join('\n'))
}

function exportTarget(source: string, options: TargetOptions, write: WriteFile, advance: Advance): Promise<Exported> {
  return withTarget(source, options, async (steps, location) => {
    const info = await steps.startExport()
    return { location, keys: await write(info, readPages(steps, info.total, advance)) }
  })
}

async function exportBucket(
  url: string,
  options: TargetOptions & BucketOptions,
  write: WriteFile,
  advance: Advance,
): Promise<Exported> {
  checkTargetOptions(url, options)
  const { entries, fence, foreign } = await readBucket(url, options, (done, total) => advance('exporting', done, total))
  return { location: redactUrl(url), keys: await write({ engine: 'nats', fence }, paginate(entries)), foreign }
}

/** Opening a store that does not exist creates it, so a wrong name looks like an empty store. */
function emptyStoreHint(source: string): string {
  const hint = 'The store is empty. Its name (--store)'
  if (REDIS_URL.test(source)) return `${hint} or prefix (--prefix) may be wrong.`
  return POSTGRES_URL.test(source) ? `${hint} or schema (--schema) may be wrong.` : `${hint} may be wrong.`
}

async function* readPages(
  steps: BackupSteps,
  total: number | undefined,
  advance: Advance,
): AsyncGenerator<readonly BackupEntry[]> {
  for (let done = 0; ; ) {
    advance('exporting', done, total)
    const page = await steps.readPage()
    if (page.length === 0) return
    yield page
    done += page.length
  }
}

/** Implements `tsunagi store import`. */
export async function importStore(target: string, path: string, options: ImportOptions): Promise<void> {
  const file = await BackupFile.open(path)
  const store = options.store ?? file.header.store
  const result = await withProgress((advance) => importFile(file, target, { ...options, store }, advance)).finally(() =>
    file.close(),
  )

  const { keys, resumed, expired, skippedFunctions } = result
  const lines = [
    printable(`imported ${count(keys, 'key')} into ${store} at ${result.target}`),
    resumed > 0 && `resumed an interrupted import after ${count(resumed, 'key')}`,
    expired > 0 && `skipped ${count(expired, 'expired key')}`,
    skippedFunctions > 0 && `skipped ${count(skippedFunctions, 'function')}, because --functions was not given`,
  ]
  report(options, { store, file: path, ...result }, lines.filter(Boolean).join('\n'))
}

async function importFile(file: BackupFile, target: string, options: ImportOptions & TargetOptions, advance: Advance) {
  const { heads, functions, total } = await validate(file, advance)
  const plan = {
    checksum: file.checksum,
    fence: file.header.fence,
    heads,
    functions: options.functions ? functions : [],
    restart: options.restart === true,
  }

  return await withTarget(target, options, async (steps, location) => {
    const resumed = await steps.startImport(plan)
    let [done, expired] = [resumed, 0]
    try {
      for await (const page of paginate(pagedEntries(file, resumed))) {
        advance('importing', done, total)
        expired += await steps.writePage(page)
        done += page.length
      }
      await steps.finishImport()
    } catch (error) {
      throw incompleteImportError(error)
    }

    const keys = total + heads.length + plan.functions.length - expired
    return { target: location, keys, resumed, expired, skippedFunctions: functions.length - plan.functions.length }
  })
}

/** Reads the whole file, and collects the entries that are written last. `total` counts the remaining entries. */
async function validate(file: BackupFile, advance: Advance) {
  const heads: BackupEntry[] = []
  const functions: BackupEntry[] = []
  let total = 0
  for await (const entry of file.entries()) {
    if (isHeadKey(entry.key)) heads.push(entry)
    else if (isFunctionKey(entry.key)) functions.push(entry)
    else advance('checking', ++total)
  }
  return { heads, functions, total }
}

/** Yields the entries that are written in pages, after the first `skipped` of them. */
async function* pagedEntries(file: BackupFile, skipped: number): AsyncGenerator<BackupEntry> {
  let position = 0
  for await (const entry of file.entries()) {
    if (!isHeadKey(entry.key) && !isFunctionKey(entry.key) && ++position > skipped) yield entry
  }
}

function incompleteImportError(cause: unknown): Error {
  const message = errorMessage(cause)
  if (message.includes('--restart')) return cause as Error
  const remedy = hasCode(cause, 'ERR_LIMIT') ? "raise the target's limit, and " : ''
  const advice = `The import is incomplete: ${remedy}run the same command again to resume it.`
  return new TsunagiError('ERR_BACKUP', `${message}\n${advice}`, { cause })
}

/** Runs `work` so that an interrupt stops it between two steps, where it can still clean up. */
async function withProgress<T>(work: (advance: Advance) => Promise<T>): Promise<T> {
  const progress = new Progress()
  const { signal, release } = onInterrupt()
  try {
    return await work((action, done, total) => {
      if (signal.aborted) throw backupError(`interrupted by ${signal.reason}`)
      progress.update(action, done, total)
    })
  } finally {
    release()
    progress.clear()
  }
}
