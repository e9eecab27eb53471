import { statSync } from 'node:fs'
import { join } from 'node:path'
import { errorMessage } from '../../../base/errors.ts'
import { deferred } from '../../../base/wait.ts'
import type { EngineContext } from '../../../store/engine/engine.ts'
import { storeFolderName } from '../../../store/engine/folder-name.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import type { Saved } from '../replication/log/actions.ts'
import type { Replica } from '../replication/raft/replica.ts'
import { runWhile, SlicedTask, type Steps } from '../sliced-task.ts'
import { explainOtherCookie } from './cookie-guard.ts'
import type { CopyDirectories } from './copy-directories.ts'
import { CopyFile } from './copy-file.ts'
import { divergedError, exportCommand, hasUnfinishedMerge } from './covering-copy.ts'
import { DirectoryLock } from './directory-lock.ts'
import { currentFileNames } from './disk-reader.ts'
import { type Folder, folderPaths, inspectFolder } from './folders.ts'
import { STALL_SECONDS } from './stall-detector.ts'

/** The minimum time between two searches for free folders. */
const SCAN_INTERVAL_MS = 100
/** How long to wait after a folder could not be read or written. */
const RETRY_DELAY_MS = 1000

/** What {@link Siblings} needs from its `Storage`. */
interface SiblingsHost {
  /** This process's own folder. */
  directory(): string
  /** Runs a function that changes the replica. */
  handle(event: (now: number) => void): void
}

/** Why a free folder was left as it is. It holds until the folder's files or this copy's identity change. */
interface Verdict {
  readonly signature: string
  /** Undefined if this copy has accounted for the folder's data. */
  readonly obstacle: StoreError | undefined
}

/**
 * Looks after the other folders of a store's directory. While the replica lacks a quorum, it inherits the free ones, so
 * that any process that survives or restarts has the votes and the writes of those that have not.
 *
 * An inheritance holds the other folder's lock, and finishes each step on disk before it starts the next:
 *
 * 1. Save the later log and term in this copy. Otherwise, it could vote for a leader that lacks a committed entry.
 * 2. Mark the other folder as retired, with this copy's id. No process starts from it any longer.
 * 3. Add the other's ids to this copy's. Before step 2, a crash would leave two folders with one vote.
 * 4. Empty the other folder for reuse.
 *
 * Every step can be repeated, so whoever holds the heir's id finishes an interrupted inheritance by starting over.
 */
export class Siblings {
  readonly #context: EngineContext
  readonly #directories: CopyDirectories
  readonly #replica: Replica
  readonly #host: SiblingsHost
  readonly #verdicts = new Map<string, Verdict>()
  /** The running scan. Never rejects. */
  #scan: Promise<void> | undefined
  #nextScanAt = Number.NEGATIVE_INFINITY
  /** Ends the wait for one of the replica's saves. */
  #interrupt: (() => void) | undefined
  /** The store whose leftover folders have been emptied. */
  #tidiedStoreId: string | undefined
  /** The last error of each folder that could not be read or written. */
  readonly #failures = new Map<string, StoreError>()
  #isClosed = false

  constructor(context: EngineContext, directories: CopyDirectories, replica: Replica, host: SiblingsHost) {
    this.#context = context
    this.#directories = directories
    this.#replica = replica
    this.#host = host
  }

