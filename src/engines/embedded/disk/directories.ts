import { randomUUID } from 'node:crypto'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { StoreError } from '../../../store/engine/store-error.ts'
import type { ValueReader } from '../../../store/engine/stored-entry.ts'
import type { Version } from '../../../store/engine/version.ts'
import type { Saved } from '../replication/log/actions.ts'
import type { Discarded } from '../replication/log/log.ts'
import { mergeSaved, savedVector } from '../replication/merge/merge-saved.ts'
import { runToEnd, type Steps, withRoots } from '../sliced-task.ts'
import { type DirectoryHolder, DirectoryLock, Heartbeats } from './directory-lock.ts'
import { Disk } from './disk.ts'
import { exists, readLastVersion } from './disk-reader.ts'
import type { Damage } from './disk-repair.ts'

/** A directory that this process has locked and read. */
export interface OpenDirectory {
  readonly lock: DirectoryLock
  readonly disk: Disk
  readonly saved: Saved | undefined
  /**
   * The full state must be rewritten, because the files lack part of `saved` or another process may still write to
   * them.
   */
  readonly mustSave: boolean
}

export interface DirectoryOptions {
  /** The `directory` option. */
  readonly path: string
  readonly sync: boolean
  /** The name of the store. */
  readonly store: string
  /** The name of the node. */
  readonly node: string
  readonly members: readonly string[] | undefined
  readonly reader: ValueReader
  /** Called when damaged files have been repaired, in this process's directory or in a free one. */
  readonly onDamage: (directory: string, damage: Damage) => void
  /** Called after a free directory has been merged in, with the values that lost a conflict. */
  readonly onDiscarded: (values: readonly Discarded[]) => void
}

/** The file that names the member whose voting state is in this directory. */
export const MEMBER_FILE = 'member'

/**
 * Selects this process's data directory. Several processes can share one `directory` option, as `node:cluster` workers
 * do.
 *
 * **Without members**, the first process uses the directory itself, and the rest use the subdirectories `process-2`,
 * `process-3` and so on. After a restart, a process takes the free directory with the latest entry, and merges in any
 * writes that only other free directories have. It therefore does not matter which process takes which directory, or
 * how many processes there are. Before choosing, a process must know whether each directory is in use, because any of
 * them could hold the latest writes.
 *
 * **With members**, a directory holds one member's voting state, and no other member may use it.
 */
export class Directories {
  readonly #options: DirectoryOptions
  readonly #heartbeats = new Heartbeats()
  /** The directories that other processes were using when this one opened its own, and that it has not read since. */
  readonly #unread = new Set<string>()

  constructor(options: DirectoryOptions) {
    this.#options = options
  }

  /** Whether this process can continue in another directory. */
  get canChange(): boolean {
    return this.#options.members === undefined
  }

  /**
   * Locks and reads this process's directory. If another process is in the way, returns the reason, and the caller
   * should retry shortly.
   *
   * @throws StoreError `ERR_STORE_LOCKED` if another store uses the directory; a file system error
   */
  *open(): Steps<OpenDirectory | string> {
    const { members, path } = this.#options
    const isMemberDirectory = members !== undefined && exists(join(path, MEMBER_FILE))
    const lock = members === undefined ? yield* this.#lockLatest() : this.#lockOwn()
    if (!(lock instanceof DirectoryLock)) return reasonToWait(lock)

    let opened: OpenDirectory | undefined
    try {
      const { disk, saved: found } = yield* this.#read(lock.directory)
      if (lock.isContested) disk.skipNumber()

      // A new member inherits the data left by a store without members.
      const others = isMemberDirectory ? [] : this.#paths.filter((path) => path !== lock.directory)
      const saved = yield* this.#mergeFree(found, others)
      opened = { lock, disk, saved, mustSave: saved !== undefined && (lock.isContested || saved !== found) }
      return opened
    } finally {
      if (opened === undefined) lock.release()
    }
  }

  /**
   * The state of the unread directories that have data, or undefined if there are none:
   *
   * - `free`: at least one can be read now.
   * - `changing`: a process is opening or closing one, or may have died.
   * - `used`: all are in normal use.
   *
   * @throws a file system error
   */
  get unread(): 'free' | 'changing' | 'used' | undefined {
    let state: 'changing' | 'used' | undefined
    for (const path of this.unreadPaths) {
      const taken = this.#take(path)
      if (taken instanceof DirectoryLock) {
        taken.release()
        return 'free'
      }
      state = taken.busy || !taken.isRunning ? 'changing' : (state ?? 'used')
    }

    return state
  }

  /** Merges the unread directories that have become free. Returns `own` if they add nothing. */
  readFreed(own: Saved | undefined): Steps<Saved | undefined> {
    return this.#mergeFree(own, [...this.#unread])
  }

