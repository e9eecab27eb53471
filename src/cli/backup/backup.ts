import { randomUUID } from 'node:crypto'
import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'
import { redactUrl } from '../../base/redact.ts'
import { printable } from '../../base/terminal-text.ts'
import { monotonicNow } from '../../base/timers.ts'
import { POSTGRES_URL } from '../../cluster/strategies/postgres-database.ts'
import { type BackupEntry, backupError, isFunctionKey, isHeadKey, paginate } from '../../store/backup/backup-entry.ts'
import type { BackupSteps } from '../../store/backup/backup-steps.ts'
import type { ExportInfo } from '../../store/backup/store-export.ts'
import { count, report } from '../output.ts'
import { UsageError } from '../usage-error.ts'
import { onInterrupt } from '../wait.ts'
import { BackupFile, writeBackupFile } from './backup-file.ts'
import { type BucketOptions, readBucket } from './nats-bucket.ts'
import { checkTargetOptions, REDIS_URL, type TargetOptions, withTarget } from './target.ts'

interface ImportOptions extends Omit<TargetOptions, 'store'> {
  readonly store?: string
  readonly functions?: boolean
  readonly restart?: boolean
}

/** Called after each step. Shows the progress, and throws if the user has interrupted the command. */
type Advance = (action: string, done: number, total?: number) => void

const REDRAW_INTERVAL_MS = 100
const CLEAR_LINE = '\r\u001b[K'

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

  const write = ({ engine, fence }: ExportInfo, pages: AsyncIterable<readonly BackupEntry[]>): Promise<number> =>
    writeBackupFile(file, { store, engine, exportedAt: new Date().toISOString(), fence }, pages)
  const { location, keys, foreign } = await withProgress(async (advance): Promise<Exported> => {
    if (!isNats) {
      return await withTarget(
        source,
        { ...options, scratch: `${file}.${randomUUID()}.copy` },
        async (steps, location) => {
          const info = await steps.startExport()
          return { location, keys: await write(info, readPages(steps, info.total, advance)) }
        },
      )
    }
    checkTargetOptions(source, options)
    const { entries, fence, foreign } = await readBucket(source, options, (...done) => advance('exporting', ...done))
    return { location: redactUrl(source), keys: await write({ engine: 'nats', fence }, paginate(entries)), foreign }
  })

  const lines = [
    printable(`exported ${count(keys, 'key')} of ${store} from ${location} to ${file}`),
    foreign && `skipped ${count(foreign, 'key')} that another application wrote`,
    keys === 0 && emptyStoreHint(source),
  ]
  report(options, { store, source: location, file, keys, foreign }, lines.filter(Boolean).join('\n'))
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

/**
 * Runs `work` so that an interrupt stops it between two steps, where it can still clean up. On a terminal, one line of
 * stderr shows how many keys have been processed.
 */
async function withProgress<T>(work: (advance: Advance) => Promise<T>): Promise<T> {
  const { signal, release } = onInterrupt()
  let drawnAt = Number.NEGATIVE_INFINITY
  try {
    return await work((action, done, total) => {
      if (signal.aborted) throw backupError(`interrupted by ${signal.reason}`)
      if (!process.stderr.isTTY || monotonicNow() - drawnAt < REDRAW_INTERVAL_MS) return
      drawnAt = monotonicNow()
      const text = total ? `${Math.floor((100 * done) / total)}% of ${count(total, 'key')}` : count(done, 'key')
      process.stderr.write(`${CLEAR_LINE}${action}: ${text}`)
    })
  } finally {
    release()
    if (Number.isFinite(drawnAt)) process.stderr.write(CLEAR_LINE)
  }
}
