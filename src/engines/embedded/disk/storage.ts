import type { Timer } from '../../../base/clock.ts'
import { errorMessage } from '../../../base/errors.ts'
import { requestCollection } from '../../../base/heap.ts'
import { ConflictWarnings, type DiscardedWrite } from '../../../store/engine/conflict-warnings.ts'
import type { EngineContext } from '../../../store/engine/engine.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import { deadlines, type Obstacle } from '../lifecycle.ts'
import type { Saved } from '../replication/log/actions.ts'
import { DISK_FAULT_QUOTA } from '../replication/log/growth.ts'
import { isImpaired } from '../replication/log/rank.ts'
import { replaySaved } from '../replication/merge/merge-saved.ts'
import { OpenReplica } from '../replication/open/open-replica.ts'
import type { Replica } from '../replication/replica/replica.ts'
import { runUpTo, runWhile, SlicedTask, type Steps } from '../sliced-task.ts'
import { Directories, type OpenDirectory } from './directories.ts'
import type { Save } from './disk.ts'
import { noMeta, readDirectory } from './disk-reader.ts'
import type { Damage } from './disk-repair.ts'
import { isNoSpace, noSpaceError } from './disk-space.ts'
import { DiskWriter, SLOW_SECONDS } from './disk-writer.ts'
import { explainDisabledApi } from './permission-model.ts'
import { SoloWrites } from './solo-writes.ts'

