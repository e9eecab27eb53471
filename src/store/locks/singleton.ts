import { LockScope } from '../values/lock-scope.ts'
import type { StoreCore } from '../values/store-core.ts'
import { Candidacy } from './candidacy.ts'
import type { RoleRequest } from './role-request.ts'
import { aborted, type LockHandle, type Roles } from './roles.ts'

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
      LockScope.hold(core, request, (scope) => this.#hold(request, scope))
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

  async #hold(request: RoleRequest, scope: LockScope): Promise<void> {
    const stopped = scope.run(() => this.#run(request))
    this.#instance = { scope, stopped }
    await stopped
    // However the instance has stopped, a round that it did not await may still be running.
    await scope.settled()
    await request.linger()
  }

  async #run(request: RoleRequest): Promise<void> {
    this.#request = request
    const { fence, signal } = request
    const failure = new AbortController()
    const handle = { fence, signal: request.checkOnRead(AbortSignal.any([signal, failure.signal])) }

    try {
      const stop = toStopFunction(await this.#start(handle))
      await aborted(signal)
      await stop?.()
    } catch (error) {
      if (signal.aborted) {
        // Many functions stop by throwing the signal's abort reason. Any other error comes from their cleanup.
        const { name, cause } = (error ?? {}) as Partial<Error>
        if (error !== signal.reason && cause !== signal.reason && name !== 'AbortError') this.#failed(error)
        return
      }
      // Cancel any work that the instance started before it failed.
      failure.abort(error)
      this.#failed(error)
    } finally {
      this.#request = undefined
    }
  }
}

/** Returns the function that stops an instance, if `start` returned one. */
function toStopFunction(started: unknown): (() => unknown) | undefined {
  if (typeof started === 'function') return started as () => unknown
  if (typeof started !== 'object' || started === null) return undefined
  const { [Symbol.asyncDispose]: close, [Symbol.dispose]: closeNow } = started as AsyncDisposable & Disposable
  return (close ?? closeNow)?.bind(started)
}
