import { TsunagiError } from '../../base/errors.ts'
import { restoreValue } from '../../calls/protocol/wire.ts'
import { BackgroundRun, currentRun, isAbort } from '../api/background-run.ts'
import type { TaskDefinition } from '../api/task-backend.ts'
import { type CrashMark, type ListedEntry, type LoadedTask, type Queue, splitTaskId } from '../api/task-format.ts'
import { BackgroundWork } from '../runtime/background.ts'
import type { Host, LiveActor } from '../runtime/live-actor.ts'
import type { Turn } from '../runtime/turn.ts'
import { type CrashGuard, crashDelayMs, lingeringMark } from './crash-guard.ts'
import type { TaskStore } from './task-store.ts'
import { TaskTurns } from './task-turns.ts'

const MIN_RETRY_DELAY_MS = 1000
const MAX_RETRY_DELAY_MS = 60_000
/** A run that has kept a due task waiting for this long is reported. */
const BLOCKING_MS = 60_000

/** The parts of `HostedTasks` that its runner uses. */
interface Scheduler {
  readonly guard: CrashGuard
  now(): number
  definitionOf(id: string): TaskDefinition | undefined
  changed(id: string, dueAt: number): void
  finished(id: string): void
}

class HostedRun extends BackgroundRun {
  readonly task: LoadedTask
  /** On the wall clock. */
  readonly startedAt: number

  constructor(scheduler: Scheduler, task: LoadedTask, controller: AbortController) {
    super(scheduler, task.id, controller)
    this.task = task
    this.startedAt = scheduler.now()
  }
}

/** Runs the tasks that one instance's scheduler has chosen, and stores their outcomes. */
export class TaskRunner {
  /** The background runs, by id. */
  readonly runs = new Map<string, HostedRun>()
  readonly turns: TaskTurns
  readonly #activation: LiveActor
  readonly #host: Host
  readonly #store: TaskStore
  readonly #scheduler: Scheduler
  /** The task whose turn is running. */
  #inTurn: LoadedTask | undefined

  constructor(activation: LiveActor, store: TaskStore, scheduler: Scheduler) {
    this.turns = new TaskTurns(activation, activation.host.environment.clock)
    this.#activation = activation
    this.#host = activation.host
    this.#store = store
    this.#scheduler = scheduler
  }

