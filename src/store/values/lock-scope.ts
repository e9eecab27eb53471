// Fences the writes that the application makes under its locks, singletons and services, by following their code across
// `await`s. Called methods, subscribers and listeners run without an async context, so they belong to no scope.
// The exceptions are the `abort` listeners of a role's own signal, and the processes that its code starts.
import { type RoleScope, roleScopes } from '../../base/async-context.ts'
import { errorMessage, hasCode } from '../../base/errors.ts'
import { setImmediate } from '../../base/timers.ts'
import { StoreError } from '../engine/store-error.ts'
import type { StoreCore } from './store-core.ts'

/** A lock, a singleton or a service that has been granted. */
export interface HeldRole {
  readonly kind: string
  readonly fence: number
  readonly isLost: boolean
  /** Set by {@link LockScope.hold} until the scope ends. */
  scope: LockScope | undefined
  /** @throws StoreError `ERR_LOCK_LOST` if this node knows that it no longer holds the role */
  throwIfLost(): void
}

const NO_SCOPES: readonly LockScope[] = []

/**
 * The scopes that have not ended, and the open stores that have a scope that stays fenced. Before Node.js 24, an enabled
 * storage slows down every promise in the process, so {@link roleScopes} is enabled only while it has users.
 */
const users = new Set<LockScope | StoreCore>()

/** The scopes of all stores that enclose the calling code. */
const enclosingScopes = (): readonly LockScope[] =>
  (users.size > 0 && (roleScopes.getStore() as LockScope | undefined)?.chain) || NO_SCOPES

function removeUser(user: LockScope | StoreCore): void {
  users.delete(user)
  if (users.size === 0) roleScopes.disable()
}

/** The application's code under one grant of a role. */
export class LockScope implements RoleScope {
  readonly core: StoreCore
  readonly role: HeldRole
  /** The scopes whose code has requested this role, followed by this one. */
  readonly chain: readonly LockScope[]
  readonly #pendingWrites = new Set<Promise<unknown>>()
  #pendingLocks: Set<Promise<unknown>> | undefined
  /** `settling` is the wait for the writes and locks that the code has left behind. The role is released once `ended`. */
  #state: 'running' | 'settling' | 'ended' = 'running'
  /** A write can be rejected before this node learns that it has lost the role. */
  #isLost = false

