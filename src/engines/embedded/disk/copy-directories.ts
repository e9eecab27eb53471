import { join } from 'node:path'
import { StoreError } from '../../../store/engine/store-error.ts'
import type { ValueReader } from '../../../store/engine/stored-entry.ts'
import type { Saved } from '../replication/log/actions.ts'
import { runToEnd, type Steps } from '../sliced-task.ts'
import type { CookieGuard } from './cookie-guard.ts'
import { MEMBER_FILE } from './copy-file.ts'
import { findCoveringCopy, hasUnfinishedMerge, sortByLastEntry } from './covering-copy.ts'
import { type DirectoryHolder, DirectoryLock, Heartbeats } from './directory-lock.ts'
import { Disk } from './disk.ts'
import { type DirectoryContents, exists } from './disk-reader.ts'
import type { Damage } from './disk-repair.ts'
import { type Folder, folderPath, folderPaths, inspectFolder } from './folders.ts'

/** A folder that this process has locked and read. */
export interface OpenDirectory {
  readonly lock: DirectoryLock
  readonly disk: Disk
  readonly saved: Saved | undefined
  /** The full state must be rewritten, because another process may still write to the files. */
  readonly mustSave: boolean
}

/** Folders of 1.x that only the operator can choose from. None of them is locked. */
export interface SplitDirectory {
  readonly split: readonly string[]
  /** The latest of them, which keeps other nodes from founding the store without these writes. */
  readonly saved: Saved
}

export interface CopyDirectoryOptions {
  /** The `directory` option. */
  readonly path: string
  readonly sync: boolean
  /** The name of the store. */
  readonly store: string
  /** See `ReplicaOptions.client`. */
  readonly client: string
  readonly hasMembers: boolean
  readonly reader: ValueReader
  /** Defined for a default directory. */
  readonly cookies: CookieGuard | undefined
  /** Called when damaged files have been repaired, in this process's folder or in a free one. */
  readonly onDamage: (directory: string, damage: Damage) => void
}

/**
 * Selects this process's folder: the free one with the latest entry, or else an empty one. Votes belong to copies rather
 * than to node names, so it does not matter which process takes which folder. If fewer processes start than there are
 * folders, they get the remaining votes from `Siblings`.
 *
 * Before choosing, a process must know whether each folder is in use, because any of them could hold the latest writes.
 */
export class CopyDirectories {
  readonly options: CopyDirectoryOptions
  readonly #heartbeats = new Heartbeats()

  constructor(options: CopyDirectoryOptions) {
    this.options = options
  }

  /**
   * Locks and reads this process's folder. If another process is in the way, returns the reason, and the caller should
   * retry shortly.
   *
   * @throws StoreError `ERR_STORE_LOCKED` if another store uses the directory; a file system error
   */
  *open(): Steps<OpenDirectory | SplitDirectory | string> {
    const { path, store } = this.options
    const locks = new Map<string, DirectoryLock>()
    const holders: DirectoryHolder[] = []
    try {
      for (const folder of folderPaths(path)) {
        const taken = this.take(folder)
        if (taken instanceof DirectoryLock) locks.set(folder, taken)
        else if (taken.isRunning && taken.store !== undefined && taken.store !== store) throw otherStoreError(taken)
        else holders.push(taken)
      }

      const free = [...locks.keys()].map(inspectFolder).filter(isUsable)
      const used = holders.filter(({ directory }) => Disk.hasData(directory))
      // Wait rather than start empty: a process that is opening or closing cannot serve its data.
      const busy = free.some(({ hasData }) => hasData) ? undefined : used.find(({ busy }) => busy)
      const obstacle = holders.find(({ isRunning }) => !isRunning) ?? busy
      if (obstacle !== undefined) return reasonToWait(obstacle)

      const chosen = yield* this.#choose(free, used.length === 0)
      if (chosen === undefined) return { ...this.openEmpty(), mustSave: false }
      if ('split' in chosen) return chosen

      // Other workers need the remaining folders, and a large one takes a while to load.
      const lock = locks.get(chosen.path) as DirectoryLock
      for (const other of locks.values()) if (other !== lock) other.release()
      const opened = yield* this.#openOwn(lock, chosen.contents)
      locks.delete(chosen.path)
      return opened
    } finally {
      for (const lock of locks.values()) lock.release()
    }
  }

