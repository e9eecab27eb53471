import { AsyncLocalStorage } from 'node:async_hooks'
import { types } from 'node:util'
import { TsunagiError } from '../../base/errors.ts'
import type { Changed, Update } from './pending-update.ts'
import type { StoreEntry } from './store-core.ts'

/** One run of an update's function. */
interface Run {
  readonly update: Update
  /** The run whose function has called this update. */
  readonly outer: Run | undefined
  isRunning: boolean
}

/**
 * Runs the functions of updates, and knows whether the current code belongs to one. A write to an update's key waits for
 * that update, so its function would deadlock by waiting for such a write.
 */
export class UpdateFunctions {
  #synchronous: Run | undefined
  /**
   * Follows a run across its `await`s. Before Node.js 24, that slows down all promises of the process, so it is enabled
   * only while an `async` function runs. Other functions that return a promise are bounded by their timeout.
   */
  readonly #storage = new AsyncLocalStorage<Run>()
  #asyncRuns = 0

  /** Whether the current code belongs to the function of any update. */
  get isInside(): boolean {
    return this.#find(() => true) !== undefined
  }

  /** @throws TsunagiError `ERR_UNSUPPORTED` if the current code belongs to the function of an update of this key */
  rejectOwnKey(key: string): void {
    const update = this.#find((it) => it.key === key)
    if (update === undefined) return
    const problem = `${update.name} cannot be written from within its own update function`
    throw new TsunagiError('ERR_UNSUPPORTED', `${problem}: return the new value or deleteKey instead`)
  }

  /** Calls an update's function in the async context of its caller. */
  call(update: Update, entry: StoreEntry | undefined): Changed | Promise<Changed> {
    return update.inCallerContext(() => {
      const before = this.#synchronous
      const run: Run = { update, outer: before ?? this.#storage.getStore(), isRunning: true }
      this.#synchronous = run
      try {
        return types.isAsyncFunction(update.change) ? this.#follow(run, entry) : update.change(entry?.value, entry)
      } finally {
        this.#synchronous = before
      }
    })
  }

  #follow(run: Run, entry: StoreEntry | undefined): Promise<Changed> {
    const result = Promise.resolve(this.#storage.run(run, run.update.change, entry?.value, entry))
    this.#asyncRuns++
    const end = (): void => {
      run.isRunning = false
      if (--this.#asyncRuns === 0) this.#storage.disable()
    }
    result.then(end, end)
    return result
  }

  #find(matches: (update: Update) => boolean): Update | undefined {
    for (let run = this.#synchronous ?? this.#storage.getStore(); run !== undefined; run = run.outer) {
      if (run.isRunning && !run.update.isSettled && matches(run.update)) return run.update
    }
    return undefined
  }
}
