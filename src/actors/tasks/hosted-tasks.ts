// The scheduler of one live actor's tasks. The tasks themselves are in the actor's storage (see `task-store.ts`).
//
// The scheduler is in one of three states:
//
//   asleep    `#pass` is undefined, and `#nextPassAt` is NEVER. A change, a wake or the end of a run requests a pass.
//   waiting   `#pass` is undefined, and a timer starts the next pass at `#nextPassAt`.
//   passing   `#pass` is defined. Requests only lower `#nextPassAt`, and the timer is set when the pass ends.
//
// A task is in one of four:
//
//   stored    It is only in the storage. Every task returns here when its run fails or its actor stops.
//   loaded    A pass has read it. Turns run meanwhile, so the copy is void once its id is in `Pass.changedIds`.
//   running   A foreground task is a turn. A background task is in `#running`, and holds a slot until its code returns.
//   detached  A background run is still in `#running`, but its outcome no longer affects the stored task. Either its
//             signal has aborted, or it has replaced its own task and is in `#rescheduled`.
//
// Invariants:
//
// - A task starts only after the turn that scheduled it is committed, so a rolled-back turn has no side effects.
// - A foreground task is deleted in the same commit as its changes, so it takes effect once. A background task is
//   deleted after its run, so it runs at least once.
// - An instance has at most one run per id. A replacement waits until the detached run has returned.
// - The stored wake time is never later than the earliest task, because it is all that hosts know about a stopped
//   actor. A change can only lower it. Only a pass, which has read both queues, can raise it.
import { withoutContext } from '../../base/async-context.ts'
import type { Timer } from '../../base/clock.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { defaultLimits } from '../../base/limits.ts'
import { setLatest } from '../../base/maps.ts'
import { encodeValue, restoreValue } from '../../calls/wire.ts'
import { type BackgroundHost, BackgroundWork } from '../background.ts'
import type { HostEnvironment } from '../environment.ts'
import type { HostedClass } from '../hosted-class.ts'
import type { ActorLifetime } from '../lifetime.ts'
import type { ActorRecord } from '../record.ts'
import type { HostedStorage, StorageOwner } from '../storage.ts'
import { backgroundTaskRun, EXCLUSIVE, START, stoppedError, type Turn, type TurnEffect } from '../turn.ts'
import type { TaskBackend, TaskDefinition } from './backend.ts'
import { BACKGROUND, FOREGROUND, type Queue, splitTaskId, taskId } from './format.ts'
import { type LoadedTask, TaskStore } from './task-store.ts'
import { type TaskStep, TaskTurns, type TurnQueue } from './task-turns.ts'

/** The most tasks that a pass loads from one queue. */
const BATCH_TASKS = 32
/** The most ids for which an instance remembers what has scheduled them. */
const MAX_ORIGINS = 1000
/** The delay of a pass that only tidies up, or that follows a failed one. */
const LAZY_PASS_MS = 1000
/** The longest timer, because the wall clock can jump. */
const MAX_TIMER_MS = 10_000
const MIN_RETRY_DELAY_MS = 1000
const MAX_RETRY_DELAY_MS = 60_000
const NEVER = Number.POSITIVE_INFINITY

/** The parts of an `Activation` that its tasks use. */
interface Instance extends StorageOwner, TurnQueue {
  readonly type: HostedClass
  readonly fence: number
  readonly signal: AbortSignal
  readonly storage: HostedStorage
  readonly isDeleted: boolean
  ensureLifetime(): ActorLifetime
}

/** What has changed since a pass began to read. */
interface Pass {
  readonly changedIds: Set<string>
  earliest: number
  earliestInForeground: number
}

/**
 * The tasks of a live actor. It holds only running tasks in memory. A *pass* reads the front of both queues, corrects
 * the wake time, waits until everything that it has seen is committed, and runs the tasks that are due. Passes run
 * outside turns, one at a time, so their reads do not block methods.
 */
