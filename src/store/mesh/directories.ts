import { randomUUID } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Saved } from '../replication/actions.ts'
import { mergeSaved, vectorOf } from '../replication/merge-saved.ts'
import { runToEnd, type Steps } from '../sliced-task.ts'
import { StoreError } from '../store-error.ts'
import type { ValueReader } from '../stored-entry.ts'
import type { Version } from '../version.ts'
import { DirectoryLock, Heartbeats, type Holder } from './directory-lock.ts'
import { Disk } from './disk.ts'
import { readLastVersion } from './disk-reader.ts'
import type { Damage } from './disk-repair.ts'

/** A directory that this process has locked and read. */
export interface OpenDirectory {
  readonly lock: DirectoryLock
  readonly disk: Disk
  readonly saved: Saved | undefined
  /**
   * The files do not have all of `saved`, or another process may still write to them: everything must be saved anew.
   */
  readonly mustSave: boolean
}

export interface DirectoryOptions {
  /** The option `directory`. */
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
}

/** The file with the name of the member whose vote a directory has. */
const MEMBER = 'member'

/**
 * Finds the directory of this process. Several processes can have the same option `directory`, as the workers of
 * `node:cluster` do.
 *
 * **Without members**, the first process uses the directory itself, and each other one `process-2`, `process-3` and so
 * on in it. After a restart, a process takes the free one with the latest entry. If other free ones have writes that
 * this one lacks, it merges them, as if their processes had met. So it does not matter which process takes which
 * directory, nor how many there are. Before a process takes one, it must know of each whether it is in use, because
 * that can be the one with the latest writes.
 *
 * **With members**, a directory has the vote of one member, and no other member may take it.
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
   * Locks and reads the directory of this process. If it has to wait for another process, it returns the reason: call
   * it again a little later.
   *
   * @throws StoreError `ERR_STORE_LOCKED` if another store uses the directory; an error of the file system
   */
  *open(): Steps<OpenDirectory | string> {
    const { members, path } = this.#options
    const isVote = members !== undefined && existsSync(join(path, MEMBER))
    const lock = members === undefined ? yield* this.#lockLatest() : this.#lockOwn()
    if (!(lock instanceof DirectoryLock)) return reasonToWait(lock)

    let opened: OpenDirectory | undefined
    try {
      const { disk, saved: found } = yield* this.#read(lock.directory)
      if (lock.isContested) disk.skipNumber()

      // A new member starts with what a store without members has left.
      const others = isVote ? [] : this.#paths.filter((path) => path !== lock.directory)
      const saved = yield* this.#mergeFree(found, others)
      opened = { lock, disk, saved, mustSave: saved !== undefined && (lock.isContested || saved !== found) }
      return opened
    } finally {
      if (opened === undefined) lock.release()
    }
  }

  /**
   * The state of the unread directories that have data. `free`: one can be read now. `changing`: the process of one is
   * opening or closing it, or may have died. `used`: all are in normal use. Undefined if there is none.
   *
   * @throws an error of the file system
   */
  get unread(): 'free' | 'changing' | 'used' | undefined {
    let state: 'changing' | 'used' | undefined
    for (const path of this.#unread) {
      if (!Disk.hasData(path)) continue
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

  forgetUnread(): void {
    this.#unread.clear()
  }

  /** Locks a directory without data. @throws an error of the file system */
  openEmpty(): OpenDirectory {
    for (let number = 2; ; number++) {
      const path = this.#path(number)
      if (Disk.hasData(path)) continue
      const lock = this.#take(path)
      if (lock instanceof DirectoryLock) return { lock, ...runToEnd(this.#read(path)), mustSave: true }
    }
  }

  /** @param known data that is already in memory, and that the directory probably has in part */
  *#read(directory: string, known?: Saved): Steps<Pick<OpenDirectory, 'disk' | 'saved'>> {
    const { members, onDamage, reader, sync } = this.#options
    const options = { reader, isLogCommitted: members === undefined, shareWith: known?.state?.entries }
    const { disk, saved, damage } = yield* Disk.open(directory, sync, options)
    if (damage !== undefined) onDamage(directory, damage)
    return { disk, saved }
  }

  #take(directory: string): DirectoryLock | Holder {
    return DirectoryLock.take(directory, this.#options.store, this.#heartbeats)
  }

  // With members

  #lockOwn(): DirectoryLock | Holder {
    const { members = [], node, path } = this.#options
    const taken = this.#take(path)
    if (!(taken instanceof DirectoryLock)) {
      if (taken.isRunning) throw lockedError(taken, EACH_MEMBER)
      return taken
    }
    const file = join(path, MEMBER)
    const owner = existsSync(file) ? readFileSync(file, 'utf8') : node
    if (owner === node || !members.includes(owner)) {
      writeFileSync(file, node)
      return taken
    }
    taken.release()
    throw new StoreError('ERR_STORE_LOCKED', `${path} has the vote of ${owner}: ${EACH_MEMBER}`)
  }

  // Without members

  #path(number: number): string {
    const { path } = this.#options
    return number === 1 ? path : join(path, `process-${number}`)
  }

  /** The directories that processes have used so far. */
  get #paths(): string[] {
    const { path } = this.#options
    const names = existsSync(path) ? readdirSync(path) : []
    const numbers = names.flatMap((name) => /^process-(\d+)$/.exec(name)?.[1] ?? []).map(Number)
    return [1, ...numbers.sort((a, b) => a - b)].map((number) => this.#path(number))
  }

  /** Locks the free directory with the latest entry. */
  *#lockLatest(): Steps<DirectoryLock | Holder> {
    const { reader, store } = this.#options
    const used: Holder[] = []
    const free: DirectoryLock[] = []
    let unchecked: Holder | undefined
    let chosen: DirectoryLock | undefined
    try {
      for (const path of this.#paths) {
        const taken = this.#take(path)
        if (taken instanceof DirectoryLock) free.push(taken)
        else if (!taken.isRunning) unchecked ??= taken
        else if (taken.store !== undefined && taken.store !== store) throw lockedError(taken, EACH_STORE)
        else used.push(taken)
      }
      if (unchecked !== undefined) return unchecked
      const latest = free.length > 1 ? yield* latestOf(free, reader) : free[0]
      // Without data, this process would start empty, because the other one cannot answer yet, or does not any more.
      const busy = used.find(({ directory, busy }) => busy && Disk.hasData(directory))
      if (busy !== undefined && (latest === undefined || !Disk.hasData(latest.directory))) return busy
      chosen = latest ?? this.openEmpty().lock
      for (const { directory } of used) this.#unread.add(directory)
      return chosen
    } finally {
      for (const lock of free) if (lock !== chosen) lock.release()
    }
  }

  /** Merges what other free directories have, and this one has not. */
  *#mergeFree(found: Saved | undefined, paths: readonly string[]): Steps<Saved | undefined> {
    const { node, reader } = this.#options
    const read: string[] = []
    let saved = found
    for (const path of paths) {
      if (!Disk.hasData(path)) continue
      const lock = this.#take(path)
      if (!(lock instanceof DirectoryLock)) continue
      read.push(path)
      try {
        const last = yield* readLastVersion(path, reader)
        if (last === undefined || (saved !== undefined && vectorOf(saved).covers(last))) continue
        const { saved: other } = yield* this.#read(path, saved)
        if (other === undefined) continue
        if (saved === undefined || vectorOf(other).coversAll(vectorOf(saved).copy())) saved = other
        else saved = yield* mergeSaved(saved, other, `${node}#${randomUUID()}`, reader)
      } finally {
        lock.release()
      }
    }

    // Not earlier, because the caller may abandon these steps.
    for (const path of read) this.#unread.delete(path)
    return saved
  }
}

const EACH_STORE = 'each store needs a directory of its own'
const EACH_MEMBER = 'with `members`, each node needs a directory of its own'

/** The directory with the latest entry. */
function* latestOf(locks: readonly DirectoryLock[], reader: ValueReader): Steps<DirectoryLock | undefined> {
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

function lockedError({ directory, process, store }: Holder, why: string): StoreError {
  const user = store === undefined ? process : `the store ${store} of ${process}`
  return new StoreError('ERR_STORE_LOCKED', `${directory} is in use by ${user}: ${why}`)
}

function reasonToWait({ directory, isRunning, process }: Holder): string {
  if (isRunning) return `${process} is still opening or closing ${directory}`
  return `${process} may still use ${directory}, which shows within 10 s`
}
