import { withoutContext } from '../../base/async-context.ts'
import { TsunagiError } from '../../base/errors.ts'
import { type Deferred, deferred } from '../../base/wait.ts'
import { StoreError } from '../engine/store-error.ts'
import type { HeldRole, LockScope } from '../values/lock-scope.ts'
import type { RoleKind } from './candidates.ts'

/** Describes a role in error messages. */
export const describeRole = (kind: RoleKind, name: string): string => `the ${kind} ${JSON.stringify(name)}`

/** The error with which a leaving node stops a role's holder, or rejects a request for the role. */
export function leavingError(description: string, isHeld: boolean): TsunagiError {
  const outcome = isHeld ? 'must be released' : 'was not acquired'
  return new TsunagiError('ERR_CLOSED', `${description} ${outcome}: this node is leaving`)
}

/** A local request for a role. It lasts from joining the role's queue until leaving it. */
export class RoleRequest implements HeldRole {
  readonly kind: RoleKind
  readonly name: string
  isApplication = false
  gracePeriod = 0
  /** The request may come from the holder of another role, which cannot finish without it. */
  isNested = false
  /** 0 until the role is granted. */
  fence = 0
  isAborted = false
  /** The caller has a `timeout` of 0. */
  isSingleAttempt = false
  isReleased = false
  /** The holder's code has stopped, and only {@link RoleRequest.linger} keeps the role. */
  isLingering = false
  /** Why the role was lost. A holder that was only told to stop still has its role. */
  loss: StoreError | undefined
  /** Defined while the holder's writes are fenced automatically. */
  scope: LockScope | undefined
  readonly #granted = deferred()
  readonly #checkLease: () => void
  #reason: unknown
  /** Defined if `leave()` was the first to abort this request. The next abort resolves it. */
  #dismissed: Deferred<void> | undefined
  /** Created lazily, because most locks are held only briefly. */
  #controller: AbortController | undefined

  /** @param checkLease aborts the request if its lease has ended unnoticed */
  constructor(kind: RoleKind, name: string, checkLease: () => void) {
    this.kind = kind
    this.name = name
    this.#checkLease = checkLease
  }

  /** Resolves when the role is granted. Rejects if the request is aborted first. */
  get granted(): Promise<void> {
    return this.#granted.promise
  }

  get description(): string {
    return describeRole(this.kind, this.name)
  }

  /** Whether the role is lost, even if this process has only just resumed from a pause. */
  get isLost(): boolean {
    this.#checkLease()
    return this.loss !== undefined
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController()
      if (this.isApplication) this.checkOnRead(this.#controller.signal)
    }
    if (this.isAborted) this.#controller.abort(this.#reason)
    return this.#controller.signal
  }

  /**
   * Makes a signal that follows this request check the lease whenever it is read. Code that resumes from a pause runs
   * before any timer could abort the signal.
   */
  checkOnRead(signal: AbortSignal): AbortSignal {
    const isAborted = (): boolean => {
      this.#checkLease()
      return Reflect.get(AbortSignal.prototype, 'aborted', signal)
    }
    const throwIfAborted = (): void => {
      if (isAborted()) throw signal.reason
    }
    return Object.defineProperties(signal, {
      aborted: { get: isAborted, configurable: true },
      throwIfAborted: { value: throwIfAborted, configurable: true, writable: true },
    })
  }

  throwIfLost(): void {
    if (this.isLost) throw this.loss
    if (this.isReleased) throw new StoreError('ERR_LOCK_LOST', `${this.description} is no longer held by this node`)
  }

  grant(fence: number): void {
    this.fence = fence
    this.#granted.resolve()
  }

  abort(reason: unknown): void {
    this.#dismissed?.resolve()
    this.#abort(reason)
  }

  /**
   * Aborts a signal that the holder was given. Its listeners run in the holder's scope, and in no other context. Otherwise
   * a listener that saves the holder's progress would overwrite its successor's.
   */
  abortInScope(controller: AbortController, reason?: unknown): void {
    const abort = (): void => controller.abort(reason)
    withoutContext(() => (this.scope === undefined ? abort() : this.scope.run(abort)))
  }

  /** Aborts the request because its node is leaving. */
  retire(): void {
    if (this.isAborted) return
    this.#dismissed = deferred()
    this.#abort(leavingError(this.description, this.fence > 0))
  }

  /**
   * If the request was retired, waits until it is aborted again, at the latest when its store closes. Until then, work
   * that the holder has not awaited can write, and no successor runs alongside it.
   */
  async linger(): Promise<void> {
    this.isLingering = true
    await this.#dismissed?.promise
    this.isLingering = false
  }

  #abort(reason: unknown): void {
    if (this.isAborted) return
    this.isAborted = true
    this.#reason = reason
    this.#granted.reject(reason)
    if (this.#controller !== undefined) this.abortInScope(this.#controller, reason)
  }
}