  /** The directories that have data which this process has not read. @throws a file system error */
  get unreadPaths(): string[] {
    return [...this.#unread].filter((path) => Disk.hasData(path))
  }

  forgetUnread(): void {
    this.#unread.clear()
  }

  /** Locks an empty directory. @throws a file system error */
  openEmpty(): OpenDirectory {
    for (let number = 2; ; number++) {
      const path = this.#path(number)
      if (Disk.hasData(path)) continue
      const lock = this.#take(path)
      if (!(lock instanceof DirectoryLock)) continue
      try {
        return { lock, ...runToEnd(this.#read(path)), mustSave: true }
      } catch (error) {
        lock.release()
        throw error
      }
    }
  }

  /** @param known data already in memory, which probably overlaps with the directory's contents */
  *#read(directory: string, known?: Saved): Steps<Pick<OpenDirectory, 'disk' | 'saved'>> {
    const { members, onDamage, reader, sync } = this.#options
    const options = { reader, isLogCommitted: members === undefined, shareWith: known?.state?.entries }
    const { disk, saved, damage } = yield* Disk.open(directory, sync, options)
    if (damage !== undefined) onDamage(directory, damage)
    return { disk, saved }
  }

  #take(directory: string): DirectoryLock | DirectoryHolder {
    return DirectoryLock.take(directory, this.#options.store, this.#heartbeats)
  }

  // With members

  #lockOwn(): DirectoryLock | DirectoryHolder {
    const { members = [], node, path } = this.#options
    const taken = this.#take(path)
    if (!(taken instanceof DirectoryLock)) {
      if (taken.isRunning) throw lockedError(taken, MEMBER_DIRECTORY_HINT)
      return taken
    }

    try {
      const file = join(path, MEMBER_FILE)
      const owner = exists(file) ? readFileSync(file, 'utf8') : ''
      if (owner === node) return taken
      if (members.includes(owner)) {
        throw new StoreError('ERR_STORE_LOCKED', `${path} belongs to member ${owner}: ${MEMBER_DIRECTORY_HINT}`)
      }
      writeFileSync(file, node)
      return taken
    } catch (error) {
      taken.release()
      throw error
    }
  }

  // Without members

  #path(number: number): string {
    const { path } = this.#options
    return number === 1 ? path : join(path, `process-${number}`)
  }

  /** The directories that processes have used so far. */
  get #paths(): string[] {
    const { path } = this.#options
    const names = exists(path) ? readdirSync(path) : []
    const numbers = names.flatMap((name) => /^process-(\d+)$/.exec(name)?.[1] ?? []).map(Number)
    return [1, ...numbers.sort((a, b) => a - b)].map((number) => this.#path(number))
  }

  /** Locks the free directory with the latest entry. */
  *#lockLatest(): Steps<DirectoryLock | DirectoryHolder> {
    const { reader, store } = this.#options
    const used: DirectoryHolder[] = []
    const free: DirectoryLock[] = []
    let unchecked: DirectoryHolder | undefined
    let chosen: DirectoryLock | undefined

    try {
      for (const path of this.#paths) {
        const taken = this.#take(path)
        if (taken instanceof DirectoryLock) free.push(taken)
        else if (!taken.isRunning) unchecked ??= taken
        else if (taken.store !== undefined && taken.store !== store) throw lockedError(taken, STORE_DIRECTORY_HINT)
        else used.push(taken)
      }

      if (unchecked !== undefined) return unchecked
      const latest = free.length > 1 ? yield* findLatest(free, reader) : free[0]
      // Wait rather than start empty: a process that is opening or closing cannot serve its data.
      const busy = used.find(({ directory, busy }) => busy && Disk.hasData(directory))
      if (busy !== undefined && (latest === undefined || !Disk.hasData(latest.directory))) return busy

      chosen = latest ?? this.openEmpty().lock
      for (const { directory } of used) this.#unread.add(directory)
      return chosen
    } finally {
      for (const lock of free) if (lock !== chosen) lock.release()
    }
  }

  /** Merges in the writes that only other free directories have. */
  *#mergeFree(found: Saved | undefined, paths: readonly string[]): Steps<Saved | undefined> {
    const { node, reader, onDiscarded } = this.#options
    const read: string[] = []
    let saved = found
    for (const path of paths) {
      if (!Disk.hasData(path)) continue
      const lock = this.#take(path)
      if (!(lock instanceof DirectoryLock)) continue

      read.push(path)
      try {
        const last = yield* readLastVersion(path, reader)
        if (last === undefined || (saved !== undefined && savedVector(saved).covers(last))) continue
        const { saved: other } = yield* withRoots([saved], this.#read(path, saved))
        if (other === undefined) continue
        if (saved === undefined || savedVector(other).coversAll(savedVector(saved).copy())) saved = other
        else {
          const merge = mergeSaved(saved, other, `${node}#${randomUUID()}`, reader, onDiscarded)
          saved = yield* withRoots([saved, other], merge)
        }
      } finally {
        lock.release()
      }
    }

    // Do this last, because the caller may abandon the generator.
    for (const path of read) this.#unread.delete(path)
    return saved
  }
}

const STORE_DIRECTORY_HINT = 'each store needs its own directory'
const MEMBER_DIRECTORY_HINT = 'with `members`, each node needs its own directory'

/** The directory with the latest entry. */
function* findLatest(locks: readonly DirectoryLock[], reader: ValueReader): Steps<DirectoryLock | undefined> {
  let latest = locks[0]
  let last: Version | undefined
  for (const lock of locks) {
    const version = yield* readLastVersion(lock.directory, reader)
    if (version === undefined || (last !== undefined && version.compare(last) <= 0)) continue
    latest = lock
    last = version
  }
  return latest
}

function lockedError({ directory, process, store }: DirectoryHolder, why: string): StoreError {
  const user = store === undefined ? process : `the store ${store} of ${process}`
  return new StoreError('ERR_STORE_LOCKED', `${directory} is in use by ${user}: ${why}`)
}

function reasonToWait({ directory, isRunning, process }: DirectoryHolder): string {
  if (isRunning) return `${process} is still opening or closing ${directory}`
  return `${process} may still be using ${directory}; if it has exited, its lock expires within 10 s`
}
