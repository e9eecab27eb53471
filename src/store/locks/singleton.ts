import type { Clock } from '../../base/clock.ts'
import { LockScope } from '../values/lock-scope.ts'
import type { StoreCore } from '../values/store-core.ts'
import { Candidacy } from './candidacy.ts'
import type { RoleRequest } from './role-request.ts'
import { aborted, type LockHandle, type Roles } from './roles.ts'

/**
 * How long a leaving node keeps the role after a function that has run until its signal aborted. Such a function is the
 * instance's work, but may have left a branch behind, as `Promise.all` does.
 */
const LINGER_MS = 5000

/** Stops a singleton instance. */
export type Stop = (() => unknown) | Disposable | AsyncDisposable

/**
 * Starts a singleton instance, which runs until `signal` aborts. If the function returns a callback or a disposable,
 * that is then used to stop the instance. The instance is not considered stopped until the function's promise has
 * settled.
 */
// biome-ignore lint/suspicious/noConfusingVoidType: a function without a result
export type StartSingleton = (handle: LockHandle) => Promise<unknown> | Stop | void

/** A task that runs on one node in the cluster at a time. Returned by `store.singleton`. */
export interface Singleton extends AsyncDisposable {
  readonly name: string
  /**
   * Whether this node runs the instance, and still has the right to. It checks the lease, so it is also right just after a
   * pause.
   */
  readonly isRunning: boolean

  /**
   * Stops the instance if it is running on this node, and hands it over to another node. This node will not run it
   * again. Resolves when the instance has stopped, and the locks that it has requested have ended. Idempotent.
   */
  close(): Promise<void>
}

export class SingletonImpl implements Singleton {
  readonly name: string
  readonly #start: StartSingleton
  readonly #failed: (error: unknown) => void
  readonly #candidacy: Candidacy
  /** Defined while an instance runs. */
  #request: RoleRequest | undefined
  /** The last instance that has started on this node. */
  #instance: { readonly scope: LockScope; readonly stopped: Promise<unknown> } | undefined

  /** Use `store.singleton`. @param failed called when an instance has failed */
  constructor(core: StoreCore, roles: Roles, name: string, start: StartSingleton, failed: (error: unknown) => void) {
    this.name = name
    this.#start = start
    this.#failed = failed
    const run = (request: RoleRequest): Promise<void> =>
      LockScope.hold(core, request, (scope) => this.#hold(request, scope, core.clock))
    this.#candidacy = new Candidacy(roles, core.clock, ['singleton', name, true], run, failed)
  }

  get isRunning(): boolean {
    return this.#request?.isLost === false
  }

  async close(): Promise<void> {
    const released = this.#candidacy.close()
    // The instance's own code may be inside one of the locks that the release waits for.
    await (this.#instance?.scope.isCurrent ? this.#instance.stopped : released)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #hold(request: RoleRequest, scope: LockScope, clock: Clock): Promise<void> {
    const stopped = scope.run(() => this.#run(request))
    this.#instance = { scope, stopped }
    const worksInCallbacks = await stopped
    // However the instance has stopped, a round that it did not await may still be running.
    await scope.settled()
    const timer = worksInCallbacks ? undefined : clock.after(LINGER_MS, () => request.abort(undefined))
    await request.linger()
    timer?.cancel()
  }

  /** Resolves with whether the function has left its work to timers and callbacks. Nothing tells when those have ended. */
  async #run(request: RoleRequest): Promise<boolean> {
    this.#request = request
    const { fence, signal } = request
    const failure = new AbortController()
    const handle = { fence, signal: request.checkOnRead(AbortSignal.any([signal, failure.signal])) }
    let worksInCallbacks = false

    try {
      const stop = toStopFunction(await this.#start(handle))
      worksInCallbacks = stop !== undefined || !signal.aborted
      await aborted(signal)
      await stop?.()
    } catch (error) {
      if (signal.aborted) {
        // Many functions stop by throwing the signal's abort reason. Any other error comes from their cleanup.
        const { name, cause } = (error ?? {}) as Partial<Error>
        if (error !== signal.reason && cause !== signal.reason && name !== 'AbortError') this.#failed(error)
      } else {
        // Cancel any work that the instance started before it failed.
        failure.abort(error)
        this.#failed(error)
      }
    } finally {
      this.#request = undefined
    }
    return worksInCallbacks
  }
}

/** Returns the function that stops an instance, if `start` returned one. */
function toStopFunction(started: unknown): (() => unknown) | undefined {
  if (typeof started === 'function') return started as () => unknown
  if (typeof started !== 'object' || started === null) return undefined
  const { [Symbol.asyncDispose]: close, [Symbol.dispose]: closeNow } = started as AsyncDisposable & Disposable
  return (close ?? closeNow)?.bind(started)
}