/** How often a store retries a directory that it cannot use yet. */
const OPEN_RETRY_MS = 250
/** Directories up to this size are read before `open` returns. Larger ones are read in the background. */
const MAX_SYNC_LOAD_BYTES = 4 * 1024 * 1024
/** How long to wait after a failed attempt to read the directory again. */
const RELOAD_RETRY_MS = 5000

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
  readonly #directories: Directories
  readonly #host: StorageHost
  #writer: DiskWriter | undefined
  /** The code of the disk error that was last reported. Undefined while the disk works. */
  #reportedCode: string | undefined
  #soloWrites: SoloWrites | undefined
  #timer: Timer | undefined
  /** When the replica started waiting for a directory that is being opened or closed. */
  #waitingSince: number | undefined
  /** When a freed directory was last read. */
  #adoptedAt = Number.NEGATIVE_INFINITY
  /** Reads this process's directory. */
  #loading: SlicedTask<OpenDirectory | string> | undefined
  /** Reads the directories that other processes have freed. */
  #adopting: SlicedTask<Saved | undefined> | undefined
  /** Reads this process's directory again: see `OutdatedTable`. */
  #reloading: SlicedTask<void> | undefined
  #isCloseAnnounced = false
  #hasCollectedTable = false

  constructor(context: EngineContext, path: string, replica: Replica, storageHost: StorageHost) {
    const { host, name: store, options } = context
    const { members, sync } = options
    const { reader } = replica.options
    this.#context = context
    this.#replica = replica
    this.#path = path
    const onDamage = (directory: string, damage: Damage): void => this.#logDamage(directory, damage)
    const onDiscarded = (values: readonly DiscardedWrite[]): void => {
      const warnings = new ConflictWarnings(store, context.logger, context.clock, host.conditions)
      for (const value of values) warnings.add(value)
      warnings.flush()
    }
    this.#directories = new Directories({ path, sync, store, node: host.name, members, reader, onDamage, onDiscarded })
    this.#host = storageHost
  }

  /** Whether a directory is being read in the background. */
  get isLoading(): boolean {
    return (this.#loading ?? this.#adopting ?? this.#reloading) !== undefined
  }

  /**
   * Loads the directory, asynchronously if it is locked or large.
   *
   * @param isLate whether the caller that opened the store has returned, so that an error is reported and retried
   * @throws StoreError `ERR_STORE_LOCKED`, `ERR_STORE_DISK`; a file system error
   */
  open(isLate = false): void {
    this.#attempt(isLate)
  }

  /** Reads the rest of this process's directory now. Returns false if it was not being read. */
  finishLoading(): boolean {
    const task = this.#loading
    task?.finish()
    return task !== undefined
  }

  /**
   * See `DataSources.awaitsDirectories`. A process that was running when this one started may have exited before this
   * one had its data. Its directory is then read into the replica.
   */
  awaitsDirectories(orphanedAt: number | undefined): boolean {
    if (this.#adopting !== undefined || this.#replica.outdated.isReleased) return true
    const { clock, options } = this.#context
    const now = clock.now()
    const state = this.#unreadState()

    if (state === 'free') {
      this.#adoptFreed()
      return true
    }
    if (state === 'changing') {
      this.#waitingSince ??= now
      return now - this.#waitingSince < deadlines(options).busyDirectory
    }
    const isOrphaned = orphanedAt !== undefined && orphanedAt > this.#adoptedAt
    return state === 'used' && isOrphaned && now - orphanedAt < deadlines(options).lostLoaderDirectory
  }

  /** Called when this node starts to lead. */
  warnIfEmpty(): void {
    const { logger, name } = this.#context
    // The only entry is the one that begins this leader's term.
    if (this.#replica.table.lastApplied.sequence > 1) return
    try {
      const paths = this.#directories.unreadPaths.join(', ')
      const why = `another process is using the data in ${paths}, and has not connected to this node`
      if (paths !== '') logger.warn({ store: name }, `store ${name} starts empty, because ${why}`)
    } catch (error) {
      this.#giveUpOnOthers(error)
    }
  }

  /** Tells processes that start from now on to wait for this directory. */
  announceClose(): void {
    if (this.#isCloseAnnounced) return
    this.#isCloseAnnounced = true
    this.#writer?.announceClose()
  }

  /** Called when no undelivered change refers to a released table any longer, so that its memory can be reused. */
  changesDelivered(): void {
    if (this.#soloWrites?.logDiscarded(this.#replica, this.#context)) this.#soloWrites = undefined
    if (this.#hasCollectedTable || !this.#replica.outdated.isReleased) return
    this.#hasCollectedTable = true
    requestCollection()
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
    this.#adopting?.cancel()
    this.#reloading?.cancel()
    this.#loading = undefined

    // Writes that an earlier loader has acknowledged may now exist only in this process.
    const { lastLeader, outdated, peers } = this.#replica
    const { logger, name, options } = this.#context
    const hasHealthyPeer = [...peers.values()].some(({ hasData, rank }) => hasData && !isImpaired(rank))
    const mayBeLastCopy = !options.members && lastLeader !== undefined && !hasHealthyPeer && !outdated.isReleased
    if ((await this.#writer?.close(mayBeLastCopy)) !== false) return
    if (!mayBeLastCopy && !this.#writer?.hasLostFile) return

    const other = lastLeader === undefined ? 'another node' : `another node, such as ${lastLeader},`
    const fate = `They are lost unless ${other} has them in memory or in its directory`
    logger.error({ store: name }, `store ${name} has closed without saving its latest writes to ${this.#path}. ${fate}`)
  }

  #adoptFreed(): void {
    const replica = this.#replica
    const own = { meta: noMeta, state: replica.table.state(), entries: [] }
    // A node that has the data may connect while the directories are being read.
    const isWanted = (): boolean =>
      // Identity: an installed snapshot replaces the object, even if the version is equal.
      replica.role === 'alone' && replica.table.lastApplied === own.state.lastIncluded && !replica.outdated.isReleased

    const finish = (saved: Saved | undefined): void => {
      this.#adopting = undefined
      this.#host.handle((now) => {
        if (isWanted()) this.#adoptedAt = now
        if (saved !== undefined && saved !== own && replica instanceof OpenReplica) replica.adopt(saved, now)
        replica.wakeAfter(0)
      })
    }
    this.#adopting = new SlicedTask(runWhile(this.#directories.readFreed(own), isWanted), finish, (error) => {
      this.#giveUpOnOthers(error)
      finish(undefined)
    })
  }

  #reload(directory: string): void {
    const { clock, logger, name } = this.#context
    const reloaded = (): void => {
      this.#reloading = undefined
      this.#host.handle(() => this.#replica.wakeAfter(0))
    }
    this.#reloading = new SlicedTask(this.#restoreTable(directory), reloaded, (err) => {
      logger.error({ err, store: name }, `store ${name} cannot read ${directory} again: ${errorMessage(err)}`)
      this.#timer = clock.after(RELOAD_RETRY_MS, () => this.#reload(directory))
    })
  }

  *#restoreTable(directory: string): Steps<void> {
    const { reader } = this.#replica.options
    const { saved } = yield* readDirectory(directory, { reader, isLogCommitted: true })
    if (saved === undefined) throw new Error('it is empty')
    this.#replica.outdated.restore(replaySaved(saved, reader), this.#context.host.name)
  }

  #unreadState(): Directories['unread'] {
    try {
      return this.#directories.unread
    } catch (error) {
      this.#giveUpOnOthers(error)
      return undefined
    }
  }

  /** Another process's directory must not keep this store from starting. */
  #giveUpOnOthers(err: unknown): void {
    const { logger, name } = this.#context
    logger.error({ err, store: name }, `store ${name} cannot read another process's directory: ${errorMessage(err)}`)
    this.#directories.forgetUnread()
  }

  #attempt(isRetry: boolean): void {
    const steps = this.#directories.open()
    let finished: { readonly result: OpenDirectory | string } | undefined
    try {
      finished = runUpTo(steps, MAX_SYNC_LOAD_BYTES)
    } catch (error) {
      if (isRetry) return this.#attemptFailed(error)
      // Other errors, such as EACCES, point to the configuration and keep their codes.
      const { code } = error as NodeJS.ErrnoException
      throw isNoSpace(error) || code === 'EIO' || code === 'EROFS' ? this.#openError(error) : explainDisabledApi(error)
    }
    if (finished !== undefined) return this.#attempted(finished.result, isRetry)

    this.#host.pending(`it is still loading ${this.#path}`, 'loading')
    const finish = (found: OpenDirectory | string): void => this.#attempted(found, true)
    this.#loading = new SlicedTask(steps, finish, (error) => this.#attemptFailed(error))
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
  #attempted(found: OpenDirectory | string, isLate: boolean, obstacle: Obstacle = 'lock'): void {
    this.#loading = undefined
    if (typeof found !== 'string') return this.#load(found, isLate)
    this.#host.pending(found, obstacle)
    this.#timer = this.#context.clock.after(OPEN_RETRY_MS, () => this.#attempt(true))
  }

  #logDamage(directory: string, { message, isDataLoss, ...details }: Damage): void {
    const { host, logger, name, options } = this.#context
    const data = { store: name, directory, ...details }
    if (!isDataLoss) return logger.info(data, `store ${name}: ${message}`)

    const outlook =
      options.members === undefined
        ? 'The dropped writes are lost unless another process has them'
        : 'This member does not vote until it has caught up'
    logger.error(data, `store ${name}: ${message}. ${outlook}`)
    host.conditions.report({
      kind: 'discarded-writes',
      subject: `${name} ${host.name}`,
      message: `store ${name} found damaged or missing files on ${host.name}`,
      reason: message,
      advice: 'Check the disk. If no other node has the dropped writes, restore a backup.',
    })
  }

  #load(found: OpenDirectory, isLate: boolean): void {
    const { lock, mustSave, saved } = found
    this.#writer = this.#createWriter(found)
    if (saved !== undefined) this.#replica.restore(saved)
    if (this.#context.options.members !== undefined) this.#soloWrites = new SoloWrites(this.#replica)
    // Changes that were read from disk are not reported.
    this.#replica.actions = []
    // A member's table is part of its vote, and must stay available.
    if (this.#replica instanceof OpenReplica) this.#replica.outdated.reload = () => this.#reload(lock.directory)
    if (mustSave) this.#replica.saveSnapshot(this.#context.clock.now())
    void lock.setBusy(false)
    this.#host.measured(this.#writer.updateLimit(), lock.directory)
    // The application has already seen the store empty, so report the loaded values as changes.
    if (isLate) this.#replica.table.announce(this.#context.host.name)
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
      if (!replica.persistence.isWorking) return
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
      failed: (fault, cause) => {
        this.#host.handle((now) => replica.diskFailed(now, fault, describe(cause)))
        report(cause)
      },
      retry: (isFull) => this.#host.handle((now) => (isFull ? replica.saveSnapshot(now) : replica.saveBacklog())),
      measured,
      slow: () => this.#warnSlow(writer.directory),
      lost: (file) => {
        const { logger, name } = this.#context
        const what = `another program has deleted or truncated ${file} in ${writer.directory}`
        logger.error(
          { store: name },
          `store ${name} must rewrite its files, because ${what}. Exclude this directory from log cleanup`,
        )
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
