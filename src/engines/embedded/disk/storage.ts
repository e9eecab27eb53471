import type { Timer } from '../../../base/clock.ts'
import { errorMessage } from '../../../base/errors.ts'
import { internalsOf } from '../../../node/internals.ts'
import type { EngineContext } from '../../../store/engine/engine.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import type { Obstacle } from '../lifecycle.ts'
import { DISK_FAULT_QUOTA } from '../replication/log/growth.ts'
import type { Hello } from '../replication/log/messages.ts'
import type { Replica } from '../replication/raft/replica.ts'
import { runUpTo, SlicedTask } from '../sliced-task.ts'
import { CookieGuard, explainOtherCookie } from './cookie-guard.ts'
import { CopyDirectories, type OpenDirectory, type SplitDirectory } from './copy-directories.ts'
import { describeSplit, splitRemedy } from './covering-copy.ts'
import type { Save } from './disk.ts'
import type { Damage } from './disk-repair.ts'
import { isNoSpace, noSpaceError } from './disk-space.ts'
import { DiskWriter, SLOW_SECONDS } from './disk-writer.ts'
import { explainDisabledApi } from './permission-model.ts'
import { Siblings } from './siblings.ts'

/** How often a store retries a directory that it cannot use yet. */
const OPEN_RETRY_MS = 250
/** Directories up to this size are read before `open` returns. Larger ones are read in the background. */
const MAX_SYNC_LOAD_BYTES = 4 * 1024 * 1024

/** A folder, or the reason why none can be used yet. */
type Found = OpenDirectory | SplitDirectory | string

/** Receives the events of a {@link Storage}. */
interface StorageHost {
  /** Runs a function that changes the replica. */
  handle(event: (now: number) => void): void
  /** See `Replica.saved`. */
  saved(id: number): void
  /** See `StoreLifecycle.directoryPending`. */
  pending(reason: string, obstacle: Obstacle): void
  /** See `DiskQuota.measured`. */
  measured(limit: number, directory: string): void
  /** The directory has been loaded into the replica. */
  opened(): void
}

/**
 * A store's persistence on this node: acquires the directory, loads it into the replica, and writes the replica's
 * saves.
 */
export class Storage {
  readonly #context: EngineContext
  readonly #path: string
  readonly #replica: Replica
  readonly #directories: CopyDirectories
  readonly #siblings: Siblings
  /** Defined for a default directory. */
  readonly #cookies: CookieGuard | undefined
  /** The store that the directory had when it was refused for its cookie. */
  #refusedStoreId: string | undefined
  readonly #host: StorageHost
  #writer: DiskWriter | undefined
  /** The code of the disk error that was last reported. Undefined while the disk works. */
  #reportedCode: string | undefined
  /** The folders that were found to be split when the store opened. */
  #splitPaths: readonly string[] | undefined
  #timer: Timer | undefined
  /** Reads this process's directory. */
  #loading: SlicedTask<Found> | undefined

