import { AsyncResource } from 'node:async_hooks'
import { hasCode } from '../../../src/base/errors.ts'
import { type ActorTask, ConnectedActor, type Connection, defineTask, type TaskRun } from '../../../src/index.ts'
import { EPOCH_MS, type SimulatedNode } from '../simulation/simulated-node.ts'
import type { Cause, ModelTurn } from './model.ts'
import type { ClientData, InstanceObserver } from './observer.ts'
import { type Program, type Script, SLOW_MS, type Step, taskKeyOf, WORK_MS } from './program.ts'

const TICK_MS = 1000
const LARGE_REPLY_BYTES = 5000
const STREAM_ITEMS = 3
const BACKGROUND_TASK_MS = 400

type Client = Connection<ClientData>
type TaskData = readonly [scheduledBy: number, script: string]

/** A run of a background task. */
interface Run {
  readonly key: string
  readonly scheduledBy: number
  readonly turnIds: number[]
}

/** The end of a large reply, which can be found in a stored record. */
export function largeReplyMarker(turnId: number): string {
  return `large reply of turn ${turnId}.`
}

/** Only a first attempt fails or is slow, so that alarms and tasks are eventually done. */
function forAttempt(script: Script, attempt: number | undefined): Script {
  const mayFail = ([kind, ms]: Step): boolean => kind === 'throw' || (kind === 'sleep' && ms >= SLOW_MS)
  return script.filter((step) => attempt === 1 || !mayFail(step))
}

/** An actor that runs a program's scripts, and reports what it does and sees. */
export abstract class ScriptedActor extends ConnectedActor<ClientData> {
  override state = { changes: [] as number[] }
  protected abstract readonly program: Program
  protected abstract readonly host: SimulatedNode
  protected abstract readonly observer: InstanceObserver
  readonly #keptData = new Map<string, ClientData>()
  readonly #tasks = new Map<string, ActorTask<TaskData>>()
  readonly #activeRuns = new Set<Run>()
  #isTicking = false

  /** Defines the tasks that the host's version of the class has. */
  protected defineTasks(): void {
    for (const name of ['foreground', 'background']) {
      const background = name === 'background'
      const run = (data: TaskData, task: TaskRun) =>
        background ? this.#runBackgroundTask(data, task) : this.#runTask(data, task)
      if (this.program.missingTasks[this.host.name] !== name)
        this.#tasks.set(name, defineTask(this, name, run, { background }))
    }
  }

  /** Replies with the id of its turn. */
  run(caller: string, number: number, script: Script, reply: 'small' | 'large'): unknown {
    // Some small replies are long enough for a receipt.
    const toReply = (id: number) => [
      id,
      reply === 'large' ? largeReplyMarker(id).padStart(LARGE_REPLY_BYTES) : ' '.repeat(150 * (id % 3)),
    ]
    const id = this.#turn({ kind: 'call', caller, number }, script)
    return typeof id === 'number' ? toReply(id) : id.then(toReply)
  }

  /** A separate method, because hosts estimate durations by method. */
  async work(caller: string, number: number): Promise<unknown> {
    return await this.run(caller, number, [['sleep', WORK_MS], ['change']], 'small')
  }

  /** Yields the id of the last successful turn after each of the next few changes, and then 0. */
  async *watch(): AsyncGenerator<number> {
    for (let item = 0; item < STREAM_ITEMS; item++) {
      const { length } = this.state.changes
      await this.waitForState(() => this.state.changes.length > length)
      yield this.observer.lastTurnId
    }
    yield 0
  }

  override onStart(): unknown {
    this.#isTicking = this.program.ticks
    this.#tick()
    return this.#turn({ kind: 'onStart' }, this.program.hooks.onStart)
  }

  override onStop(): unknown {
    this.#isTicking = false
    return this.#turn({ kind: 'onStop' }, this.program.hooks.onStop)
  }

  override onAlarm(attempt?: number): unknown {
    return this.#turn({ kind: 'onAlarm' }, forAttempt(this.program.hooks.onAlarm, attempt))
  }

  override onConnect(connection: Client): unknown {
    return this.#turn({ kind: 'onConnect', client: this.#dataOf(connection).client }, [])
  }

  override onReattach(connection: Client): unknown {
    return this.#turn({ kind: 'onReattach', client: connection.data.client }, [], [connection.data])
  }

  override onMessage(connection: Client, message: string): unknown {
    const [number, script] = JSON.parse(message) as [number, Script]
    const data = this.#dataOf(connection)
    data.handled++
    return this.#turn({ kind: 'onMessage', client: data.client, number }, script, [data])
  }

  override onClose({ data }: Client): unknown {
    return this.#turn({ kind: 'onClose', client: data.client }, this.program.hooks.onClose)
  }

