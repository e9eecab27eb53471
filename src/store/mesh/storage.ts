import type { Clock, Timer } from '../../base/clock.ts'
import { messageOf } from '../../base/errors.ts'
import { type WaitOptions, withTimeout } from '../../base/wait.ts'
import type { EngineContext } from '../engine.ts'
import { noTerm } from '../replication/log.ts'
import { copyState } from '../replication/merge-saved.ts'
import { OpenReplica } from '../replication/open-replica.ts'
import type { Replica } from '../replication/replica.ts'
import { StoreError } from '../store-error.ts'
import type { ValueReader } from '../stored-entry.ts'
import { Directories, type OpenDirectory } from './directories.ts'
import type { Save } from './disk.ts'
import { DiskWriter } from './disk-writer.ts'

/** Milliseconds until a store that waits for its directory looks at it again. */
const OPEN_AGAIN = 250
/** How long to wait for the directory of a lost loader. The lock of a process in another container expires in 10 s. */
const LOST_LOADER_TIMEOUT_MS = 12_000
/** How long to wait for a process that is opening or closing its directory. */
const BUSY_DIRECTORY_TIMEOUT_MS = 30_000

/** What this node has of a store on disk. It waits for its directory, reads it into the replica, and writes to it. */
export class Storage {
  /** This node does not take part in the store yet, because it waits for its directory. */
  opening: Opening | undefined
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #directories: Directories
  readonly #handle: (event: (now: number) => void) => void
  #writer: DiskWriter | undefined
  /** Why nothing can be written. */
  #error: StoreError | undefined
  #timer: Timer | undefined
  /** Since when the replica has been waiting for a directory that is being opened or closed. */
  #waitingSince: number | undefined
  /** When a freed directory was last read. */
  #adoptedAt = Number.NEGATIVE_INFINITY
  #isAdopting = false
  #isCloseAnnounced = false

  /** @param handle runs a function that changes the replica */
  constructor(
    context: EngineContext,
    path: string,
    reader: ValueReader,
    replica: Replica,
    handle: (event: (now: number) => void) => void,
  ) {
    const { host, name: store, options } = context
    const { members, sync } = options
    this.#context = context
    this.#replica = replica
    this.#directories = new Directories({ path, sync, store, node: host.name, members, reader })
    this.#handle = handle
  }

  /**
   * Reads what is on disk, and then calls `opened`. That is later if this node has to wait for its directory.
   *
   * @throws StoreError `ERR_STORE_LOCKED`; an error of the file system
   */
  open(opened: () => void): void {
    const found = this.#directories.open()
    if (typeof found === 'string') return this.#openLater(found, opened)
    this.#load(found)
    opened()
  }

  /**
   * See `DataSources.awaitsDirectories`. A process that was running when this one started may have exited before this
   * one had its data. Its directory is then read into the replica.
   */
  awaitsDirectories(orphanedAt: number | undefined): boolean {
    if (this.#isAdopting) return true
    const { clock } = this.#context
    const now = clock.now()
    const state = this.#unlessUnreadable(() => this.#directories.unread)

    if (state === 'free') {
      this.#isAdopting = true
      this.#timer = clock.after(0, () => this.#handle((at) => this.#adoptFreed(at)))
      return true
    }
    if (state === 'changing') {
      this.#waitingSince ??= now
      return now - this.#waitingSince < BUSY_DIRECTORY_TIMEOUT_MS
    }
    const isOrphaned = orphanedAt !== undefined && orphanedAt > this.#adoptedAt
    return state === 'used' && isOrphaned && now - orphanedAt < LOST_LOADER_TIMEOUT_MS
  }

  /** Tells processes that start from now on to wait for this directory. */
  announceClose(): void {
    if (this.#isCloseAnnounced) return
    this.#isCloseAnnounced = true
    this.#writer?.announceClose()
  }

  add(save: Save & { readonly id: number }): void {
    this.#writer?.add(save)
  }

  /** Starts to write the added saves. */
  start(): void {
    this.#writer?.start()
  }

  async close(): Promise<void> {
    this.#timer?.cancel()
    this.opening?.end()
    this.opening = undefined
    await this.#writer?.close()
  }

  #adoptFreed(now: number): void {
    this.#isAdopting = false
    const replica = this.#replica
    // A node with the data may have connected in the meantime.
    if (!(replica instanceof OpenReplica) || replica.role !== 'alone') return

    const meta = { currentTerm: noTerm, incarnation: 0, incarnations: [], recovered: true }
    const own = { meta, state: copyState(replica.table), entries: [] }
    const saved = this.#unlessUnreadable(() => this.#directories.readFreed(own))
    this.#adoptedAt = now
    if (saved !== undefined && saved !== own) replica.adopt(saved, now)
    replica.wakeAfter(0)
  }

  /** Another process's directory must not keep this store from starting. */
  #unlessUnreadable<T>(read: () => T): T | undefined {
    try {
      return read()
    } catch (err) {
      const { logger, name } = this.#context
      logger.error({ err, store: name }, `store ${name} cannot read another process's directory: ${messageOf(err)}`)
      this.#directories.forgetUnread()
      return undefined
    }
  }

