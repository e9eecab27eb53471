import { randomUUID } from 'node:crypto'
import {
  chmodSync,
  closeSync,
  fstat,
  fstatSync,
  futimes,
  linkSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  type Stats,
  statSync,
  unlinkSync,
  write,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { every, systemClock, type Timer } from '../../../base/clock.ts'
import { hasThreadExited, startTime, systemId, workerThreadId } from '../../../base/os-process.ts'
import { monotonicNow, wallClock } from '../../../base/timers.ts'
import { isNoSpace } from './disk-space.ts'

/** The process that holds a lock, as the lock file describes it. */
interface LockFile {
  readonly pid: number
  /** When the process was started, in the system's own unit. Linux only. */
  readonly started: string | undefined
  /** See {@link workerThreadId}. Versions up to 0.8.0 neither write nor read it. */
  readonly thread?: number | undefined
  readonly host: string
  /** See {@link systemId}. Versions up to 0.4.0 write it only on Linux. */
  readonly system: string | undefined
  /** Unique for each lock. */
  readonly token: string
  /** The name of the store. Version 0.2.0 does not write it. */
  readonly store?: string | undefined
  /** The incarnation of the store. Versions up to 1.1.0 do not write it. */
  readonly client?: string | undefined
  /** The store is being opened or closed. */
  readonly busy?: boolean | undefined
}

/** The store that has locked a directory. */
export interface DirectoryHolder extends Pick<LockFile, 'store' | 'busy' | 'client'> {
  readonly directory: string
  /** A human-readable description of the holder's process. */
  readonly process: string
  /** Whether the process is known to be running. False means unknown. */
  readonly isRunning: boolean
}

const LOCK_FILE = 'lock'
const MAX_ATTEMPTS = 10
/** How often the holder rewrites its lock file. */
const HEARTBEAT_INTERVAL_MS = 2000
/** A process that cannot be checked directly is presumed dead after this long without a heartbeat. */
const STALE_LOCK_TIMEOUT_MS = 10_000
/** A heartbeat that is this much late, by either clock, shows that the process was suspended. */
const MAX_HEARTBEAT_DELAY_MS = 3000

/** This process's locks by token. A lock has `ended` if it was released, but its file could not be deleted. */
const ownLocks = new Map<string, 'running' | 'ended'>()

/**
 * Reserves a directory for one store in one process, using a lock file that describes the process. The file is written
 * under a temporary name and then hard-linked, so it is never seen incomplete. On a full disk, it stays empty until a
 * heartbeat finds room.
 *
 * A holder on the same system can be checked directly, so its lock is taken over as soon as it exits, even after `kill
 * -9`. On Linux, the process start time detects pid reuse, and a worker thread's lock ends with that thread.
 *
 * A holder on another machine, in another container, or from before a reboot cannot be checked. The holder therefore
 * rewrites the file every 2 s, and such a lock is taken over once it is 10 s old. The old holder may only have been
 * suspended and may resume writing. To stay safe, the new holder removes the lock before it reads any files, and every
 * holder verifies its lock after each write, before acknowledging it: see {@link DirectoryLock.isHeld}.
 */
export class DirectoryLock {
  readonly directory: string
  /** The previous holder may still be running and writing to its files. */
  readonly isContested: boolean
  readonly #owner: LockFile
  readonly #timer: Timer
  readonly #file: number
  #bytes: Buffer
  /** Resolves when the pending heartbeat is written. Never rejects. */
  #writing: Promise<void> | undefined
  #released = false
  /** When the last two heartbeats began that found the lock in place. */
  #renewals: readonly [earlier: Moment, later: Moment] = [moment(), moment()]

  private constructor(directory: string, owner: LockFile, file: number, isContested: boolean, heartbeats: Heartbeats) {
    this.directory = directory
    this.isContested = isContested
    this.#owner = owner
    this.#file = file
    this.#bytes = Buffer.from(JSON.stringify(owner))
    this.#timer = every(HEARTBEAT_INTERVAL_MS, systemClock, () => {
      heartbeats.tick()
      void this.#beat()
    })
    ownLocks.set(owner.token, 'running')
  }

  /**
   * Locks a directory, creating it if needed. Returns the holder if another store is or may be using it.
   *
   * @param store the name of the store
   * @param heartbeats the heartbeats observed so far for holders that cannot be checked directly
   * @param client the incarnation of the store
   * @throws a file system error
   */
  static take(
    directory: string,
    store: string,
    heartbeats: Heartbeats,
    client?: string,
  ): DirectoryLock | DirectoryHolder {
    mkdirSync(directory, { recursive: true })
    const path = join(directory, LOCK_FILE)
    const owner = { ...ownLockFile(store), client }
    const own = `${path}.${owner.token}`
    let isContested = false

    try {
      createLockFile(own, owner)
      for (let attempt = 1; ; attempt++) {
        const file = tryToLink(own, path) ? openLinked(own, path, owner) : undefined
        if (file !== undefined) return new DirectoryLock(directory, owner, file, isContested, heartbeats)

        const holder = readLockFile(path)
        if (holder === undefined) continue

        const state = checkProcess(holder) ?? heartbeats.check(path, own)
        if (state === 'running' || state === 'unknown' || attempt === MAX_ATTEMPTS) {
          return describeHolder(directory, holder, state === 'running')
        }

        isContested ||= state === 'silent'
        removeIfSame(path, holder, own)
      }
    } finally {
      bestEffort(() => rmSync(own, { force: true }))
    }
  }

  /** The process that a directory's lock file names, whether or not it is still running. @throws a file system error */
  static lastHolder(directory: string): DirectoryHolder | undefined {
    const holder = readLockFile(join(directory, LOCK_FILE))
    return holder && describeHolder(directory, holder, false)
  }

  /**
   * Whether the lock may have expired. It stays true for one more heartbeat after a pause, because another process may
   * already have decided to take over.
   */
  get isOverdue(): boolean {
    return elapsedSince(this.#renewals[0]) > 2 * HEARTBEAT_INTERVAL_MS + MAX_HEARTBEAT_DELAY_MS
  }

  /** Tells other processes whether the store is being opened or closed. A new lock starts out busy. */
  async setBusy(busy: boolean): Promise<void> {
    this.#bytes = Buffer.from(JSON.stringify({ ...this.#owner, busy }).padEnd(this.#bytes.length))
    // A store that has just been opened knows that its disk responds. A closing one must not block on a stalled disk.
    if (busy) await this.#beat()
    else bestEffort(() => writeSync(this.#file, this.#bytes, 0, this.#bytes.length, 0))
  }

  /**
   * Whether this process still holds the lock. Call it after each write: if the lock is still held, any process that
   * takes over later will see that write.
   */
  isHeld(): Promise<boolean> {
    return new Promise((resolve, reject) => {
      fstat(this.#file, (error, stats) => {
        if (error === null) resolve(isInPlace(stats))
        // On network file systems, the file may be gone altogether.
        else if (error.code === 'ESTALE') resolve(false)
        else reject(error)
      })
    })
  }

  /** Like {@link isHeld}, without a trip through the thread pool. It can block on a network file system. */
  isHeldSync(): boolean {
    try {
      return isInPlace(fstatSync(this.#file))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ESTALE') return false
      throw error
    }
  }

  /** Idempotent, and never throws. A lock file that cannot be deleted expires like that of a crashed process. */
  release(): void {
    if (this.#released) return
    this.#released = true
    this.#timer.cancel()
    ownLocks.set(this.#owner.token, 'ended')
    bestEffort(() => {
      const path = join(this.directory, LOCK_FILE)
      const found = readLockFile(path)
      if (found === 'unreadable' ? isOpenAs(this.#file, path) : isSame(found, this.#owner)) rmSync(path)
      ownLocks.delete(this.#owner.token)
    })

    const close = (): void => bestEffort(() => closeSync(this.#file))
    if (this.#writing === undefined) close()
    else void this.#writing.then(close)
  }

  #beat(): Promise<void> | undefined {
    if (!this.#released) this.#writing ??= this.#writeHeartbeat()
    return this.#writing
  }

  /** Writes through the open file descriptor, so that it can never overwrite another process's lock file. */
  async #writeHeartbeat(): Promise<void> {
    for (let written: Buffer | undefined; written !== this.#bytes; ) {
      written = this.#bytes
      const startedAt = moment()
      const error = await new Promise((done) => write(this.#file, this.#bytes, 0, this.#bytes.length, 0, done))
      const now = new Date(wallClock())
      if (error !== null) await new Promise((done) => futimes(this.#file, now, now, done))
      // Network file systems flush pending writes when the file's attributes are requested.
      const isHeld = await this.isHeld().catch(() => false)
      if (isHeld) this.#renewals = [this.#renewals[1], startedAt]
    }
    this.#writing = undefined
  }
}

/** Tracks the heartbeats of lock holders that cannot be checked directly. */
export class Heartbeats {
  readonly #seen = new Map<string, { readonly writtenAt: number; readonly at: number; readonly isRenewed: boolean }>()
  #awakeAt: Moment | undefined
  /** When this process last resumed, by the monotonic clock. */
  #resumedAt = Number.NEGATIVE_INFINITY

  /** Records that this process is running. Call it at least once per heartbeat. */
  tick(): void {
    const gapMs = this.#awakeAt === undefined ? 0 : elapsedSince(this.#awakeAt)
    this.#awakeAt = moment()
    if (gapMs > HEARTBEAT_INTERVAL_MS + MAX_HEARTBEAT_DELAY_MS) this.#resumedAt = this.#awakeAt.monotonic
  }

  /**
   * Returns `silent` if the last heartbeat is so old that the holder is presumed dead.
   *
   * @param path the lock file
   * @param now a file that was just written. Its mtime comes from the same clock, which may be on another machine
   */
  check(path: string, now: string): 'running' | 'silent' | 'unknown' {
    this.tick()
    const writtenAt = lastWrite(path)
    const before = this.#seen.get(path)
    const isRenewed = before !== undefined && before.writtenAt !== writtenAt
    const last = before === undefined || isRenewed ? { writtenAt, at: monotonicNow(), isRenewed } : before
    this.#seen.set(path, last)
    if (isRenewed) return 'running'
    // If the wall clock was set back, only this process's monotonic clock gives the right duration.
    const silence = Math.max(lastWrite(now) - writtenAt, monotonicNow() - last.at)
    // When a laptop wakes up, every lock is old, although its holder has only slept as long as this process.
    if (Math.min(silence, monotonicNow() - this.#resumedAt) >= STALE_LOCK_TIMEOUT_MS) return 'silent'
    return last.isRenewed ? 'running' : 'unknown'
  }
}

/** A time by both clocks. The monotonic one stands still while the machine sleeps, and the wall clock can be set back. */
interface Moment {
  readonly monotonic: number
  readonly wall: number
}

function moment(): Moment {
  return { monotonic: monotonicNow(), wall: wallClock() }
}

function elapsedSince({ monotonic, wall }: Moment): number {
  return Math.max(monotonicNow() - monotonic, wallClock() - wall)
}

function describeHolder(directory: string, holder: LockFile | 'unreadable', isRunning: boolean): DirectoryHolder {
  if (holder === 'unreadable') return { directory, process: 'another process', isRunning }
  const { busy, client, host, pid, store } = holder
  return { directory, process: `process ${pid} on ${host}`, store, busy, client, isRunning }
}

/** When a file was last written, in milliseconds since 1970. */
function lastWrite(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? Number.NEGATIVE_INFINITY
}

function bestEffort(operation: () => void): void {
  try {
    operation()
  } catch {
    // The lock is safe without it.
  }
}

function createLockFile(path: string, owner: LockFile): void {
  try {
    writeFileSync(path, JSON.stringify(owner), { flag: 'wx' })
  } catch (error) {
    if (!isNoSpace(error)) throw error
    writeFileSync(path, '')
  }
}

/**
 * Opens a new lock by its final name, and deletes the temporary one. NFS renames a file that is deleted by the name under
 * which it is open, and that remaining link would hide a takeover. Returns undefined if the lock is already lost.
 */
function openLinked(temporary: string, path: string, { token }: LockFile): number | undefined {
  // If a step fails, the lock file stays behind without a holder.
  ownLocks.set(token, 'ended')
  const file = openSync(path, 'r+')
  try {
    const text = readFileSync(file, 'utf8')
    if (text === '' ? isOpenAs(file, temporary) : text.includes(token)) {
      unlinkSync(temporary)
      return file
    }
  } catch (error) {
    closeSync(file)
    throw error
  }
  closeSync(file)
  return undefined
}

/** Whether an open lock file has been neither deleted nor marked by {@link removeIfSame}. */
function isInPlace({ mode, nlink }: Stats): boolean {
  return nlink > 0 && (mode & 0o777) !== 0
}

function isOpenAs(file: number, path: string): boolean {
  return fstatSync(file, { bigint: true }).ino === statSync(path, { bigint: true }).ino
}

function tryToLink(from: string, to: string): boolean {
  try {
    linkSync(from, to)
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false
    throw error
  }
}

/** Removes a lock file. Puts it back if another process has taken the lock since it was read. */
function removeIfSame(path: string, owner: LockFile | 'unreadable', own: string): void {
  const aside = `${own}.old`
  try {
    renameSync(path, aside)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return
    throw error
  }
  // If the holder shares this machine's NFS client, its file keeps a link. The mode then tells it of the takeover.
  if (isSame(readLockFile(aside), owner)) bestEffort(() => process.platform === 'win32' || chmodSync(aside, 0))
  else tryToLink(aside, path)
  unlinkSync(aside)
}

function isSame(a: LockFile | 'unreadable' | undefined, b: LockFile | 'unreadable'): boolean {
  if (a === undefined || a === 'unreadable' || b === 'unreadable') return a === b
  return a.token === b.token
}

/** Undefined if there is no lock file. */
function readLockFile(path: string): LockFile | 'unreadable' | undefined {
  let text: string
  try {
    text = readFileSync(path, 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw error
  }

  try {
    const owner = JSON.parse(text) as LockFile
    return typeof owner.pid === 'number' && typeof owner.token === 'string' ? owner : 'unreadable'
  } catch {
    return 'unreadable'
  }
}

function ownLockFile(store: string): LockFile {
  const { pid } = process
  const system = systemId()
  const thread = workerThreadId()
  return { pid, started: startTime(pid), thread, host: hostname(), system, token: randomUUID(), store, busy: true }
}

/** Whether the lock holder is running. Undefined if this process cannot tell. */
function checkProcess(owner: LockFile | 'unreadable'): 'running' | 'ended' | 'silent' | undefined {
  // A power cut or a full disk can leave an empty file.
  if (owner === 'unreadable' || owner.host !== hostname() || owner.system !== systemId()) return undefined

  const { pid, started, thread, token } = owner
  const own = ownLocks.get(token)
  if (own !== undefined && started === startTime(pid)) return own
  // Without /proc, two containers with the same host name and network look like one system, but see different pids.
  if (process.platform === 'linux' && started === undefined) return undefined

  try {
    process.kill(pid, 0)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ESRCH') return 'ended'
  }

  const now = startTime(pid)
  // Without a start time, pid reuse cannot be ruled out.
  if (started === undefined || now === undefined) return undefined
  if (now !== started) return 'ended'
  // A killed process stays listed until its parent reaps it. One of its other threads may still be finishing a write.
  if (hasThreadExited(pid, pid)) return 'silent'
  // Node.js waits for a worker's pending file operations before its thread exits, so no late write can follow.
  return typeof thread === 'number' && hasThreadExited(pid, thread) ? 'ended' : 'running'
}
