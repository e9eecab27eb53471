import { describe, hasCode } from '../../base/errors.ts'
import { decode, type Term } from '../../erlang/term/index.ts'
import type { Applied, Delete, Put } from '../engine/engine.ts'
import {
  IMPORT_MARKER_KEY,
  INCOMPLETE_HEAD,
  isIncomplete,
  SERVICE_PREFIX,
  splitStateKey,
} from '../engine/service-keys.ts'
import { verbatim } from '../engine/value-snapshot.ts'
import { toFencingToken, type Version } from '../engine/version.ts'
import { type FunctionDefinition, readDefinition } from '../functions/definition.ts'
import type { StoreCore } from '../values/store-core.ts'
import {
  type BackupEntry,
  backupError,
  checkEntry,
  entryBytes,
  isFunctionKey,
  isHeadKey,
  isPortable,
  MAX_FENCE,
} from './backup-entry.ts'
import { catchUp } from './store-export.ts'

/** What an import needs to know about a validated file before it writes. */
export interface ImportPlan {
  /** The file's checksum. Only the same file can resume an import. */
  readonly checksum: string
  /** See `ExportInfo.fence`. */
  readonly fence: number
  /** The heads of the services' states. They are written last. */
  readonly heads: readonly BackupEntry[]
  /** The distributed functions to import. */
  readonly functions: readonly BackupEntry[]
  /** Whether to discard an interrupted import instead of resuming it. */
  readonly restart: boolean
}

/** The steps that differ between a running node and a store that the command has opened itself. */
export interface ImportHost {
  /** See `StoreEngine.raiseFence`. */
  raiseFence(floor: number): Promise<void>
  /** Defines a function in the name of the node. By default, definitions are stored as they are. */
  define?(definition: FunctionDefinition): Promise<unknown>
}

/**
 * The exported store may have kept running, and each of its failovers starts a new epoch of 2^32 tokens. Skipping this
 * many tokens keeps the imported store ahead of it.
 */
const FENCE_MARGIN = 1000 * 2 ** 32
const MAX_CLOCK_SKEW_MS = 60_000
const DELETES_PER_BATCH = 1000

/**
 * Writes a backup into an empty store. A backup is too large for one atomic write, so the store holds a marker with the
 * import's progress until the last step. The marker tells an interrupted import from a store with other data, and lets
 * the import resume.
 *
 * Each service gets an incomplete head, which stops a running instance and keeps the next one
 * from starting on partial state. The last step replaces these heads and removes the marker atomically.
 */
export class StoreImport {
  readonly #core: StoreCore
  readonly #host: ImportHost
  readonly #plan: ImportPlan
  /** The version of each service's incomplete head. */
  readonly #heads = new Map<string, Version>()
  #marker: Version | 'absent' = 'absent'
  #position = 0

  /** @throws TsunagiError `ERR_BACKUP` for an invalid plan */
  constructor(core: StoreCore, host: ImportHost, plan: ImportPlan) {
    const { checksum, fence, heads, functions } = plan
    const isValid =
      typeof checksum === 'string' &&
      Number.isSafeInteger(fence) &&
      fence <= MAX_FENCE &&
      heads.every((entry) => isHeadKey(checkEntry(entry).key)) &&
      functions.every((entry) => isFunctionKey(checkEntry(entry).key) && toDefinition(entry) !== undefined)
    if (!isValid) throw backupError('the backup has an invalid fencing token, service or function')

    this.#core = core
    this.#host = host
    this.#plan = plan
  }