  /** Why this copy must not found a store: another folder has data, or a store id, that it has not accounted for. */
  get foundingObstacle(): StoreError | undefined {
    const { path, store } = this.#directories.options
    try {
      // `tsunagi store import` takes a new directory for the one that holds all stores, and cannot know better.
      const nested = join(path, storeFolderName(store))
      const paths = folderPaths(path)
      const isFolder = statSync(nested, { throwIfNoEntry: false })?.isDirectory() && !paths.includes(nested)
      if (isFolder && inspectFolder(nested).hasData) {
        return new StoreError('ERR_STORE_DISK', `${nested} has data: stop the node, and move its files up into ${path}`)
      }

      const own = paths.indexOf(this.#host.directory())
      for (const [index, other] of paths.entries()) {
        const obstacle = index === own ? undefined : this.#obstacleIn(inspectFolder(other), index < own)
        if (obstacle !== undefined) return obstacle
      }
      return undefined
    } catch (cause) {
      return new StoreError('ERR_STORE_DISK', `cannot read ${path}: ${errorMessage(cause)}`, { cause })
    }
  }

  tick(now: number): void {
    // A copy that has yielded or lost its lock drops its pending saves.
    if (this.#replica.persistence.isStopped) this.interrupt()
    if (this.#scan !== undefined || now < this.#nextScanAt) return
    if (!this.#needsVotes && !(this.#isSettled && this.#tidiedStoreId !== this.#replica.storeId)) return

    this.#nextScanAt = now + SCAN_INTERVAL_MS
    this.#scan = this.#visitAll().then(() => {
      this.#scan = undefined
    })
  }

  /** Called when this copy's disk has failed, so that its pending saves will never be confirmed. */
  interrupt(): void {
    this.#interrupt?.()
  }

  /** Resolves when no other folder is locked any longer. On a stalled disk, it resolves without waiting for that. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.interrupt()
    if (this.#scan === undefined) return
    const stalled = deferred()
    const timer = this.#context.clock.after(STALL_SECONDS * 1000, stalled.resolve)
    await Promise.race([this.#scan, stalled.promise])
    timer.cancel()
  }

  get #needsVotes(): boolean {
    const { isSearching, persistence, status } = this.#replica
    const canSave = persistence.isWorking || persistence.disk === 'unused'
    return (
      status.needsVotes && !isSearching && canSave && !this.#isClosed && !this.#directories.options.cookies?.isRefused
    )
  }

  /** This copy follows a leader, and its disk has everything that it has applied. */
  get #isSettled(): boolean {
    const { persistence, status, table } = this.#replica
    return (
      status.ready && persistence.isWorking && persistence.savedIndex >= table.lastApplied.sequence && !this.#isClosed
    )
  }

  /** @param isEarlier the folder precedes this process's own */
  #obstacleIn(folder: Folder, isEarlier: boolean): StoreError | undefined {
    const { hasData, path, storeId } = folder
    const isBlank = !hasData && storeId === undefined
    const holder = DirectoryLock.lastHolder(path)
    // A peer's hello describes its copy.
    if (this.#isPeer(holder?.client)) return undefined
    const isUsed = holder !== undefined && holder.client !== this.#replica.options.client
    // Of two empty processes that cannot reach each other, only the first may found a store in this directory.
    if (isUsed && (!isBlank || isEarlier)) {
      const why = 'which has not connected to this node. Connect the two, or give each store its own directory'
      return new StoreError('ERR_STORE_LOCKED', `${path} is in use by ${holder.process}, ${why}`)
    }
    if (!this.#needsReading(folder)) return undefined

    const verdict = this.#verdicts.get(path)
    if (verdict?.signature === this.#signature(folder)) return verdict.obstacle
    return this.#failures.get(path) ?? new StoreError('ERR_STORE_LOCKED', `${path} has not been read yet`)
  }

  /** An emptied folder keeps its store id, which matters only to a copy that has none, and might found a second store. */
  #needsReading({ hasData, storeId }: Folder): boolean {
    return hasData || (storeId !== undefined && this.#replica.storeId === undefined)
  }

  #isPeer(client: string | undefined): boolean {
    return [...this.#replica.peers.values()].some((peer) => peer.client === client)
  }

  #signature({ heir, path, storeId }: Folder): string {
    const files = currentFileNames(path).map((name) => [name, statSync(join(path, name)).size])
    const { copy, storeId: ownStoreId, table } = this.#replica
    // Data from another folder may cover this one.
    const position = ownStoreId === undefined ? `${table.lastApplied}` : this.#needsVotes
    return JSON.stringify([files, storeId, heir !== undefined && copy.ids.includes(heir), ownStoreId, position])
  }

  async #visitAll(): Promise<void> {
    const { path } = this.#directories.options
    const { storeId } = this.#replica
    const isTidying = !this.#needsVotes
    this.#tidiedStoreId = isTidying ? storeId : undefined
    await this.#attempt(path, async () => {
      // Other node names have separate directories, which matter only if they have the same store.
      const others =
        isTidying || storeId === undefined ? [] : (this.#context.options.defaultDirectory?.siblings() ?? [])
      const own = folderPaths(path)
      for (const other of new Set([...own, ...others.flatMap(folderPaths)])) {
        if (other === this.#host.directory()) continue
        await this.#attempt(other, () => this.#visit(other, own.includes(other)))
      }
      if (!this.#isSettled) this.#tidiedStoreId = undefined
    })
  }

  /** One folder that fails must not keep this copy from the votes in the others. */
  async #attempt(path: string, work: () => Promise<void>): Promise<void> {
    const { clock, logger, name } = this.#context
    try {
      await work()
    } catch (cause) {
      const message = `cannot take over ${path}: ${errorMessage(cause)}`
      if (!this.#failures.has(path)) logger.error({ err: cause, store: name }, `store ${name} ${message}`)
      this.#failures.set(path, new StoreError('ERR_STORE_DISK', message, { cause }))
      this.#nextScanAt = clock.now() + RETRY_DELAY_MS
      this.#tidiedStoreId = undefined
    }
  }

  /** @param isShared the folder is part of this store's `directory` */
  async #visit(path: string, isShared: boolean): Promise<void> {
    const folder = inspectFolder(path)
    if (!isShared && folder.storeId !== this.#replica.storeId) return
    const holder = DirectoryLock.lastHolder(path)
    if (this.#isPeer(holder?.client)) return
    // This frees that process's roles, even if the store has a quorum without inheriting its folder.
    if (holder === undefined && folder.client !== undefined) this.#replica.owners.exited(folder.client)
    // Taking the lock of a blank folder removes it if it is stale.
    const hasStaleLock = holder !== undefined && this.#replica.storeId === undefined
    if (!this.#isOfInterest(folder) && !hasStaleLock) return

    const lock = this.#directories.take(path)
    if (!(lock instanceof DirectoryLock)) return
    try {
      const locked = inspectFolder(path)
      if (this.#isOfInterest(locked)) await this.#takeOver(locked, lock)
      this.#failures.delete(path)
    } finally {
      lock.release()
    }
    // The replica may have a quorum now, or be free to found the store.
    this.#host.handle(() => this.#replica.wakeAfter(0))
  }

  #isOfInterest(folder: Folder): boolean {
    const { copy, storeId: ownStoreId } = this.#replica
    const { hasData, heir, isDiscarded, path, storeId } = folder
    if (!this.#needsVotes && !this.#isSettled) return false
    if (isDiscarded) return true
    if (this.#verdicts.get(path)?.signature === this.#signature(folder)) return false
    if (this.#needsVotes) return this.#needsReading(folder)
    // A free copy of this store keeps its votes, because its process may be restarting.
    return hasData && (storeId !== ownStoreId || (heir !== undefined && copy.ids.includes(heir)))
  }

  async #takeOver(folder: Folder, lock: DirectoryLock): Promise<void> {
    const { cookie, isDiscarded, path, storeId } = folder
    const { cookies, path: directory, store } = this.#directories.options
    const replica = this.#replica
    if (isDiscarded) return await new CopyFile(path).discard(storeId)
    const hasSameStore = storeId === replica.storeId && replica.table.lastApplied.sequence > 0
    if (cookies?.accepts(cookie) === false && !hasSameStore) {
      return this.#leave(path, new StoreError('ERR_STORE_LOCKED', explainOtherCookie(path)))
    }

    const saved = (await this.#run(this.#directories.read(path, replica.table.state())))?.saved
    if (!this.#needsVotes && !this.#isSettled) return
    if (saved === undefined) return this.#leave(path)

    const relation = replica.lineage.compareCopy(saved)
    if (relation === 'behind' && replica.storeId === undefined && replica.lineage.copyOf(saved) !== undefined) {
      const why = `${path} belongs to a store that has replaced the data in ${this.#host.directory()}`
      return this.#leave(path, new StoreError('ERR_STORE_SPLIT', `${why}. Start its nodes, or remove one of the two`))
    }
    if (relation === 'behind') {
      // The folder is the only durable copy of these writes until this one has saved them.
      return this.#isSettled ? await this.#discard(lock) : this.#leave(path)
    }
    if (relation === 'same') return await this.#inherit(folder, lock, saved)
    if (relation === 'ahead' && !hasUnfinishedMerge(saved)) {
      this.#host.handle(() => replica.lineage.inherit(saved, () => {}))
      return this.#leave(path)
    }

    if (replica.storeId !== undefined) this.#logUnrelated(path)
    const paths = relation === 'ahead' ? [path] : [this.#host.directory(), path]
    this.#leave(path, divergedError(store, directory, paths))
  }

  async #inherit({ heir, path }: Folder, lock: DirectoryLock, saved: Saved): Promise<void> {
    const { logger, name } = this.#context
    const replica = this.#replica
    const isMine = (id: string | undefined): id is string => id !== undefined && replica.copy.ids.includes(id)
    // The store has a quorum without these votes, and the heir has had the log since step 1.
    if (!this.#needsVotes) return isMine(heir) ? await this.#discard(lock) : this.#leave(path)

    const [ownId] = (await this.#save((then) => replica.lineage.inherit(saved, then))) ?? []
    if (!isMine(ownId) || !(await lock.isHeld())) return
    if (!inspectFolder(path).hasData || (heir !== undefined && !isMine(heir))) return this.#leave(path)

    if (heir === undefined) await new CopyFile(path).retire(ownId)
    // If this process was frozen, another one may have started from the folder, and voted.
    if (!(await lock.isHeld()) || !isMine(ownId)) return

    const { ids = [], client } = replica.lineage.copyOf(saved) ?? {}
    if (ids.length > 0 && !(await this.#save((then) => replica.lineage.addCopyIds(ids, client, then)))) return
    await this.#discard(lock)
    logger.info({ store: name, directory: path }, `store ${name} has taken over the data and the votes in ${path}`)
  }

  async #discard(lock: DirectoryLock): Promise<void> {
    if (await lock.isHeld()) await new CopyFile(lock.directory).discard(this.#replica.storeId)
  }

  #leave(path: string, obstacle?: StoreError): void {
    this.#verdicts.set(path, { signature: this.#signature(inspectFolder(path)), obstacle })
  }

  #logUnrelated(path: string): void {
    const { logger, name } = this.#context
    if (this.#verdicts.get(path)?.obstacle !== undefined) return
    const remedy = `Read them with ${exportCommand(name, this.#directories.options.path, path)}, and then remove its files`
    logger.error({ store: name, directory: path }, `store ${name} does not have the writes in ${path}. ${remedy}`)
  }

  /** Resolves with the copy's ids once the change is on disk, or with undefined if it will never be. */
  #save(change: (then: () => void) => void): Promise<readonly string[] | undefined> {
    const { promise, resolve } = deferred<readonly string[] | undefined>()
    const replica = this.#replica
    if (this.#isClosed || !(replica.persistence.isWorking || replica.persistence.disk === 'unused')) resolve(undefined)
    else {
      this.#host.handle(() => change(() => resolve([...replica.copy.ids])))
      this.#interrupt = () => resolve(undefined)
    }
    return promise
  }

  /** Resolves with undefined if the store closes first. */
  #run<T>(steps: Steps<T>): Promise<T | undefined> {
    const whileOpen = runWhile(steps, () => !this.#isClosed)
    return new Promise((resolve, reject) => new SlicedTask(whileOpen, resolve, reject))
  }
}
