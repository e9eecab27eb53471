import { withoutContext } from '../../base/async-context.ts'
import { deferred } from '../../base/wait.ts'
import { StoreError } from '../engine/store-error.ts'
import type { HeldRole } from '../values/lock-scope.ts'
import type { RoleKind } from './candidates.ts'

/** A local request for a role. It lasts from joining the role's queue until leaving it. */
export class RoleRequest implements HeldRole {
  readonly kind: RoleKind
  readonly name: string
  isApplication = false
  gracePeriod = 0
  /** 0 until the role is granted. */
  fence = 0
  isAborted = false
  /** The caller has a `timeout` of 0. */
  isSingleAttempt = false
  isReleased = false
  /** Why the role was lost. A holder that was only told to stop still has its role. */
  loss: StoreError | undefined
  readonly #granted = deferred()
  readonly #checkLease: () => void
  #reason: unknown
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

  /** Describes the role in error messages. */
  get description(): string {
    return `the ${this.kind} ${JSON.stringify(this.name)}`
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
    if (this.isReleased) throw new StoreError('ERR_LOCK_LOST', `${this.description} has stopped on this node`)
  }

  grant(fence: number): void {
    this.fence = fence
    this.#granted.resolve()
  }

  abort(reason: unknown): void {
    if (this.isAborted) return
    this.isAborted = true
    this.#reason = reason
    this.#granted.reject(reason)
    withoutContext(() => this.#controller?.abort(reason))
  }
}