  /** Prepares the store. Resolves with the number of entries that an interrupted import has already written. */
  async start(): Promise<number> {
    const core = this.#core
    await catchUp(core)

    const marker = await core.readUnchecked(IMPORT_MARKER_KEY)
    if (marker === undefined) await this.#checkEmpty()
    else {
      this.#marker = marker.version
      if (this.#plan.restart) await this.#discard()
      else this.#position = this.#resumePosition(decode(marker.bytes))
    }

    const floor = this.#fenceFloor()
    if (floor > 0) await this.#host.raiseFence(floor)
    if (toFencingToken(await this.#saveProgress()) <= floor) {
      throw backupError(`the fencing tokens of the store ${core.options.name} could not be raised: try again`)
    }

    for (const { key } of this.#plan.heads) this.#heads.set(key, await this.#pauseService(key))
    return this.#position
  }

  /** Writes the next entries, which include no heads or functions. Resolves with how many of them had expired. */
  async write(entries: readonly BackupEntry[]): Promise<number> {
    const now = this.#core.wallClock()
    const writes: Put[] = []
    for (const entry of entries) {
      const { key, expiresAt } = checkEntry(entry)
      if (isFunctionKey(key) || isHeadKey(key)) throw backupError(`${describe(key)} can only be written last`)
      if (expiresAt === undefined || expiresAt > now) writes.push(toPut(entry, now))
    }

    // The marker follows separately, because a single value may use up the size limit of a batch.
    if (writes.length > 0) await this.#submit(writes)
    this.#position += entries.length
    await this.#saveProgress()
    return entries.length - writes.length
  }

  /** Writes the functions, lets the services start, and marks the import as complete. */
  async finish(): Promise<void> {
    const { functions, heads } = this.#plan
    const now = this.#core.wallClock()
    for (const entry of functions) {
      await (this.#host.define?.(toDefinition(entry) as FunctionDefinition) ?? this.#submit([toPut(entry, now)]))
    }

    const writes = heads.map((head): Put => ({ ...toPut(head, now), expected: this.#heads.get(head.key) }))
    await this.#submit([...writes, { kind: 'delete', key: IMPORT_MARKER_KEY, expected: this.#marker as Version }])
  }

  /**
   * A server's tokens follow its clock in microseconds, which keeps them rising across a restore. The margin would put them
   * 50 days ahead of the clock, so it is left out if the clock does its job.
   */
  #fenceFloor(): number {
    const [{ fence }, { engine, wallClock }] = [this.#plan, this.#core]
    const followsClock = engine.session !== undefined && fence < (wallClock() + MAX_CLOCK_SKEW_MS) * 1000
    return followsClock ? Math.max(fence, 1) : fence + FENCE_MARGIN
  }

  async #checkEmpty(): Promise<void> {
    for await (const key of this.#dataKeys()) {
      const example = key.startsWith(SERVICE_PREFIX)
        ? `state of the service ${splitStateKey(key)[0]}`
        : `the key ${describe(key)}`
      throw backupError(`the store ${this.#core.options.name} is not empty: it has ${example}`)
    }
  }

  /** Functions are not data: applications define them at startup. */
  async *#dataKeys(): AsyncGenerator<string> {
    for await (const [key, entry] of this.#core.scanUnchecked('', false)) {
      if (isPortable(key, entry) && !isFunctionKey(key)) yield key
    }
  }

  async #discard(): Promise<void> {
    // Reset the progress first, so that the import cannot be resumed beyond deleted entries.
    await this.#saveProgress('')
    const writes: Delete[] = []
    for await (const key of this.#dataKeys()) {
      if (writes.push({ kind: 'delete', key }) === DELETES_PER_BATCH) await this.#submit(writes.splice(0))
    }
    if (writes.length > 0) await this.#submit(writes)
  }

  #resumePosition(marker: Term): number {
    const [checksum, position] = Array.isArray(marker) ? marker : []
    if (checksum === this.#plan.checksum && typeof position === 'number') return position
    const advice = 'import that file again to finish it, or pass --restart to discard it'
    throw backupError(`the store ${this.#core.options.name} has an incomplete import of another file: ${advice}`)
  }

  async #saveProgress(checksum = this.#plan.checksum): Promise<Version> {
    const value = [checksum, this.#position]
    const { version } = await this.#submit([{ kind: 'put', key: IMPORT_MARKER_KEY, value, expected: this.#marker }])
    this.#marker = version
    return version
  }

  async #pauseService(key: string): Promise<Version> {
    const head = await this.#core.readUnchecked(key)
    if (head !== undefined && isIncomplete(head.bytes)) return head.version
    const value = verbatim(Buffer.from(INCOMPLETE_HEAD.subarray(1)))
    return (await this.#submit([{ kind: 'put', key, value, expected: 'absent' }])).version
  }

  async #submit(writes: readonly (Put | Delete)[]): Promise<Applied> {
    try {
      return await this.#core.engine.submit({ kind: 'batch', writes })
    } catch (error) {
      if (!hasCode(error, 'ERR_VERSION')) throw error
      const problem = `a service or another import wrote to the store ${this.#core.options.name} during the import`
      throw backupError(`${problem}: stop it, and pass --restart to start over`)
    }
  }
}

/** A value that is already stale keeps the rest of its stale period. */
function toPut(entry: BackupEntry, now: number): Put {
  const { key, staleAt, expiresAt } = entry
  const put = { kind: 'put', key, value: verbatim(entryBytes(entry).subarray(1)) } as const
  if (staleAt === undefined || expiresAt === undefined) return put
  return { ...put, ttl: Math.max(0, staleAt - now), stale: expiresAt - Math.max(staleAt, now) }
}

function toDefinition(entry: BackupEntry): FunctionDefinition | undefined {
  return readDefinition(decode(entryBytes(entry)))
}