  /**
   * Calls `use`, which passes the application's code to {@link LockScope.run}. Settles once `use` and the writes of that
   * code have settled, because releasing the role earlier would make a write fail only for not being awaited.
   */
  static async hold<T>(core: StoreCore, role: HeldRole, use: (scope: LockScope) => Promise<T> | T): Promise<T> {
    const scope = new LockScope(core, role)
    users.add(scope)
    role.scope = scope
    try {
      return await use(scope)
    } finally {
      scope.#state = 'settling'
      scope.#isLost ||= role.isLost
      if (scope.#pendingWrites.size > 0 || scope.#hasLocks) await scope.settled()
      scope.#end()
    }
  }

  private constructor(core: StoreCore, role: HeldRole) {
    this.core = core
    this.role = role
    this.chain = [...enclosingScopes().filter((outer) => outer.#fencesNewLocks), this]
  }

  /**
   * The timers that a lock's function leaves behind are like any other code, unless the lock was lost: the first rejected
   * write settles a `Promise.all`, whose other branches go on. A singleton or a service typically works in timers, and its
   * last round may still be going.
   */
  get isFenced(): boolean {
    return this.#state === 'running' || this.#isLost || this.role.kind === 'singleton'
  }

  /** Whether the calling code runs under a role that this node has not released. */
  static get isInsideRole(): boolean {
    return enclosingScopes().some((scope) => scope.#state !== 'ended')
  }

  /** Whether the calling code runs in this scope. */
  get isCurrent(): boolean {
    return enclosingScopes().includes(this)
  }

  run<T>(code: () => T): T {
    // A process can outlive the scope that it has inherited.
    return users.size > 0 ? roleScopes.run(this, code) : code()
  }

  /** @throws StoreError `ERR_LOCK_LOST` if this node knows that it no longer holds the role */
  throwIfLost(): void {
    try {
      this.role.throwIfLost()
    } catch (cause) {
      if (this.#state === 'running' || this.role.kind === 'singleton') throw cause
      const advice =
        "This write comes from code that the lock's function left behind. If that is a loop, schedule its next run outside the lock's function"
      throw new StoreError('ERR_LOCK_LOST', `${errorMessage(cause)}. ${advice}`, { cause })
    }
  }

  /** Resolves when the writes that have started, and a singleton's locks, have ended. */
  async settled(): Promise<void> {
    do {
      const locks = this.#hasLocks ? [...(this.#pendingLocks ?? [])] : []
      await Promise.allSettled([...this.#pendingWrites, ...locks])
      // A round that takes one lock after another requests the next one in this turn.
      if (locks.length > 0) await new Promise<void>((resolve) => setImmediate(resolve))
    } while (this.#hasLocks)
  }

  addWrite(write: Promise<unknown>): void {
    this.#pendingWrites.add(write)
    write.then(
      () => this.#pendingWrites.delete(write),
      (error) => {
        this.#pendingWrites.delete(write)
        this.#isLost ||= this.#state !== 'ended' && hasCode(error, 'ERR_LOCK_LOST')
      },
    )
  }

  /**
   * Only a singleton waits for its locks, because their writes carry its token to the end. A lock stops fencing them when
   * its function settles, and would deadlock if that function had requested the same lock for its next run.
   */
  addLock(lock: Promise<unknown>): void {
    if (this.role.kind !== 'singleton') return
    this.#pendingLocks ??= new Set()
    this.#pendingLocks.add(lock)
    const remove = (): unknown => this.#pendingLocks?.delete(lock)
    lock.then(remove, remove)
  }

  /** A role that has been lost protects no lock, so it does not wait for any. */
  get #hasLocks(): boolean {
    return this.#pendingLocks !== undefined && this.#pendingLocks.size > 0 && !this.role.isLost
  }

  /**
   * Whether this scope also fences a lock that its code has just acquired. Once the function has settled, that lock stands
   * alone, so that a loop that schedules its next run recovers from a loss. The exception is a singleton that still holds
   * its role, because it is waiting for that lock.
   */
  get #fencesNewLocks(): boolean {
    if (this.#state === 'running') return true
    return this.#state === 'settling' && this.role.kind === 'singleton' && !this.#isLost && !this.role.isLost
  }

  #end(): void {
    const { core } = this
    this.#state = 'ended'
    this.role.scope = undefined
    this.#isLost ||= this.role.isLost
    if (this.isFenced && !users.has(core) && !core.closed) {
      users.add(core)
      core.onClose(() => removeUser(core))
    }
    removeUser(this)
  }
}

/**
 * The fencing tokens of the store's roles that enclose the calling code. Undefined if there are none.
 *
 * @throws StoreError `ERR_LOCK_LOST`
 */
export function enclosingFences(core: StoreCore): number[] | undefined {
  let fences: number[] | undefined
  for (const scope of enclosingScopes()) {
    if (scope.core !== core || !scope.isFenced) continue
    scope.throwIfLost()
    fences ??= []
    fences.push(scope.role.fence)
  }
  return fences
}

/** Keeps the store's roles that enclose the calling code until a write has settled. Returns the same promise. */
export function holdRolesUntil<T>(core: StoreCore, write: Promise<T>): Promise<T> {
  for (const scope of enclosingScopes()) if (scope.core === core && scope.isFenced) scope.addWrite(write)
  return write
}

/** Keeps the singletons and services that enclose the calling code until a lock has ended. Returns the same promise. */
export function holdSingletonsUntil<T>(lock: Promise<T>): Promise<T> {
  for (const scope of enclosingScopes()) scope.addLock(lock)
  return lock
}
