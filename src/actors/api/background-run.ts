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
   * - `outdated`: other code has done that, so the run can neither change its task nor delete its actor.
   * - `ended`: the run has returned. Timers and listeners that it has left behind are like any other code.
   */
  state: 'current' | 'detached' | 'outdated' | 'ended' = 'current'
  /** The outcome of the run's `deleteSelf()`, which gives the application nothing to await. */
  deletion: Promise<void> | undefined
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
    return id !== this.#id || this.mayDeleteActor(tasks)
  }

  /** An outdated run must not delete its own actor, because that would also delete the task that has replaced it. */
  mayDeleteActor(tasks: object | undefined): boolean {
    return this.state !== 'outdated' || tasks !== this.#tasks
  }

  /** Records that the run's task was replaced or canceled. Returns whether the run must be aborted. */
  taskChanged(by: BackgroundRun | undefined, isCanceled: boolean): boolean {
    this.state = by === this ? 'detached' : 'outdated'
    return isCanceled || by !== this
  }

  /** Abort listeners are a part of the run, so they cannot change its task either. */
  abort(): void {
    withoutContext(() => currentRun.run(this, () => this.#controller.abort()))
  }
}

/** Whether a task has thrown `error` only because its signal aborted. */
export function isAbort(error: unknown, { aborted }: AbortSignal): boolean {
  return aborted && (hasCode(error, 'ERR_ACTOR_STOPPED') || (error instanceof Error && error.name === 'AbortError'))
}