  /** Locks a folder without data. @throws a file system error */
  openEmpty(): OpenDirectory {
    for (let number = 2; ; number++) {
      const lock = this.take(folderPath(this.options.path, number))
      if (!(lock instanceof DirectoryLock)) continue
      let opened: OpenDirectory | undefined
      try {
        const folder = inspectFolder(lock.directory)
        if (!folder.hasData && isUsable(folder)) opened = runToEnd(this.#openOwn(lock))
      } finally {
        if (opened === undefined) lock.release()
      }
      if (opened !== undefined) return opened
    }
  }

  /** See {@link DirectoryLock.take}. */
  take(path: string): DirectoryLock | DirectoryHolder {
    return DirectoryLock.take(path, this.options.store, this.#heartbeats, this.options.client)
  }

  /** Reads a locked folder, and repairs it. @param known data in memory, which probably overlaps with the folder's */
  *read(
    path: string,
    known?: Saved['state'],
    contents?: DirectoryContents,
  ): Steps<Pick<OpenDirectory, 'disk' | 'saved'>> {
    const { onDamage, reader, sync } = this.options
    const isLogCommitted = !this.#keepsMemberLog(path) && inspectFolder(path).storeId === undefined
    const options = { reader, isLogCommitted, shareWith: known?.entries }
    const { disk, saved, damage } = yield* Disk.open(path, sync, options, contents)
    if (damage !== undefined) onDamage(path, damage)
    return { disk, saved: disk.copy.verify(saved) }
  }

  *#openOwn(lock: DirectoryLock, contents?: DirectoryContents): Steps<OpenDirectory> {
    const { cookies } = this.options
    const { disk, saved } = yield* this.read(lock.directory, undefined, contents)
    if (lock.isContested) disk.skipNumber()
    disk.copy.cookies = cookies
    return { lock, disk, saved, mustSave: lock.isContested && Disk.hasData(lock.directory) }
  }

  /** @param isComplete no other process is using a folder with data, which might cover all free ones */
  *#choose(
    free: readonly Folder[],
    isComplete: boolean,
  ): Steps<{ readonly path: string; readonly contents?: DirectoryContents } | SplitDirectory | undefined> {
    const { reader } = this.options
    const copies = free.filter(({ hasData }) => hasData)
    const storeIds = new Set(free.flatMap(({ storeId }) => storeId ?? []))
    if (storeIds.size > 0) {
      // Data of 1.x that has outlived the migration is stale, so even an emptied folder of the store ranks higher.
      const current = copies.filter(({ storeId }) => storeId !== undefined)
      if (current.length === 0) return free.find(({ storeId }) => storeId !== undefined)
      const hasSeveralStores = current.some(({ storeId }) => storeId !== current[0]?.storeId)
      const covering = hasSeveralStores ? yield* findCoveringCopy(current, reader) : undefined
      return covering ?? (yield* sortByLastEntry(current, reader))[0]
    }

    // A member of 1.x ignored the folders that it had left before it became one.
    const member = copies.find((folder) => this.#keepsMemberLog(folder.path))
    const covering = member === undefined ? yield* findCoveringCopy(copies, reader) : undefined
    const saved = covering?.contents.saved
    if (covering === undefined || saved === undefined) return member ?? copies[0] ?? free[0]

    const isSplit = saved.meta.copy === undefined && (covering.rivals.length > 0 || hasUnfinishedMerge(saved))
    if (!isSplit || !isComplete) return covering
    return { split: [covering.path, ...covering.rivals], saved }
  }

  /** Whether a folder has the log of a member of 1.x, whose last entries may be uncommitted. */
  #keepsMemberLog(path: string): boolean {
    return this.options.hasMembers && exists(join(path, MEMBER_FILE))
  }
}

/** A folder that is being inherited belongs to its heir. */
function isUsable({ heir, isDiscarded }: Folder): boolean {
  return heir === undefined && !isDiscarded
}

function otherStoreError({ directory, process, store }: DirectoryHolder): StoreError {
  const message = `${directory} is in use by the store ${store} of ${process}: each store needs its own directory`
  return new StoreError('ERR_STORE_LOCKED', message)
}

function reasonToWait({ directory, isRunning, process }: DirectoryHolder): string {
  if (isRunning) return `${process} is still opening or closing ${directory}`
  return `${process} may still be using ${directory}; if it has exited, its lock expires within 10 s`
}
