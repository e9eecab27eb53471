import { randomBytes } from 'node:crypto'
import { setLatest } from '../../base/maps.ts'
import { addAbortCallback, pause, removeAbortCallback } from '../../base/wait.ts'
import type { LockHandle } from '../../store/locks/roles.ts'
import type { StoreInternals } from '../../store/store-impl.ts'

/** A holder gives up its lock well before the store can revoke it, so it need not check the lock for every call. */
const CHECK_INTERVAL_MS = 1
const RETRY_DELAY_MS = 100
const LOCK_PREFIX = 'actor host '
const MAX_REMEMBERED_LOCKS = 1000

/** Ends the name of a lock. The rest of the name identifies its series: see {@link hasSurvived}. */
const SERIAL_NUMBER = /~\d+$/

/** Follows a {@link HostLock}. */
export interface HostLockObserver {
  acquired(): void
  /** `reason` is undefined if the host has released the lock. */
  lost(reason: unknown): void
}

/**
 * Shows that a host is alive. It is a store lock with a random name, which the records of the host's actors
 * contain, so releasing the lock frees all of them. A name is never used again.
 */
export class HostLock {
  readonly #store: StoreInternals
  readonly #closing = new AbortController()
  /** The locks that are known to have ended, or are being checked. */
  readonly #ended = new Map<string, Promise<void>>()
  readonly #finished: Promise<void>
  #held: { readonly name: string; readonly fence: number; checkedAt: number } | undefined

  constructor(store: StoreInternals, observer: HostLockObserver) {
    this.#store = store
    store.core.onClose(() => this.#closing.abort())
    this.#finished = this.#keepAcquiring(observer)
  }

  /** The name of this host's lock, if it is certain to hold one. `now` is the current time. */
  nameAt(now: number): string | undefined {
    const held = this.#held
    if (held === undefined || now - held.checkedAt < CHECK_INTERVAL_MS) return held?.name
    if (!this.#store.roles.check('lock', lockName(held.name), held.fence)) return undefined

    held.checkedAt = now
    return held.name
  }

  /** Resolves with the node that holds a lock, or with undefined if the lock has ended. Rejects if that is unknown. */
  async locate(name: string): Promise<string | undefined> {
    const { roles } = this.#store
    const holder = this.#ended.has(name) ? undefined : roles.holder('lock', lockName(name))
    if (holder !== undefined) return holder.node

    // This node may just not have seen the lock yet. Acquiring it proves that it is free.
    try {
      const check = this.#ended.get(name) ?? roles.hold('lock', lockName(name), () => {}, { timeout: 0 })
      setLatest(this.#ended, name, check, MAX_REMEMBERED_LOCKS)
      await check
      return undefined
    } catch (error) {
      this.#ended.delete(name)
      throw error
    }
  }

  /** See `Roles.isHeldByNamesake`. */
  isHeldByNamesake(name: string): boolean {
    return !this.#ended.has(name) && this.#store.roles.isHeldByNamesake('lock', lockName(name))
  }

  /** Releases the lock permanently. */
  close(): Promise<void> {
    this.#closing.abort()
    return this.#finished
  }

  async #keepAcquiring(observer: HostLockObserver): Promise<void> {
    const { core, roles } = this.#store
    const { signal } = this.#closing

    let series: string | undefined
    for (let serial = 0; !signal.aborted; serial++) {
      if (series === undefined || roles.wasRecentlyFrozen) series = randomBytes(8).toString('base64url')
      const name = `${series}~${serial}`
      const hold = (handle: LockHandle): Promise<void> => this.#hold(name, handle, observer)
      try {
        await roles.ready(signal)
        await roles.hold('lock', lockName(name), hold, { timeout: Number.POSITIVE_INFINITY, signal })
      } catch {
        // The store reports why it cannot be written.
        await pause(RETRY_DELAY_MS, core.clock, signal).catch(() => {})
      }
    }
  }

  #hold(name: string, { fence, signal }: LockHandle, observer: HostLockObserver): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        removeAbortCallback(signal, end)
        removeAbortCallback(this.#closing.signal, end)
        this.#held = undefined
        observer.lost(signal.reason)
        resolve()
      }
      if (this.#closing.signal.aborted) return resolve()

      addAbortCallback(signal, end)
      addAbortCallback(this.#closing.signal, end)
      this.#held = { name, fence, checkedAt: Number.NEGATIVE_INFINITY }
      observer.acquired()
    })
  }
}

/**
 * Records when this node first sees each host lock without a holder, and calls `onEnd` once for each. For another host's
 * lock, that is when the lock ends.
 *
 * This host's own lock is recorded when it is acquired instead. A host that takes its own actors back after one freeze
 * therefore does not suspect the alarms that have become due under that lock. With the exact time, a lone host would
 * delay them by `MAX_COPY_WAIT_MS`.
 * An alarm that freezes the host again is suspected, because it was due before the next lock.
 */
export function watchHostLocks(
  { roles }: StoreInternals,
  self: string,
  now: () => number,
  onEnd: () => void,
): ReadonlyMap<string, number> {
  const endedAt = new Map<string, number>()
  roles.onAnyChange((name) => {
    const hostLock = name.slice(LOCK_PREFIX.length)
    if (!name.startsWith(LOCK_PREFIX) || endedAt.has(hostLock)) return

    const holder = roles.holder('lock', name)?.node
    if (holder !== undefined && (holder !== self || roles.isHeldByNamesake('lock', name))) return
    setLatest(endedAt, hostLock, now(), MAX_REMEMBERED_LOCKS)
    if (holder === undefined) onEnd()
  })
  return endedAt
}

/**
 * Whether another node holds a host lock. That proves a second copy of the store, because a host takes its lock only
 * after it has copied the store, and loses the lock if it freezes.
 */
export function hasOtherHost({ roles }: StoreInternals, self: string): boolean {
  return roles.list.some(({ name }) => name.startsWith(LOCK_PREFIX) && roles.holder('lock', name)?.node !== self)
}

/**
 * Whether the host of an ended lock has neither crashed nor frozen, as when it could not renew the lock in time. Such a host
 * immediately takes the next lock of the same series. A freeze starts a new series, because a task may have caused it.
 */
export function hasSurvived({ roles }: StoreInternals, hostLock: string): boolean {
  const series = lockName(hostLock).replace(SERIAL_NUMBER, '')
  return roles.list.some(({ name }) => name.startsWith(`${series}~`))
}

function lockName(hostLock: string): string {
  return LOCK_PREFIX + hostLock
}
