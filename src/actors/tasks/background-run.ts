import { AsyncLocalStorage } from 'node:async_hooks'
import { withoutContext } from '../../base/async-context.ts'
import { hasCode } from '../../base/errors.ts'

/** The run that the calling code belongs to. */
export const currentRun = new AsyncLocalStorage<BackgroundRun>()

/** One run of a background task. Turns continue meanwhile, and can replace or cancel the task. */
export class BackgroundRun {
  /**
   * - `current`: the run's outcome decides whether its task is deleted or retried.
   * - `detached`: the run has replaced or canceled its own task. Its outcome is ignored, but it may do so again.
   * - `replaced`, `canceled`: other code has done that, so the run is *outdated*, and cannot change its task.
   * - `ended`: the run has returned. Timers and listeners that it has left behind are like any other code.
   */
  state: 'current' | 'detached' | 'replaced' | 'canceled' | 'ended' = 'current'
  readonly #tasks: object
  readonly #id: string
  readonly #controller: AbortController

  /** @param tasks the backend of the run's actor, because ids are unique only within an actor */
  constructor(tasks: object, id: string, controller: AbortController) {
    this.#tasks = tasks
    this.#id = id
    this.#controller = controller
  }

  mayChange(tasks: object, id: string): boolean {
    const isOutdated = this.state === 'replaced' || this.state === 'canceled'
    return !isOutdated || tasks !== this.#tasks || id !== this.#id
  }

  /** Deleting the actor would also delete the run's replacement. */
  mayDeleteActor(tasks: object | undefined): boolean {
    return this.state !== 'replaced' || tasks !== this.#tasks
  }

  /** Records that the run's task was replaced or canceled. Returns whether the run must be aborted. */
  taskChanged(by: BackgroundRun | undefined, isCanceled: boolean): boolean {
    if (by === this) this.state = 'detached'
    else this.state = isCanceled ? 'canceled' : 'replaced'
    return isCanceled || by !== this
  }

  /** Abort listeners are a part of the run, so they cannot change its task either. */
  abort(): void {
    withoutContext(() => currentRun.run(this, () => this.#controller.abort()))
  }
}

/** Whether `error` is how a task that honors its signal ends. */
export function isAbort(error: unknown, { aborted }: AbortSignal): boolean {
  return aborted && (hasCode(error, 'ERR_ACTOR_STOPPED') || (error instanceof Error && error.name === 'AbortError'))
}