  constructor(context: EngineContext, path: string, replica: Replica, storageHost: StorageHost) {
    const { host, name: store, options } = context
    const { members, sync } = options
    const { client, reader } = replica.options
    this.#context = context
    this.#replica = replica
    this.#path = path
    const onDamage = (directory: string, damage: Damage): void => this.#logDamage(directory, damage)
    this.#host = storageHost

    const isConfigured = host.cookieSource === 'option' || host.cookieSource === 'environment'
    const cookies = options.defaultDirectory && new CookieGuard(() => internalsOf(host).cookie, isConfigured)
    const hasMembers = members !== undefined
    this.#cookies = cookies
    this.#directories = new CopyDirectories({ path, sync, store, client, hasMembers, reader, cookies, onDamage })
    this.#siblings = new Siblings(context, this.#directories, replica, {
      directory: () => this.directory,
      handle: (event) => storageHost.handle(event),
    })
  }

  /** This process's folder. */
  get directory(): string {
    return this.#writer?.directory ?? this.#path
  }

  /** What the operator can do with this copy once it is split. Undefined if it was never saved. */
  get splitRemedy(): string | undefined {
    if (this.#splitPaths === undefined && !this.#replica.lineage.hasFiles) return undefined
    const { name, options } = this.#context
    const member = this.#replica.copy.mayVote ? undefined : options.members?.[0]
    return splitRemedy(name, this.#path, this.#splitPaths ?? [this.directory], member)
  }

  /** See {@link Siblings.foundingObstacle}. */
  get foundingObstacle(): StoreError | undefined {
    return this.#siblings.foundingObstacle
  }

  /** See {@link DiskWriter.checkLock}. */
  checkLock(): void {
    this.#writer?.checkLock()
  }

  tick(now: number): void {
    if (this.#writer === undefined) return
    this.#checkCookie()
    this.#siblings.tick(now)

    const { isSearching, lineage, status } = this.#replica
    const { holdReason } = lineage
    if (holdReason !== undefined) status.directoryProblem = { code: 'ERR_STORE_LOCKED', message: holdReason }
    else status.directoryProblem = lineage.isUnfounded && !isSearching ? this.foundingObstacle : undefined
  }

  /** Called when this node has founded a store. */
  founded(): void {
    const { logger, name } = this.#context
    logger.info({ store: name, directory: this.directory }, `store ${name} was founded in ${this.directory}`)
  }

  /** Whether a directory is being read in the background. */
  get isLoading(): boolean {
    return this.#loading !== undefined
  }

  /**
   * Loads the directory, asynchronously if it is locked or large.
   *
   * @param isLate whether the caller that opened the store has returned, so that an error is reported and retried
   * @throws StoreError `ERR_STORE_LOCKED`, `ERR_STORE_DISK`; a file system error
   */
  open(isLate: boolean): void {
    const steps = this.#directories.open()
    let finished: { readonly result: Found } | undefined
    try {
      finished = runUpTo(steps, MAX_SYNC_LOAD_BYTES)
    } catch (error) {
      if (isLate) return this.#attemptFailed(error)
      // Other errors, such as EACCES, point to the configuration and keep their codes.
      const { code } = error as NodeJS.ErrnoException
      throw isNoSpace(error) || code === 'EIO' || code === 'EROFS' ? this.#openError(error) : explainDisabledApi(error)
    }
    if (finished !== undefined) return this.#attempted(finished.result, isLate)

    this.#host.pending(`it is still loading ${this.#path}`, 'loading')
    const finish = (found: Found): void => this.#attempted(found, true)
    this.#loading = new SlicedTask(steps, finish, (error) => this.#attemptFailed(error))
  }

  /** Reads the rest of this process's directory now. Returns false if it was not being read. */
  finishLoading(): boolean {
    const task = this.#loading
    task?.finish()
    return task !== undefined
  }

  add(save: Save & { readonly id: number }): void {
    this.#writer?.add(save)
  }

  /** Starts writing the queued saves. */
  start(): void {
    this.#writer?.start()
  }

  async close(): Promise<void> {
    this.#timer?.cancel()
    this.#loading?.cancel()
    this.#loading = undefined

    const { logger, name } = this.#context
    const [isSaved] = await Promise.all([this.#writer?.close(), this.#siblings.close()])
    if (isSaved !== false || !this.#writer?.hasLostFile) return

    const fate = 'They are lost unless another node has them'
    const what = `has closed without restoring the writes that were deleted from ${this.#path}`
    logger.error({ store: name }, `store ${name} ${what}. ${fate}`)
  }

  #attemptFailed(cause: unknown): void {
    if (cause instanceof StoreError) return this.#attempted(cause.message, true)
    const error = this.#openError(cause)
    this.#attempted(error.message, true, 'disk')
    this.#report(error)
  }

  #openError(cause: unknown): StoreError {
    const message = `${this.#context.host.name} cannot open ${this.#path}: ${errorMessage(explainDisabledApi(cause))}`
    return new StoreError('ERR_STORE_DISK', message, { cause })
  }

  /** @param found the directory, or the reason why it cannot be used yet */
  #attempted(found: Found, isLate: boolean, obstacle: Obstacle = 'lock'): void {
    this.#loading = undefined
    if (typeof found !== 'string') return 'split' in found ? this.#loadSplit(found) : this.#load(found, isLate)
    this.#host.pending(found, obstacle)
    this.#timer = this.#context.clock.after(OPEN_RETRY_MS, () => this.open(true))
  }

  #logDamage(directory: string, { message, isDataLoss, ...details }: Damage): void {
    const { host, logger, name } = this.#context
    const data = { store: name, directory, ...details }
    if (!isDataLoss) return logger.info(data, `store ${name}: ${message}`)

    const outlook = 'If the store has no quorum without this copy, run `tsunagi store recover NODE`'
    logger.error(data, `store ${name}: ${message}. ${outlook}`)
    host.conditions.report({
      kind: 'discarded-writes',
      subject: `${name} ${host.name}`,
      message: `store ${name} found damaged or missing files on ${host.name}`,
      reason: message,
      advice: 'Check the disk. If no other node has the dropped writes, restore a backup.',
    })
  }

  /** A peer that is refused too is not eligible. A new store id is the work of `tsunagi store recover`. */
  #checkCookie(): void {
    const replica = this.#replica
    if (!this.#cookies?.isRefused) return
    const confirms = (peer: Hello): boolean =>
      peer.storeId === replica.storeId && peer.isEligible && peer.committed.sequence > 0
    if (replica.storeId === this.#refusedStoreId && ![...replica.peers.values()].some(confirms)) return
    this.#cookies.isRefused = false
    replica.lineage.hold(undefined)
    replica.table.announce(this.#context.host.name)
  }

  #loadSplit({ saved, split }: SplitDirectory): void {
    const replica = this.#replica
    replica.lineage.restore(saved)
    replica.actions = []
    this.#splitPaths = split
    replica.lineage.markSplit(describeSplit(split))
    this.#host.opened()
  }

  #load(found: OpenDirectory, isLate: boolean): void {
    const { disk, lock, mustSave, saved } = found
    this.#writer = this.#createWriter(found)
    if (saved !== undefined) this.#replica.lineage.restore(saved)
    if (this.#cookies?.accepts(disk.copy.record.cookie) === false) {
      this.#cookies.isRefused = true
      this.#refusedStoreId = this.#replica.storeId
      this.#replica.lineage.hold(explainOtherCookie(lock.directory))
    }
    // Changes that were read from disk are not reported.
    this.#replica.actions = []
    if (mustSave) this.#replica.saveSnapshot(this.#context.clock.now())
    void lock.setBusy(false)
    this.#host.measured(this.#writer.updateLimit(), lock.directory)
    // The application has already seen the store empty, so report the loaded values as changes.
    if (isLate && !this.#cookies?.isRefused) this.#replica.table.announce(this.#context.host.name)
    this.#host.opened()
  }

  #createWriter(found: OpenDirectory): DiskWriter {
    const replica = this.#replica
    const report = (cause: unknown): void => {
      const message = `${this.#context.host.name} cannot write to its disk: ${describe(cause)}`
      this.#host.measured(replica.persistence.isWorking ? 0 : DISK_FAULT_QUOTA, writer.directory)
      this.#report(new StoreError('ERR_STORE_DISK', message, { cause }))
    }
    const describe = (cause: unknown): string => `${writer.directory}: ${errorMessage(explainDisabledApi(cause))}`
    const measured = (): void => {
      if (replica.diskRefusal !== undefined) return
      const limit = writer.updateLimit()
      if (limit === 0) return report(noSpaceError(writer.space))
      this.#host.measured(limit, writer.directory)
      this.#report(undefined)
    }

    const writer = new DiskWriter(this.#directories, found, replica, this.#context.clock, {
      saved: (id) => {
        this.#host.saved(id)
        if (this.#reportedCode !== undefined) measured()
      },
      lockLost: () => this.#host.handle(() => replica.lineage.loseCopy()),
      failed: (fault, cause) => {
        this.#siblings.interrupt()
        this.#host.handle((now) => replica.diskFailed(now, fault, describe(cause)))
        report(cause)
      },
      retry: (isFull) => {
        // A copy that saves nothing has no save that would end the fault.
        if (replica.persistence.isStopped) measured()
        else this.#host.handle((now) => (isFull ? replica.saveSnapshot(now) : replica.persistence.resume()))
      },
      measured,
      slow: () => this.#warnSlow(writer.directory),
      lost: (file) => {
        const { logger, name } = this.#context
        const what = `another program has deleted or truncated ${file} in ${writer.directory}`
        const advice = 'Exclude this directory from log cleanup'
        logger.error({ store: name }, `store ${name} must rewrite its files, because ${what}. ${advice}`)
      },
    })
    return writer
  }

  /** A slow disk still counts as a copy. Treating it as failed would add the load of rewriting its files. */
  #warnSlow(directory: string): void {
    const { host, logger, name } = this.#context
    const kind = 'store-disk-slow'
    const subject = `${name} ${host.name}`
    const message = `store ${name} has a slow disk on ${host.name}`
    const reason = `saving to ${directory} takes more than ${SLOW_SECONDS} s, so writes may time out`
    const advice =
      "Check the volume's load and I/O limits, and whether the event loop or the thread pool is overloaded."
    if (!host.conditions.isReported(kind, subject))
      logger.warn({ store: name, directory }, `${message}: ${reason}. ${advice}`)
    host.conditions.report({ kind, subject, message, reason, advice, after: 0 })
  }

  /** Reports a disk error, a change of its cause and the recovery once each, rather than on every retry. */
  #report(error: StoreError | undefined): void {
    const { host, logger, name, observer } = this.#context
    const code = error && String((error.cause as NodeJS.ErrnoException).code)
    if (code === this.#reportedCode) return
    this.#reportedCode = code
    host.conditions.clear('store-disk-slow', `${name} ${host.name}`)
    if (error === undefined) logger.info({ store: name }, `store ${name} can write to its disk again`)
    observer.failed?.(error)
  }
}
