// The scheduler of one live actor's tasks. The tasks themselves are in the actor's storage (see `task-store.ts`).
//
// The scheduler is in one of three states:
//
//   asleep    `#pass` is undefined, and `#nextPassAt` is NEVER. A change, a wake or the end of a run requests a pass.
//   waiting   `#pass` is undefined, and a timer starts the next pass at `#nextPassAt`.
//   passing   `#pass` is defined. Requests only lower `#nextPassAt`, and the timer is set when the pass ends.
//
// A task is in one of three:
//
//   stored    It is only in the storage. Every task returns here when its run fails or its actor stops.
//   loaded    A pass has read it. Turns run meanwhile, so the copy is void once its id is in `Pass.changedIds`.
//   running   A foreground task is a turn. A background task is in `TaskRunner.runs`, and holds a slot until its code
//             returns, even if it has been replaced (see `api/background-run.ts`).
//
// Invariants:
//
// - A task starts only after the turn that scheduled it is committed, so a rolled-back turn has no side effects.
// - A foreground task is deleted in the same commit as its changes, so it takes effect once. A background task is
//   deleted after its run, so it runs at least once.
// - An instance has at most one run per id. A replacement waits until the earlier run has returned.
// - Once other code has replaced or canceled a task, its run can no longer change it.
// - `onStart` never postpones a due task. It runs at every wake, so the task would never run. See `#held`.
// - Only a run counts as an attempt. A task that the class does not define stays as it is (see `task-handover.ts`).
// - The stored wake time is never later than the earliest task, because it is all that hosts know about a stopped
//   actor. A change can only lower it. Only a pass, which has read both queues, can raise it.
import { withoutContext } from '../../base/async-context.ts'
import { pollingClock, type Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { setLatest } from '../../base/maps.ts'
import { encodeValue } from '../../calls/protocol/wire.ts'
import type { BackgroundRun } from '../api/background-run.ts'
import type { TaskBackend, TaskDefinition } from '../api/task-backend.ts'
import {
  BACKGROUND,
  FOREGROUND,
  type ListedEntry,
  type LoadedTask,
  type Queue,
  splitTaskId,
  taskId,
} from '../api/task-format.ts'
import type { ActorRecord } from '../records/record.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import type { Host, LiveActor } from '../runtime/live-actor.ts'
import { MISTAKES } from '../runtime/mistakes.ts'
import { EXCLUSIVE, START, stoppedError, TaskTurn, type Turn, type TurnEffect } from '../runtime/turn.ts'
import type { HostedStorage } from '../storage/storage.ts'
import { CrashGuard, MIN_CRASH_DELAY_MS } from './crash-guard.ts'
import { HANDOVER_INTERVAL_MS, type TaskHandover } from './task-handover.ts'
import { TaskRunner } from './task-runner.ts'
import { type NewTask, TaskStore } from './task-store.ts'
import type { TaskStep } from './task-turns.ts'
import type { WaitingTasks } from './waiting-tasks.ts'

/** The most tasks that a pass loads from one queue. */
const BATCH_TASKS = 32
/** The most ids for which an instance remembers what has scheduled them. */
const MAX_ORIGINS = 1000
/** The delay of a pass that only tidies up, or that follows a failed one. */
const LAZY_PASS_MS = 1000
/** The longest timer, because the wall clock can jump. */
const MAX_TIMER_MS = 10_000
const NEVER = Number.POSITIVE_INFINITY

/** The parts of an `ActorHost` that tasks use. */
export interface TaskHost extends Host {
  readonly classes: ReadonlyMap<string, HostedClass>
  readonly taskHandover: TaskHandover
  readonly waitingTasks: WaitingTasks
}

/** What a pass has found, and what has changed since it began to read. */
interface Pass {
  /** The names of the due tasks that the class does not define. */
  readonly unknownNames: Set<string>
  /** The front of each queue. */
  readonly queues: (readonly ListedEntry[])[]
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
  readonly guard: CrashGuard
  readonly #activation: LiveActor
  readonly #host: TaskHost
  readonly #record: ActorRecord
  readonly #store: TaskStore
  readonly #runner: TaskRunner
  /** The ids of the background tasks from `runExclusive`, which background work may be waiting for. */
  #origins: Map<string, typeof EXCLUSIVE> | undefined
  /**
   * What `onStart` has scheduled for later, by id. A task that would replace a due one stays here until that one has
   * succeeded, or another turn has changed it. If the instance stops first, the due task wakes the next instance, whose
   * `onStart` runs again.
   */
  #held: Map<string, readonly [Queue, NewTask]> | undefined
  /** The running turn's changes: the new due time by id, or `NEVER` for a cancellation. */
  #changes: Map<string, number> | undefined
  /** No task is due before this time. Undefined until the first pass has read the queues. */
  #wakeAt: number | undefined
  #pass: Pass | undefined
  /** From the last pass that has read the queues. */
  #unknownNames: Iterable<string> = []
  /** Whether another host may define one of those tasks. */
  #shouldMove = false
  #nextPassAt = NEVER
  #timer: Timer | undefined
  /** Stale entries tend to come in runs, so after finding one, the next pass checks a whole batch. */
  #hasFoundStale = false

  constructor(activation: LiveActor, host: TaskHost, storage: HostedStorage) {
    const { record } = activation
    this.#activation = activation
    this.#host = host
    this.#record = record
    this.#store = new TaskStore(activation, storage)
    this.#runner = new TaskRunner(activation, this.#store, this)
    const maxSuspects = { [FOREGROUND]: BATCH_TASKS, [BACKGROUND]: host.environment.limits.actorBackgroundTasks }
    this.guard = new CrashGuard(host.environment, activation.fence, record, maxSuspects)
    this.#wakeAt = record.storageId === undefined ? NEVER : undefined
  }

  /** Whether a pass is running or about to start. */
  get isBusy(): boolean {
    return this.#pass !== undefined || (this.#nextPassAt !== NEVER && this.#nextPassAt <= this.now())
  }

  /** Whether a leaving host must release the actor explicitly. Otherwise, its next host would suspect a crash. */
  get needsRelease(): boolean {
    return (this.#wakeAt ?? 0) < this.now() + 2 * MIN_CRASH_DELAY_MS
  }

  /**
   * Whether a task may have crashed the previous host. The actor must then not stop when idle, because releasing its
   * claim would erase the evidence of the crash.
   */
  get hasSuspects(): boolean {
    return this.guard.mayBeSuspect(this.#wakeAt ?? 0)
  }

  get runningCount(): number {
    return this.#runner.count
  }

  get isRunningInBackground(): boolean {
    return this.#runner.runs.size > 0
  }

  now(): number {
    return this.#host.environment.wallClock()
  }

  // Called by turns

  schedule({ name, isBackground }: TaskDefinition, key: string, value: unknown, dueAt: number): void {
    const [turn, changes] = this.#joinTurn()
    const id = taskId(name, key)
    if (turn.queuedBy?.mayChange(this, id) === false) {
      return this.#host.problems.warnOnce(this.#activation.address, MISTAKES.outdatedSchedule(name))
    }
    if (turn.deletesActor || this.#activation.isDeleted) throw this.#deletionError()

    const data = encodeValue(value, this.#host.environment.types).bytes
    const task = { id, dueAt, failures: 0, data, mark: this.#runner.markFor(turn, id, dueAt) }
    const queue = isBackground ? BACKGROUND : FOREGROUND
    // Once `onStart` has canceled a stored task, or replaced it with one that is due now, there is nothing to postpone.
    const mayBeStored =
      turn.name === START && this.#record.storageId !== undefined && (this.#held?.delete(id) || !changes.has(id))
    if (mayBeStored && dueAt > this.now()) {
      this.#held ??= new Map()
      this.#held.set(id, [queue, task])
    } else this.#store.put(this.#store.inTurn, queue, task)
    changes.set(id, dueAt)

    if (turn.name === EXCLUSIVE && isBackground) {
      this.#origins ??= new Map()
      setLatest(this.#origins, id, EXCLUSIVE, MAX_ORIGINS)
    } else this.#origins?.delete(id)
  }

  cancel(name: string, key: string): void {
    const [turn, changes] = this.#joinTurn()
    const id = taskId(name, key)
    if (turn.queuedBy?.mayChange(this, id) === false) return
    if (this.#record.storageId === undefined && !changes.has(id)) return
    this.#store.delete(this.#store.inTurn, id)
    changes.set(id, NEVER)
    if (turn.name === START) this.#held?.delete(id)
  }

  /** The last part of the `onStart` turn. Stores the held tasks that replace no due task. */
  finishStart(): Promise<void> | undefined {
    const held = this.#held
    if (held === undefined) return undefined
    const ids = [...held.keys()]
    return Promise.all(ids.map((id) => this.#store.readDueTime(id))).then((times) => {
      for (const [index, id] of ids.entries()) {
        const entry = held.get(id)
        if (entry === undefined || (times[index] ?? NEVER) <= this.now()) continue
        held.delete(id)
        this.#store.put(this.#store.inTurn, ...entry)
      }
    })
  }

  /** Called when a task has succeeded, and its deletion has joined the next commit. */
  finished(id: string): void {
    const [queue, task] = this.#held?.get(id) ?? []
    if (queue === undefined || task === undefined || this.#activation.isDeleted) return
    this.#held?.delete(id)
    this.#store.put(this.#store.outsideTurn, queue, task)
    this.changed(id, task.dueAt)
    this.#requestPass(task.dueAt)
  }

  /** Called before the running turn asks to delete the actor. @throws TsunagiError `ERR_UNSUPPORTED` */
  checkDeletion(turn: Turn): void {
    // A task that deletes the actor can overtake an earlier task that this host's code lacks, and would delete it too.
    // Failing the deletion lets the actor move to a host that can run both.
    const [unknown] = turn instanceof TaskTurn || turn.queuedBy !== undefined ? this.#unknownNames : []
    if (unknown !== undefined) {
      const message = `${this.#activation.address} cannot be deleted by a task while its task ${unknown} is due`
      throw new TsunagiError('ERR_UNSUPPORTED', `${message}, which this host's code does not define`)
    }
    for (const dueAt of this.#changes?.values() ?? []) if (dueAt !== NEVER) throw this.#deletionError()
  }

  #deletionError(): TsunagiError {
    const message = `${this.#activation.address} cannot both schedule a task and be deleted, which deletes its tasks`
    return new TsunagiError('ERR_UNSUPPORTED', `${message}. Call deleteSelf() at the end of the task instead`)
  }

  #joinTurn(): [Turn, Map<string, number>] {
    const { address, isStopped, runner } = this.#activation
    const turn = runner.current
    if (isStopped) throw stoppedError(address)
    if (turn === undefined) {
      const message = `the tasks of ${address} can change only while a method or a hook runs`
      throw new TsunagiError('ERR_UNSUPPORTED', `${message}: use runExclusive() in timers, streams and background work`)
    }
    turn.rejectIfReadOnly('schedule or cancel a task')

    if (this.#changes === undefined) {
      this.#changes = new Map()
      turn.addEffect(this.#effectOf(turn, this.#changes))
    }
    return [turn, this.#changes]
  }

  #effectOf({ name, queuedBy }: Turn, changes: ReadonlyMap<string, number>): TurnEffect {
    const aborted: BackgroundRun[] = []
    return {
      keep: () => {
        this.#changes = undefined
        for (const [id, dueAt] of changes) {
          if (name !== START) this.#held?.delete(id)
          const run = this.#runner.runs.get(id)
          if (run?.taskChanged(queuedBy, dueAt === NEVER)) aborted.push(run)
          if (dueAt === NEVER) this.guard.forget(id)
          this.#host.problems.tasks.ended(this.#activation.address, id)
          this.changed(id, dueAt)
          // The task may have been the earliest one, which would leave the wake time too early.
          this.#requestPass(Math.min(dueAt, this.now() + LAZY_PASS_MS))
        }
        return false
      },
      rollBack: () => (this.#changes = undefined),
      // The next turn must not see a live signal. If the commit fails, the actor stops, which aborts the run anyway.
      ended: () => {
        for (const run of aborted) run.abort()
      },
    }
  }

  changed(id: string, dueAt: number): void {
    if (this.#pass !== undefined) {
      this.#pass.changedIds.add(id)
      this.#pass.earliest = Math.min(this.#pass.earliest, dueAt)
      if (this.definitionOf(id)?.isBackground === false)
        this.#pass.earliestInForeground = Math.min(this.#pass.earliestInForeground, dueAt)
    }
    this.#setWakeTime(Math.min(this.#wakeAt ?? 0, dueAt))
  }

  #setWakeTime(time: number): void {
    this.#wakeAt = time
    this.#record.setWakeTime(time === NEVER ? null : time)
  }

  // Passes

  /** Called after `onStart`. It does not wait for the stored wake time, which can be too late after a restore. */
  started(): void {
    for (const name of this.definitions.keys())
      this.#host.environment.taskHosts.announce(this.#activation.type.name, name, true)
    this.#host.waitingTasks.started(this.#activation.address, this.definitions)
    if (this.#record.storageId !== undefined) this.#requestPass(0)
  }

  /** Called when a host has seen that the wake time has come. */
  wake(): void {
    if (this.#record.storageId === undefined) this.#setWakeTime(NEVER)
    else this.#requestPass(0)
  }

  /** Called when the actor's last stream or background work has ended. */
  becameMovable(): void {
    if (this.#shouldMove) this.#requestPass(0)
  }

  /** Called periodically, because an instance can define a waiting task at any time. */
  sweep(): void {
    for (const name of this.#unknownNames) if (this.definitions.has(name)) this.#requestPass(0)
  }

  close(): void {
    this.#host.problems.tasks.blocking(this.#activation.address)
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
    else this.#timer = withoutContext(() => pollingClock(this.#host.environment.clock).after(delay, check))
  }

  #later(work: () => void): void {
    this.#host.environment.later(() => withoutContext(work))
  }

  async #runPass(): Promise<void> {
    const pass: Pass = {
      unknownNames: new Set(),
      queues: [],
      changedIds: new Set(),
      earliest: NEVER,
      earliestInForeground: NEVER,
    }
    this.#pass = pass
    this.#nextPassAt = NEVER
    try {
      const tasks = this.#guardAgainstCrashes(await this.#findDueTasks(pass), pass)
      this.#unknownNames = pass.unknownNames
      if (await this.#record.flush()) await this.#runAll(tasks, pass)
      if (this.#activation.isRunning) this.#handleUnknown(pass, tasks.length > 0)
    } catch (error) {
      if (this.#activation.isRunning) this.#host.problems.failed(this.#activation.address, 'reading its tasks', error)
      this.#nextPassAt = this.now() + LAZY_PASS_MS
    }
    this.#pass = undefined
    this.#wait()
  }

  /** Moves the actor to a host that may define its unknown tasks, or else backs off. */
  #handleUnknown({ changedIds, unknownNames }: Pass, hadDueTasks: boolean): void {
    const { address, type } = this.#activation
    const { classes, taskHandover, waitingTasks } = this.#host
    this.#shouldMove = taskHandover.update(address, unknownNames)
    if (unknownNames.size === 0) return waitingTasks.delete(address)

    // Only after a pass that had nothing to do is `#nextPassAt` the time of the next task that the class defines.
    const isIdle =
      !hadDueTasks && changedIds.size === 0 && this.#runner.runs.size === 0 && this.#nextPassAt > this.now()
    const canBackOff = isIdle && !this.#shouldMove && classes.get(type.name) === type
    if (canBackOff && waitingTasks.add(address, unknownNames, this.#nextPassAt)) return
    this.#requestPass(this.now() + HANDOVER_INTERVAL_MS)
  }

  async #findDueTasks(pass: Pass): Promise<LoadedTask[]> {
    const lookahead = this.#hasFoundStale ? BATCH_TASKS : 1
    const freeSlots = this.#host.environment.limits.actorBackgroundTasks - this.#runner.runs.size
    this.#hasFoundStale = false

    // The stored wake time must reflect all changes before this pass.
    await this.#record.flush()
    const [stored, background, foreground] = await Promise.all([
      this.#store.readWakeTime(),
      this.#readQueue(BACKGROUND, Math.min(BATCH_TASKS, freeSlots), lookahead, pass),
      this.#readQueue(FOREGROUND, BATCH_TASKS, lookahead, pass),
    ])
    if (!this.#activation.isRunning) return []

    const time = Math.min(background.earliest, foreground.earliest, pass.earliest)
    if (pass.changedIds.size === 0 && time === (stored ?? NEVER)) this.#wakeAt = time
    else this.#setWakeTime(time)
    return [...background.due, ...foreground.due]
  }

  /** Loads up to `count` due tasks, deletes stale entries, and requests a pass for the first task that is not due. */
  async #readQueue(
    queue: Queue,
    count: number,
    lookahead: number,
    pass: Pass,
  ): Promise<{ earliest: number; due: LoadedTask[] }> {
    const all = await this.#listFront(queue)
    pass.queues.push(all)
    for (const entry of all) this.guard.remember(entry)
    const now = this.now()
    // A task that has replaced a running one waits for it. The end of each background run requests a pass.
    const waiting = all.filter(({ id }) => !this.#runner.runs.has(id))
    const due = waiting.filter(({ dueAt, id }) => dueAt <= now && this.definitionOf(id)).slice(0, count)
    const later = waiting.filter(({ dueAt }) => dueAt > now).slice(0, lookahead)
    // Loading one task per unknown name shows that the name is still in use. Load more only after finding stale
    // entries.
    const unknown = waiting.filter((entry) => this.#isUnknownAndDue(entry, now))
    const oneOfEach = new Map(unknown.map((entry) => [splitTaskId(entry.id)[0], entry])).values()
    const entries = [...due, ...later, ...new Set([...unknown.slice(0, lookahead), ...oneOfEach])]
    const tasks = await Promise.all(entries.map((entry) => this.#store.load(entry)))
    if (!this.#activation.isRunning) return { earliest: NEVER, due: [] }
    if (queue === BACKGROUND) this.#runner.reportBlocking(all, count === 0)

    for (const [index, { id, position }] of entries.entries()) {
      const task = tasks[index]
      if (task !== undefined) {
        if (pass.changedIds.has(id)) continue
        if (this.#isUnknownAndDue(task, now)) pass.unknownNames.add(splitTaskId(id)[0])
        else if (task.failures > 0 || task.mark?.startedBy === 0)
          this.#host.problems.tasks.failing(this.#activation.address, task)
        continue
      }

      this.#store.outsideTurn(position, undefined)
      this.#hasFoundStale = true
      this.#requestPass(0)
    }
    this.#requestPass(later[0]?.dueAt ?? NEVER)
    return { earliest: all[0]?.dueAt ?? NEVER, due: tasks.slice(0, due.length).filter((task) => task !== undefined) }
  }

  /** Lists enough entries for a full batch, not counting running and unknown tasks. */
  async #listFront(queue: Queue): Promise<ListedEntry[]> {
    const wanted = this.#runner.runs.size + BATCH_TASKS + 1
    for (let limit = wanted; ; limit *= 8) {
      const entries = await this.#store.list(queue, limit)
      const now = this.now()
      if (entries.length < limit) return entries
      if (entries.filter((entry) => !this.#isUnknownAndDue(entry, now)).length >= wanted) return entries
    }
  }

  #isUnknownAndDue({ dueAt, id }: ListedEntry, now: number): boolean {
    return dueAt <= now && this.definitionOf(id) === undefined
  }

  /** Acts on the verdicts of the {@link CrashGuard}, and returns the tasks that may run in this pass. */
  #guardAgainstCrashes(tasks: readonly LoadedTask[], pass: Pass): LoadedTask[] {
    const allowed: LoadedTask[] = []
    for (const loaded of this.#activation.isRunning ? tasks : []) {
      const task = this.guard.withHistory(loaded)
      const isForeground = task.position[0] === FOREGROUND
      const verdict = this.guard.judge(task)
      if (pass.changedIds.has(task.id)) this.#requestPass(0)
      else if (verdict === 'crashed' || verdict === 'interrupted' || verdict === 'postponed') {
        if (!this.#record.isBacklogged) this.#runner[verdict](task)
        this.#requestPass(0)
      } else if (verdict === 'run' || (!isForeground && this.#isHeldBack(task))) allowed.push(loaded)
      else if (verdict === 'wait') {
        this.#requestPass(this.now() + LAZY_PASS_MS)
        if (isForeground) break
      } else {
        // A foreground suspect runs alone, so that no other task takes the blame.
        if (isForeground && allowed.at(-1)?.position[0] === FOREGROUND) break
        const marked = this.guard.mark(task)
        this.#store.setMark(task.position, marked.mark)
        allowed.push(marked)
        if (isForeground) break
      }
    }
    return allowed
  }

  // Running tasks

  async #runAll(tasks: readonly LoadedTask[], pass: Pass): Promise<void> {
    const wereRunning = this.#runner.runs.size
    const steps: TaskStep[] = []
    for (const task of tasks) {
      if (!this.#activation.isRunning) return
      if (pass.changedIds.has(task.id)) this.#requestPass(0)
      else if (this.definitionOf(task.id)?.isBackground === false) steps.push(this.#stepOf(task, pass))
      else this.#runInBackground(task)
    }
    // More tasks may be due than a batch holds, and free slots must not wait for a run to end.
    if (tasks.length >= BATCH_TASKS && this.#runner.runs.size > wereRunning) this.#requestPass(0)
    if (steps.length === 0) return

    await this.#runner.turns.runSeries(steps)
    const time = earliestAfter(pass)
    if (this.#activation.isRunning && time > this.now()) this.#setWakeTime(time)
    this.#requestPass(time)
  }

  #stepOf(task: LoadedTask, pass: Pass): TaskStep {
    return {
      label: `task ${splitTaskId(task.id)[0]}`,
      // A task that has been scheduled for an earlier time must run first, and only the next pass can load it.
      isSkipped: () => pass.changedIds.has(task.id) || pass.earliestInForeground < task.dueAt,
      run: (turn) => this.#runner.runInTurn(task, turn),
    }
  }

  #runInBackground(task: LoadedTask): void {
    if (this.#runner.runs.size >= this.#host.environment.limits.actorBackgroundTasks) return
    if (this.#isHeldBack(task)) this.#requestPass(this.now() + LAZY_PASS_MS)
    else this.#runner.runInBackground(task, () => this.#requestPass(0))
  }

  /** Whether a leaving host leaves a background task to the next host. If so, the actor moves as soon as it can. */
  #isHeldBack({ id }: LoadedTask): boolean {
    const { address, type } = this.#activation
    // Background work schedules tasks through `runExclusive`, and may be waiting for them.
    const isNested = this.#origins?.get(id) === EXCLUSIVE
    return this.#host.departure.route('background-task', type, address, isNested) !== 'run'
  }

  definitionOf(id: string): TaskDefinition | undefined {
    return this.definitions.get(splitTaskId(id)[0])
  }
}

/** A lower bound on the due times of the tasks that remain after a pass. This saves reading the queues again. */
function earliestAfter({ changedIds, earliest, queues }: Pass): number {
  const times = queues.map((entries) => {
    // A list that is longer than a batch may be incomplete, so its last entries also stand for the unread ones.
    const next = entries.find(({ id }, index) => index >= BATCH_TASKS || !changedIds.has(id))
    return next?.dueAt ?? NEVER
  })
  return Math.min(earliest, ...times)
}
