import { aborted, Candidacy, type LockHandle, type Roles } from './roles.ts'
import type { StoreCore } from './store-core.ts'

/** Ends an instance of a singleton. */
export type Stop = (() => unknown) | Disposable | AsyncDisposable

/**
 * Starts an instance of a singleton, which runs until `signal` aborts. Then what the function has returned ends it. The
 * instance has ended when the function's promise has settled, too.
 */
// biome-ignore lint/suspicious/noConfusingVoidType: a function without a result
export type StartSingleton = (tenure: LockHandle) => Promise<unknown> | Stop | void

/** An instance that runs on one node of the cluster at a time. `store.singleton` returns one. */
export class Singleton implements AsyncDisposable {
  readonly name: string
  readonly #start: StartSingleton
  readonly #candidacy: Candidacy
  #isRunning = false

  /** Use `store.singleton`. @param failed called when an instance has failed */
  constructor(core: StoreCore, roles: Roles, name: string, start: StartSingleton, failed: (error: unknown) => void) {
    this.name = name
    this.#start = start
    const run = (tenure: LockHandle): Promise<void> => this.#run(tenure)
    this.#candidacy = new Candidacy(roles, core.clock, ['singleton', name], run, failed)
  }

  /** Whether the instance runs on this node. */
  get isRunning(): boolean {
    return this.#isRunning
  }

  /**
   * Ends the instance if it runs here, and hands it over to another node. This node does not run it again. Resolves
   * when the instance has ended. Idempotent.
   */
  close(): Promise<void> {
    return this.#candidacy.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #run({ fence, signal }: LockHandle): Promise<void> {
    this.#isRunning = true
    const failure = new AbortController()
    try {
      const stop = stopOf(await this.#start({ fence, signal: AbortSignal.any([signal, failure.signal]) }))
      await aborted(signal)
      await stop?.()
    } catch (error) {
      // When the signal has aborted, many functions end by its reason.
      if (signal.aborted) return
      // Ends what it has started before.
      failure.abort(error)
      throw error
    } finally {
      this.#isRunning = false
    }
  }
}

/** The function that ends an instance, if `start` has returned one. */
function stopOf(started: unknown): (() => unknown) | undefined {
  if (typeof started === 'function') return started as () => unknown
  if (typeof started !== 'object' || started === null) return undefined
  const { [Symbol.asyncDispose]: close, [Symbol.dispose]: closeNow } = started as AsyncDisposable & Disposable
  return (close ?? closeNow)?.bind(started)
}
