import { type Conditions, timeoutTiming } from '../../base/conditions.ts'
import { checkGracePeriod, duration, integer, rejectUnknownOptions } from '../../base/options.ts'
import { deferred, WAIT_OPTIONS } from '../../base/wait.ts'
import { holdSingletonsUntil, LockScope } from '../values/lock-scope.ts'
import type { StoreCore } from '../values/store-core.ts'
import { checkDurability } from '../values/write-options.ts'
import type { RoleRequest } from './role-request.ts'
import type { HoldOptions, LockHandle, Roles, TimedOutWait } from './roles.ts'

const LOCK_TIMEOUTS = 'lock-timeouts'
const DEFAULT_TIMEOUT_MS = 60_000
/** Every node keeps all of a lock's holders, and lists each of them in its reports. */
const MAX_CONCURRENCY = 1000
const checkConcurrency = integer(1, MAX_CONCURRENCY)

/** A lock that is held until it is released. Returned by `store.lock` without a function. */
export interface AcquiredLock extends LockHandle, AsyncDisposable {
  /**
   * Releases the lock. Call it even if `signal` has aborted. Resolves when the release is stored, or after one
   * `heartbeat` if that takes longer. Idempotent, and never rejects.
   */
  release(): Promise<void>
}

/** Implements both forms of `store.lock`. */
export class Locks {
  readonly #core: StoreCore
  readonly #defaultGracePeriod: number
  readonly #roles: Roles
  readonly #conditions: Conditions
  readonly #isLate: () => boolean
  /** The locks that are held through a handle. No async context tells which code runs under them. */
  readonly #handles = new Set<RoleRequest>()

  /** @param isLate whether `node.leave()` has been called, and the incoming calls from before it have finished */
  constructor(
    core: StoreCore,
    defaultGracePeriod: number,
    roles: Roles,
    conditions: Conditions,
    isLate: () => boolean,
  ) {
    this.#core = core
    this.#defaultGracePeriod = defaultGracePeriod
    this.#roles = roles
    this.#conditions = conditions
    this.#isLate = isLate
  }

  /** Holds a lock while `fn` runs, and fences its writes. */
  run<T>(name: string, fn: (lock: LockHandle) => Promise<T> | T, options?: HoldOptions): Promise<T> {
    const run = (request: RoleRequest): Promise<T> =>
      LockScope.hold(this.#core, request, (scope) => scope.run(() => fn(toHandle(request))))
    return this.#hold(name, run, options)
  }

  /** Holds a lock until the caller releases it. */
  async acquire(name: string, options?: HoldOptions): Promise<AcquiredLock> {
    const [granted, finished] = [deferred<LockHandle>(), deferred()]
    const hold = (request: RoleRequest): Promise<void> => {
      this.#handles.add(request)
      granted.resolve(toHandle(request))
      return finished.promise.then(() => void this.#handles.delete(request))
    }
    const released = this.#hold(name, hold, options).catch(granted.reject)
    const release = (): Promise<void> => {
      finished.resolve()
      return released
    }
    return { ...(await granted.promise), release, [Symbol.asyncDispose]: release }
  }

  async #hold<T>(name: string, run: (request: RoleRequest) => Promise<T>, options: HoldOptions = {}): Promise<T> {
    rejectUnknownOptions(options, ['concurrency', 'durability', 'gracePeriod', ...WAIT_OPTIONS])
    const { concurrency, durability, signal, timeout = DEFAULT_TIMEOUT_MS } = options
    if (concurrency !== undefined) checkConcurrency(concurrency, 'concurrency')
    if (durability !== undefined) checkDurability(durability, 'durability')
    duration(timeout, 'timeout')
    const gracePeriod = checkGracePeriod(options.gracePeriod ?? this.#defaultGracePeriod, 'gracePeriod')

    const store = this.#core.options.name
    const onTimeout = (wait: TimedOutWait): void => recordLockTimeout(this.#conditions, store, name, wait)
    const use = (request: RoleRequest): Promise<T> => {
      if (this.#conditions.has(LOCK_TIMEOUTS)) this.#conditions.clear(LOCK_TIMEOUTS, `${store} ${name}`)
      return run(request)
    }
    const held = this.#roles.hold('lock', name, use, {
      concurrency,
      durability,
      // If later calls counted, a steady flow of short locks would make every shutdown use up the whole period.
      gracePeriod: gracePeriod > 0 && this.#isLate() ? 0 : gracePeriod,
      signal,
      timeout,
      onTimeout,
      awaitsRelease: true,
      isApplication: true,
      isNested: LockScope.isInsideRole || this.#hasHandleBesides(name),
    })
    return holdSingletonsUntil(held)
  }

  #hasHandleBesides(name: string): boolean {
    for (const handle of this.#handles) if (handle.name !== name) return true
    return false
  }
}

function toHandle(request: RoleRequest): LockHandle {
  return {
    fence: request.fence,
    get signal() {
      return request.signal
    },
  }
}

/** Records that a wait for a lock timed out. The lock is reported if this node keeps failing to acquire it. */
function recordLockTimeout(conditions: Conditions, store: string, lock: string, wait: TimedOutWait): void {
  const { holder, holderCount, waitedMs } = wait
  // A full semaphore is not the fault of its oldest holder.
  const isShared = holderCount > 1
  conditions.reportFailure({
    kind: LOCK_TIMEOUTS,
    subject: `${store} ${lock}`,
    message: `waits for the lock ${lock} keep timing out`,
    reason: isShared ? `${holderCount} callers hold it` : `${holder} holds it`,
    advice: isShared
      ? 'Check that its holders finish, or raise the `timeout`. `tsunagi locks NODE` lists them.'
      : 'Check that the function that holds the lock finishes. Restarting its node releases the lock.',
    peer: isShared ? undefined : holder,
    ...timeoutTiming(waitedMs),
  })
}