export class HostedTasks implements TaskBackend {
  readonly definitions = new Map<string, TaskDefinition>()
  readonly #activation: Instance
  readonly #host: BackgroundHost
  readonly #record: ActorRecord
  readonly #store: TaskStore
  readonly #turns: TaskTurns
  /** The background runs, by id. */
  readonly #running = new Map<string, AbortController>()
  /** The signals of the runs that have replaced their own task. They continue, but no longer own the stored task. */
  readonly #rescheduled = new WeakSet<AbortSignal>()
  /** By id: the tasks that `onStart` has scheduled past the next idle stop, and those that work may be waiting for. */
  #origins: Map<string, typeof START | typeof EXCLUSIVE> | undefined
  /** The running turn's changes: the new due time by id, or `NEVER` for a cancellation. */
  #changes: Map<string, number> | undefined
  /** No task is due before this time. Undefined until the first pass has read the queues. */
  #wakeAt: number | undefined
  #pass: Pass | undefined
  #nextPassAt = NEVER
  #timer: Timer | undefined
  /** Stale entries tend to come in runs, so after finding one, the next pass checks a whole batch. */
  #hasFoundStale = false
  /** How many more tasks of each queue may have been running when the previous host was lost. */
  readonly #suspects: Record<Queue, number>

  constructor(activation: Instance, host: BackgroundHost, record: ActorRecord) {
    this.#activation = activation
    this.#host = host
    this.#record = record
    this.#store = new TaskStore(activation, record, host.environment)
    this.#turns = new TaskTurns(activation, host.environment.clock)
    const [foreground, background] = record.wasAbandoned ? [BATCH_TASKS, slotsOf(host.environment)] : [0, 0]
    this.#suspects = { [FOREGROUND]: foreground, [BACKGROUND]: background }
    this.#wakeAt = record.storageId === undefined ? NEVER : undefined
  }

  /** Whether a pass is running or about to start. */
  get isBusy(): boolean {
    return this.#pass !== undefined || (this.#nextPassAt !== NEVER && this.#nextPassAt <= this.now())
  }

  now(): number {
    return this.#host.environment.wallClock()
  }

  // What turns call