  /** The number of running tasks of both kinds. */
  get count(): number {
    return this.runs.size + (this.#inTurn === undefined ? 0 : 1)
  }

  /**
   * The crash mark for a task that the running turn schedules. A marked task passes its mark on to a repetition or
   * replacement that is due before the mark expires. See `crash-guard.ts`.
   */
  markFor({ queuedBy }: Turn, id: string, dueAt: number): CrashMark | undefined {
    const caller = queuedBy instanceof HostedRun && queuedBy.state !== 'ended' ? queuedBy.task : this.#inTurn
    const parent = this.runs.get(id)?.task ?? caller
    if (parent?.mark === undefined || splitTaskId(parent.id)[0] !== splitTaskId(id)[0]) return undefined
    const mark = lingeringMark(parent.mark, this.#scheduler.now())
    return dueAt < (mark?.until ?? 0) ? mark : undefined
  }

  runInTurn(task: LoadedTask, turn: Turn): unknown {
    this.#inTurn = task
    turn.addEffect({
      keep: () => {
        this.#succeeded(task)
        return false
      },
      rollBack: () => this.#failed(task, turn.outcome),
      ended: () => {
        this.#inTurn = undefined
        if (!turn.isError) this.#scheduler.finished(task.id)
      },
    })
    // The task is deleted first, so that it can schedule itself again under the same key.
    this.#store.finish(this.#store.inTurn, task)
    return this.#call(task, () => this.#activation.context.ensureLifetime().signal)
  }

  runInBackground(task: LoadedTask, onEnd: () => void): void {
    const work = async (signal: AbortSignal): Promise<void> => {
      try {
        await this.#attempt(run, signal)
      } finally {
        run.state = 'ended'
        this.runs.delete(task.id)
        onEnd()
      }
    }
    const { controller } = new BackgroundWork(this.#activation, work, undefined, true)
    const run = new HostedRun(this.#scheduler, task, controller)
    this.runs.set(task.id, run)
  }

  /** A due task is blocked by the run that it has replaced or, if all slots are taken, by the oldest run. */
  reportBlocking(queue: readonly ListedEntry[], isFull: boolean): void {
    const [{ address }, { tasks }] = [this.#activation, this.#host.problems]
    const now = this.#scheduler.now()
    const [oldest] = isFull ? this.runs.values() : []
    for (const { dueAt, id, position } of queue) {
      const run = this.runs.get(id) ?? oldest
      if (run === undefined || run.task.position === position) continue
      const ms = now - Math.max(dueAt, run.startedAt)
      if (ms >= BLOCKING_MS) return tasks.blocking(address, { name: splitTaskId(run.task.id)[0], ms })
    }
    tasks.blocking(address)
  }

  /** Reschedules a task for the end of the backoff that it has inherited from the task that it replaced. */
  postponed(task: LoadedTask): void {
    this.#retry(task, task.dueAt - Math.ceil(this.#scheduler.now()), task.mark)
  }

  /** Retries a task whose last run has lost its host, with the long backoff for crashes. */
  crashed(task: LoadedTask): void {
    const { address } = this.#activation
    const crashes = (task.mark?.crashes ?? 0) + 1
    const delayMs = crashDelayMs(address, task.id, crashes)
    this.#host.problems.crashed(address, `task ${splitTaskId(task.id)[0]}`, delayMs)
    // A lingering mark comes from a run that has finished, and whose outcome has already been counted.
    const failures = task.failures + (task.mark?.until === undefined ? 1 : 0)
    this.#retry({ ...task, failures }, delayMs, { startedBy: 0, crashes })
  }

  /** Retries a task whose actor restarted without a crash during its last run, like any other failed attempt. */
  interrupted(task: LoadedTask): void {
    const error = new TsunagiError('ERR_ACTOR_STOPPED', 'its actor restarted before the outcome was committed')
    this.#failed(task, error, { startedBy: 0, crashes: 0 })
  }

  async #attempt(run: HostedRun, signal: AbortSignal): Promise<void> {
    const { task } = run
    let hasSignal = false
    const getSignal = (): AbortSignal => {
      hasSignal = true
      return signal
    }
    // An aborted task may return early, so it has not succeeded. One that never took its signal cannot have done that.
    const counts = (): boolean =>
      !(hasSignal && signal.aborted) && run.state === 'current' && this.#activation.isRunning
    if (signal.aborted) return
    try {
      try {
        if (counts()) await currentRun.run(run, () => this.#call(task, getSignal))
      } finally {
        // The changes that the run has queued are a part of it, even if it has not awaited them.
        await this.turns.afterExclusiveTurns()
      }
      if (counts() && run.deletion !== undefined) await run.deletion
      if (!counts()) return
      this.#store.finish(this.#store.outsideTurn, task)
      this.#succeeded(task)
      this.#scheduler.finished(task.id)
    } catch (error) {
      // A retry rewrites the task's data, and many tasks can fail at once.
      while (counts() && this.#activation.record.isBacklogged) if (!(await this.#activation.record.flush())) return
      if (counts()) this.#failed(task, error)
      else if ((this.#activation.isRunning || run.state === 'detached') && !isAbort(error, signal)) {
        // The task has been replaced or canceled, so no retry will report the error.
        this.#logFailure(task, error)
      }
    }
  }

  #call({ data, failures, id }: LoadedTask, getSignal: () => AbortSignal): unknown {
    const { run } = this.#scheduler.definitionOf(id) as TaskDefinition
    const [, key] = splitTaskId(id)
    this.#scheduler.guard.forget(id)
    return run(restoreValue(data, this.#host.environment.types), {
      key,
      attempt: failures + 1,
      get signal() {
        return getSignal()
      },
    })
  }

  #succeeded({ id }: LoadedTask): void {
    this.#scheduler.changed(id, Number.POSITIVE_INFINITY)
    this.#host.problems.tasks.ended(this.#activation.address, id)
  }

  #failed(task: LoadedTask, error: unknown, mark = lingeringMark(task.mark, this.#scheduler.now())): void {
    this.#logFailure(task, error)
    const delayMs = Math.min(MAX_RETRY_DELAY_MS, MIN_RETRY_DELAY_MS * 2 ** task.failures)
    this.#retry({ ...task, failures: task.failures + 1 }, delayMs, mark, { error })
  }

  #logFailure({ id }: LoadedTask, error: unknown): void {
    this.#host.problems.failed(this.#activation.address, `task ${splitTaskId(id)[0]}`, error)
  }

  #retry(task: LoadedTask, delayMs: number, mark: CrashMark | undefined, thrown?: { error: unknown }): void {
    const retry = { ...task, dueAt: Math.ceil(this.#scheduler.now()) + delayMs, mark }
    this.#store.finish(this.#store.outsideTurn, task)
    this.#store.put(this.#store.outsideTurn, task.position[0] as Queue, retry)
    if (mark?.startedBy === 0) this.#scheduler.guard.remember(retry)
    this.#scheduler.changed(task.id, retry.dueAt)
    this.#host.problems.tasks.failing(this.#activation.address, retry, thrown)
  }
}