  #openLater(reason: string, opened: () => void): void {
    const { clock, host, logger, name } = this.#context
    this.opening ??= new Opening(clock, (why) => logger.warn({ store: name }, `store ${name} is not ready: ${why}`))
    this.opening.setReason(reason)
    this.#timer = clock.after(OPEN_AGAIN, () => {
      let found: OpenDirectory | string
      try {
        found = this.#directories.open()
      } catch (error) {
        found = messageOf(error)
      }
      if (typeof found === 'string') return this.#openLater(found, opened)
      const { opening } = this
      this.opening = undefined
      this.#load(found)
      // The program has seen the store without its values.
      this.#replica.table.announce(host.name)
      opened()
      opening?.end()
    })
  }

  #load(found: OpenDirectory): void {
    const { logger, name } = this.#context
    const { damage, lock, mustSave, saved } = found
    this.#writer = this.#createWriter(found)
    if (damage !== undefined) {
      const lost = saved === undefined ? 'the store starts without data' : 'the data is that of another process'
      const what = `the files in ${lock.directory} are damaged. They were renamed to *.damaged, and ${lost}`
      logger.error({ err: damage, directory: lock.directory }, `store ${name}: ${what}`)
    }
    if (saved !== undefined) this.#replica.restore(saved)
    // Changes that were read from disk are not reported.
    this.#replica.actions = []
    if (mustSave) this.#handle((now) => this.#replica.saveAnew(now))
    lock.setBusy(false)
  }

  #createWriter(found: OpenDirectory): DiskWriter {
    const writer = new DiskWriter(this.#directories, found, this.#context.clock, {
      checkpoint: () => this.#replica.checkpoint(),
      saved: (id) => {
        this.#handle((now) => this.#replica.saved(id, now))
        this.#report(undefined)
      },
      failed: (cause) => {
        const reason = `${writer.directory}: ${messageOf(cause)}`
        this.#handle((now) => this.#replica.diskFailed(now, reason))
        this.#report(new StoreError('ERR_STORE_DISK', this.#replica.diskRefusal?.message ?? reason, { cause }))
      },
      retry: () => this.#handle((now) => this.#replica.saveAnew(now)),
    })
    return writer
  }

  /** Reports a failure when it begins and ends, but not again for each attempt to write. */
  #report(error: StoreError | undefined): void {
    const isNew = (error === undefined) !== (this.#error === undefined)
    this.#error = error
    if (isNew) this.#context.observer.failed?.(error)
  }
}

/** Milliseconds that a call without a `timeout` waits for the directory. After that, its usual time begins. */
const PATIENCE = 15_000
/** Milliseconds until the wait is reported. Until then, another process that runs has sent a heartbeat. */
const REPORT_AFTER = 3000

/** A node waits for its directory, and the calls that are made meanwhile wait with it. */
export class Opening {
  #reason = ''
  #isReported = false
  /** Ends the wait. */
  end = (): void => {}
  readonly #clock: Clock
  readonly #report: (reason: string) => void
  readonly #since: number
  readonly #ended = new Promise<void>((resolve) => {
    this.end = resolve
  })

  /** @param report called once, if the wait is long */
  constructor(clock: Clock, report: (reason: string) => void) {
    this.#clock = clock
    this.#report = report
    this.#since = clock.now()
  }

  /** Why it takes so long, for people. */
  get reason(): string {
    return this.#reason
  }

  setReason(reason: string): void {
    this.#reason = reason
    if (this.#isReported || this.#clock.now() - this.#since < REPORT_AFTER) return
    this.#isReported = true
    this.#report(reason)
  }

  /** Resolves when the wait is over, with the options of the call and what is left of its timeout. */
  readonly wait = async <T extends WaitOptions>(options: T): Promise<T> => {
    const { timeout = PATIENCE, signal } = options
    const since = this.#clock.now()
    const late = (): Error => new StoreError('ERR_STORE_LOCKED', this.#reason)
    await withTimeout({ clock: this.#clock, timeout, signal }, late, this.#ended)
    if (options.timeout === undefined) return options
    return { ...options, timeout: Math.max(0, timeout - (this.#clock.now() - since)) }
  }
}