  schedule({ name, isBackground }: TaskDefinition, key: string, value: unknown, dueAt: number): void {
    const [turn, changes] = this.#joinTurn()
    if (turn.deletesActor || this.#activation.isDeleted) throw this.#deletionError()

    const id = taskId(name, key)
    const data = encodeValue(value, this.#host.environment.types).bytes
    this.#store.put(this.#store.inTurn, isBackground ? BACKGROUND : FOREGROUND, { id, dueAt, failures: 0, data })
    changes.set(id, dueAt)

    const outlastsInstance = turn.name === START && dueAt - this.now() >= this.#activation.type.idleTimeout
    if (outlastsInstance || (turn.name === EXCLUSIVE && isBackground)) {
      this.#origins ??= new Map()
      setLatest(this.#origins, id, outlastsInstance ? START : EXCLUSIVE, MAX_ORIGINS)
    } else this.#origins?.delete(id)
  }

  cancel(name: string, key: string): void {
    const [, changes] = this.#joinTurn()
    const id = taskId(name, key)
    if (this.#record.storageId === undefined && !changes.has(id)) return
    this.#store.delete(this.#store.inTurn, id)
    changes.set(id, NEVER)
  }

  /** Called before the running turn asks to delete the actor. @throws TsunagiError `ERR_UNSUPPORTED` */
  checkDeletion(): void {
    for (const dueAt of this.#changes?.values() ?? []) if (dueAt !== NEVER) throw this.#deletionError()
  }

  #deletionError(): TsunagiError {
    const message = `${this.#activation.address} cannot both schedule a task and be deleted, which deletes its tasks`
    return new TsunagiError('ERR_UNSUPPORTED', `${message}. Call deleteSelf() at the end of the task instead`)
  }

  #joinTurn(): [Turn, Map<string, number>] {
    const { address, isStopped, turn } = this.#activation
    if (isStopped) throw stoppedError(address)
    if (turn === undefined) {
      const message = `the tasks of ${address} can change only while a method or a hook runs`
      throw new TsunagiError('ERR_UNSUPPORTED', `${message}: use runExclusive() in timers, streams and background work`)
    }

    if (this.#changes === undefined) {
      this.#changes = new Map()
      turn.addEffect(this.#effectOf(turn, this.#changes))
    }
    return [turn, this.#changes]
  }

  #effectOf({ queuedBy }: Turn, changes: ReadonlyMap<string, number>): TurnEffect {
    const outdated: AbortController[] = []
    return {
      keep: () => {
        this.#changes = undefined
        for (const [id, dueAt] of changes) {
          const run = this.#running.get(id)
          if (run !== undefined && run.signal === queuedBy && dueAt !== NEVER) this.#rescheduled.add(run.signal)
          else if (run !== undefined) outdated.push(run)
          this.#changed(id, dueAt)
          // The task may have been the earliest one, which would leave the wake time too early.
          this.#requestPass(Math.min(dueAt, this.now() + LAZY_PASS_MS))
        }
        return false
      },
      rollBack: () => (this.#changes = undefined),
      // The next turn must not see a live signal. If the commit fails, the actor stops, which aborts the run anyway.
      ended: () => {
        for (const controller of outdated) withoutContext(() => controller.abort())
      },
    }
  }

  /** Each change rewrites the wake time, so that a merge keeps the key even if the other side has deleted it. */
  #changed(id: string, dueAt: number): void {
    if (this.#pass !== undefined) {
      this.#pass.changedIds.add(id)
      this.#pass.earliest = Math.min(this.#pass.earliest, dueAt)
      if (this.#definitionOf(id)?.isBackground === false)
        this.#pass.earliestInForeground = Math.min(this.#pass.earliestInForeground, dueAt)
    }
    this.#setWakeTime(Math.min(this.#wakeAt ?? 0, dueAt))
  }

  #setWakeTime(time: number): void {
    this.#wakeAt = time
    this.#record.setWakeTime(time === NEVER ? null : time)
  }

  // Passes

  /** Called after `onStart`. The wake time would do, but it can be late after a merge or a restored backup. */
  started(): void {
    if (this.#record.storageId !== undefined) this.#requestPass(0)
  }

  /** Called when a host has seen that the wake time has come. */
  wake(): void {
    if (this.#record.storageId === undefined) this.#setWakeTime(NEVER)
    else this.#requestPass(0)
  }

  close(): void {
    this.#timer?.cancel()
  }

  #requestPass(time: number): void {
    if (time >= this.#nextPassAt) return
    this.#nextPassAt = time
    if (this.#pass === undefined) this.#wait()
  }

  #wait(): void {
    this.#timer?.cancel()
    if (this.#nextPassAt === NEVER || this.#activation.isStopped) return

    const check = (): void => {
      if (!this.#activation.isRunning || this.#pass !== undefined) return
      if (this.#nextPassAt > this.now()) this.#wait()
      else void this.#runPass()
    }
    const delay = Math.min(MAX_TIMER_MS, this.#nextPassAt - this.now())
    if (delay <= 0) this.#later(check)
    else this.#timer = withoutContext(() => this.#host.environment.clock.after(delay, check))
  }

  #later(work: () => void): void {
    this.#host.environment.later(() => withoutContext(work))
  }

  async #runPass(): Promise<void> {
    const pass: Pass = { changedIds: new Set(), earliest: NEVER, earliestInForeground: NEVER }
    this.#pass = pass
    this.#nextPassAt = NEVER
    try {
      const tasks = this.#guardAgainstCrashes(await this.#findDueTasks(pass), pass)
      if (await this.#record.flush()) await this.#runAll(tasks, pass)
    } catch (error) {
      if (this.#activation.isRunning) this.#host.problems.failed(this.#activation.address, 'reading its tasks', error)
      this.#nextPassAt = this.now() + LAZY_PASS_MS
    }
    this.#pass = undefined
    this.#wait()
  }

  async #findDueTasks(pass: Pass): Promise<LoadedTask[]> {
    const lookahead = this.#hasFoundStale ? BATCH_TASKS : 1
    const freeSlots = slotsOf(this.#host.environment) - this.#running.size
    this.#hasFoundStale = false

    // The stored wake time must reflect all changes before this pass.
    await this.#record.flush()
    const [stored, background, foreground] = await Promise.all([
      this.#store.readWakeTime(),
      this.#readQueue(BACKGROUND, Math.min(BATCH_TASKS, freeSlots), lookahead),
      this.#readQueue(FOREGROUND, BATCH_TASKS, lookahead),
    ])
    if (!this.#activation.isRunning) return []

    const time = Math.min(background.earliest, foreground.earliest, pass.earliest)
    if (pass.changedIds.size === 0 && time === (stored ?? NEVER)) this.#wakeAt = time
    else this.#setWakeTime(time)
    return [...background.due, ...foreground.due]
  }

  /** Loads up to `count` due tasks, deletes stale entries, and requests a pass for the first task that is not due. */
  async #readQueue(queue: Queue, count: number, lookahead: number): Promise<{ earliest: number; due: LoadedTask[] }> {
    const all = await this.#store.list(queue, this.#running.size + BATCH_TASKS + 1)
    const now = this.now()
    // A task that has replaced a running one waits for it. The end of each background run requests a pass.
    const waiting = all.filter(({ id }) => !this.#running.has(id))
    const due = waiting.filter(({ dueAt }) => dueAt <= now).slice(0, count)
    const later = waiting.filter(({ dueAt }) => dueAt > now).slice(0, lookahead)
    const entries = [...due, ...later]
    const tasks = await Promise.all(entries.map((entry) => this.#store.load(entry)))

    for (const [index, { dueAt, id, position }] of entries.entries()) {
      if (tasks[index] !== undefined || !this.#activation.isRunning) continue
      if (dueAt <= now && this.#origins?.get(id) === START)
        this.#host.problems.taskPostponed(this.#activation, splitTaskId(id)[0])
      this.#store.outsideTurn(position, undefined)
      this.#hasFoundStale = true
      this.#requestPass(0)
    }
    this.#requestPass(later[0]?.dueAt ?? NEVER)
    return { earliest: all[0]?.dueAt ?? NEVER, due: tasks.slice(0, due.length).filter((task) => task !== undefined) }
  }

  /**
   * A task that crashes its process would do the same on each next host at once. Recording every start would cost a
   * commit per task, so only the first tasks after the loss of a host are recorded. If that host is lost too, the
   * attempt counts as failed, and its retry is also recorded. Returns the tasks that may run in this pass.
   */
  #guardAgainstCrashes(tasks: readonly LoadedTask[], pass: Pass): LoadedTask[] {
    const allowed: LoadedTask[] = []
    for (const task of tasks) {
      if (!this.#activation.isRunning) break
      const queue = task.position[0] as Queue
      const hasCrashed = this.#record.wasAbandoned && (task.startedBy || NEVER) < this.#activation.fence
      const isSuspect = task.startedBy !== undefined || this.#suspects[queue] > 0
      if (pass.changedIds.has(task.id)) this.#requestPass(0)
      else if (hasCrashed) {
        const error = new TsunagiError(
          'ERR_ACTOR_STOPPED',
          'its host was lost while it ran, so it may crash its process',
        )
        if (!this.#record.isBacklogged) this.#failed(task, error, 0)
        this.#requestPass(0)
      } else if (!isSuspect) allowed.push(task)
      else if (queue === BACKGROUND && this.#isHeldBack(task)) allowed.push(task)
      else {
        // A foreground suspect runs alone, so that no other task takes the blame.
        if (queue === FOREGROUND && allowed.at(-1)?.position[0] === FOREGROUND) break
        this.#store.recordStart(task)
        this.#suspects[queue]--
        allowed.push(task)
        if (queue === FOREGROUND) break
      }
    }
    // Tasks that become due later were not running when the host was lost.
    if (tasks.length === 0) this.#suspects[FOREGROUND] = this.#suspects[BACKGROUND] = 0
    else if (allowed.length < tasks.length) this.#requestPass(0)
    return allowed
  }

  // Running tasks

  async #runAll(tasks: readonly LoadedTask[], pass: Pass): Promise<void> {
    const wereRunning = this.#running.size
    const steps: TaskStep[] = []
    for (const task of tasks) {
      if (!this.#activation.isRunning) return
      if (pass.changedIds.has(task.id)) this.#requestPass(0)
      else if (this.#definitionOf(task.id)?.isBackground === false) steps.push(this.#stepOf(task, pass))
      else this.#runInBackground(task)
    }
    // More tasks may be due than a batch holds, and free slots must not wait for a run to end.
    if (steps.length > 0 || (tasks.length >= BATCH_TASKS && this.#running.size > wereRunning)) this.#requestPass(0)
    if (steps.length > 0) await this.#turns.runSeries(steps)
  }

  #stepOf(task: LoadedTask, pass: Pass): TaskStep {
    return {
      label: `task ${splitTaskId(task.id)[0]}`,
      // A task that has been scheduled for an earlier time must run first, and only the next pass can load it.
      isSkipped: () => pass.changedIds.has(task.id) || pass.earliestInForeground < task.dueAt,
      run: (turn) => {
        turn.addEffect({
          keep: () => {
            this.#succeeded(task)
            return false
          },
          rollBack: () => this.#failed(task, turn.outcome),
        })
        // The task is deleted first, so that it can schedule itself again under the same key.
        this.#store.finish(this.#store.inTurn, task)
        return this.#call(task, this.#activation.signal)
      },
    }
  }

  #runInBackground(task: LoadedTask): void {
    const activation = this.#activation
    if (this.#running.size >= slotsOf(this.#host.environment)) return

    if (this.#isHeldBack(task)) return this.#requestPass(this.now() + LAZY_PASS_MS)

    const lifetime = activation.ensureLifetime()
    const work = (signal: AbortSignal): Promise<void> => this.#attempt(task, signal)
    this.#running.set(task.id, new BackgroundWork(this.#host, activation, lifetime, work, undefined).controller)
  }

  /** Whether a leaving host leaves a background task to the next host. If so, the actor moves as soon as it can. */
  #isHeldBack({ id }: LoadedTask): boolean {
    const { address, type } = this.#activation
    // Background work schedules tasks through `runExclusive`, and may be waiting for them.
    const isNested = this.#origins?.get(id) === EXCLUSIVE
    return this.#host.departure.route('background-task', type, address, isNested) !== 'run'
  }

  async #attempt(task: LoadedTask, signal: AbortSignal): Promise<void> {
    // An aborted task may return early, so it has not succeeded.
    const counts = (): boolean => !signal.aborted && !this.#rescheduled.has(signal) && this.#activation.isRunning
    try {
      if (counts()) await backgroundTaskRun.run(signal, () => this.#call(task, signal))
      // The task must not be gone before the changes that it has asked for are made.
      if (counts()) await this.#turns.afterExclusiveTurns()
      if (!counts()) return
      this.#store.finish(this.#store.outsideTurn, task)
      this.#succeeded(task)
    } catch (error) {
      // A retry rewrites the task's data, and many tasks can fail at once.
      while (counts() && this.#record.isBacklogged) if (!(await this.#record.flush())) return
      if (counts()) this.#failed(task, error)
      else if ((this.#activation.isRunning || this.#rescheduled.has(signal)) && !isAbort(error, signal)) {
        // The task has been replaced or canceled, so no retry will report the error.
        this.#host.problems.failed(this.#activation.address, `task ${splitTaskId(task.id)[0]}`, error)
      }
    } finally {
      this.#running.delete(task.id)
      this.#requestPass(0)
    }
  }

  #definitionOf(id: string): TaskDefinition | undefined {
    return this.definitions.get(splitTaskId(id)[0])
  }

  #call(task: LoadedTask, signal: AbortSignal): unknown {
    const [name, key] = splitTaskId(task.id)
    const run = this.#definitionOf(task.id)?.run
    if (run === undefined) {
      const message = `the class defines no task ${name}. To discard such tasks, define it with an empty function`
      throw new TsunagiError('ERR_NOT_FOUND', message)
    }
    return run(restoreValue(task.data, this.#host.environment.types), { key, attempt: task.failures + 1, signal })
  }

  #succeeded({ id, failures }: LoadedTask): void {
    this.#changed(id, NEVER)
    if (failures > 0) this.#host.problems.taskRecovered(this.#activation.address, splitTaskId(id)[0])
  }

  #failed(task: LoadedTask, error: unknown, startedBy?: 0): void {
    const failures = task.failures + 1
    const dueAt = Math.ceil(this.now()) + Math.min(MAX_RETRY_DELAY_MS, MIN_RETRY_DELAY_MS * 2 ** task.failures)
    this.#store.finish(this.#store.outsideTurn, task)
    this.#store.put(this.#store.outsideTurn, task.position[0] as Queue, { ...task, dueAt, failures, startedBy })
    this.#changed(task.id, dueAt)
    this.#host.problems.taskFailed(this.#activation.address, splitTaskId(task.id)[0], failures, error)
  }
}

/** Whether `error` is how a task that honors its signal ends. */
function isAbort(error: unknown, { aborted }: AbortSignal): boolean {
  return aborted && (hasCode(error, 'ERR_ACTOR_STOPPED') || (error instanceof Error && error.name === 'AbortError'))
}

/** The number of background tasks that one actor may run at a time. */
function slotsOf({ limits }: Pick<HostEnvironment, 'limits'>): number {
  return limits.actorBackgroundTasks ?? defaultLimits.actorBackgroundTasks
}