  #runTask([scheduledBy, script]: TaskData, { attempt, key }: TaskRun): unknown {
    this.observer.taskStarted(key, scheduledBy, attempt)
    return this.#turn({ kind: 'task', key }, forAttempt(JSON.parse(script), attempt))
  }

  async #runBackgroundTask([scheduledBy, script]: TaskData, { attempt, key, signal }: TaskRun): Promise<void> {
    let hasSucceeded = false
    this.observer.taskStarted(key, scheduledBy, attempt)
    const run: Run = { key, scheduledBy, turnIds: [] }
    const runTurn = (steps: Script): unknown => this.#turnOfRun(run, steps)
    this.#activeRuns.add(run)

    try {
      await this.#sleep(BACKGROUND_TASK_MS)
      if (!signal.aborted) {
        await this.runExclusive(() => {
          this.observer.sawTaskSignal(key, scheduledBy, signal)
          return runTurn(forAttempt(JSON.parse(script), attempt))
        })
        hasSucceeded = true
      }

      // A retry has an empty script, and ends the chain.
      const { followUp } = this.program
      if (followUp === 'nothing' || script === '[]') return
      await this.runExclusive(() => runTurn([followUp === 'retry' ? ['schedule', key, 0, []] : ['cancel', key]]))
    } finally {
      this.#activeRuns.delete(run)
      this.observer.backgroundTaskEnded(key, scheduledBy, hasSucceeded)
    }
  }

  #turnOfRun({ key, scheduledBy, turnIds }: Run, script: Script): number | Promise<number> {
    const outdatedKey = this.observer.isOutdated(key, scheduledBy, turnIds) ? key : undefined
    try {
      return this.#turn({ kind: 'runExclusive', outdatedKey }, script)
    } finally {
      turnIds.push((this.observer.turns.at(-1) as ModelTurn).id)
    }
  }

  #taskOf(key: string): ActorTask<TaskData> | undefined {
    return this.#tasks.get(key.split(' ')[0] as string)
  }

  #dataOf(connection: Client): ClientData {
    const data = this.#keptData.get(connection.id) ?? connection.data
    if (this.program.keepsData) this.#keptData.set(connection.id, data)
    return data
  }

  #tick(): void {
    if (!this.#isTicking) return
    const { signal } = this
    this.host.after(TICK_MS, () => {
      if (signal.aborted || !this.#isTicking) return
      this.broadcast(`tick ${this.observer.lastTurnId}`)
      this.#tick()
    })
  }

  /** Runs a script, synchronously if it can, and returns the id of the turn. */
  #turn(cause: Cause, script: Script, connections: readonly ClientData[] = []): number | Promise<number> {
    const isInThisVersion = (step: Step): boolean => {
      const key = taskKeyOf(step)
      return key === undefined || this.#taskOf(key) !== undefined
    }
    const turn = this.observer.began(cause, script.filter(isInThisVersion))
    const alarm = this.alarm === null ? null : this.alarm - EPOCH_MS
    this.observer.saw(turn, { state: this.state.changes, alarm }, connections)
    return this.#continue(turn, 0)
  }

  #continue(turn: ModelTurn, index: number): number | Promise<number> {
    const step = turn.script[index]
    if (step === undefined) {
      this.observer.ended(turn, 'succeeded')
      return turn.id
    }
    if (step[0] === 'throw') this.#fail(turn, new RangeError(`turn ${turn.id} throws`))

    turn.step(step)
    const waiting = this.#step(turn, step)
    if (waiting === undefined) return this.#continue(turn, index + 1)

    // An interrupted turn has failed, although its code could continue.
    const { signal } = this
    return waiting.then(() => (signal.aborted ? this.#fail(turn, signal.reason) : this.#continue(turn, index + 1)))
  }

  #fail(turn: ModelTurn, error: unknown): never {
    this.observer.ended(turn, 'failed')
    throw error
  }

  /** While a task that the host's code lacks is due, "other tasks run, but fail if they call `deleteSelf()`". */
  #delete(turn: ModelTurn): void {
    try {
      this.deleteSelf()
    } catch (error) {
      const isTask = turn.cause.kind === 'task' || turn.cause.kind === 'runExclusive'
      if (isTask && Object.keys(turn.before.tasks).some((key) => this.#taskOf(key) === undefined))
        this.#fail(turn, error)
      throw error
    }
  }

  #step(turn: ModelTurn, step: Step): Promise<void> | void {
    switch (step[0]) {
      case 'change':
        return void this.state.changes.push(turn.id)
      case 'put':
        return this.storage.put(step[1], turn.id)
      case 'remove':
        return this.storage.delete(step[1])
      case 'alarm':
        return this.setAlarm(step[1] === null ? null : EPOCH_MS + step[1])
      case 'schedule':
        return void this.#taskOf(step[1])?.schedule([turn.id, JSON.stringify(step[3])], {
          key: step[1],
          at: EPOCH_MS + step[2],
        })
      case 'cancel':
        return this.#taskOf(step[1])?.cancel(step[1])
      case 'delete':
        return this.#delete(turn)
      case 'broadcast':
        return this.broadcast(`turn ${turn.id}`)
      case 'read':
        return this.#read(turn)
      case 'sleep':
        return this.#sleep(step[1])
      case 'timer':
        // A real timer keeps the async context, but a simulated one does not.
        return this.host.after(
          step[1],
          AsyncResource.bind(() => void this.#runLater(turn, step[2])),
        )
      case 'background':
        return void this.runInBackground(async (signal) => {
          this.observer.workStarted(turn, signal)
          await this.#sleep(step[1])
          await this.#runLater(turn, step[2])
        })
    }
  }

  async #read(turn: ModelTurn): Promise<void> {
    const connections = this.connections.map(({ data }) => data)
    try {
      const storage = Object.fromEntries(await this.storage.list<number>())
      this.observer.saw(turn, { storage }, connections)
    } catch (error) {
      if (!hasCode(error, 'ERR_TIMEOUT') && !hasCode(error, 'ERR_ACTOR_STOPPED')) throw error
    }
  }

  /** The timers and background work that a task's run has started are a part of that run until it returns. */
  #runLater(startedBy: ModelTurn, script: Script): Promise<number> {
    return this.runExclusive(() => {
      const run = [...this.#activeRuns].find(({ turnIds }) => turnIds.includes(startedBy.id))
      return run === undefined ? this.#turn({ kind: 'runExclusive' }, script) : this.#turnOfRun(run, script)
    })
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.host.after(ms, resolve))
  }
}
