// Compares what one actor's instances do and see with the model.
import { isDeepStrictEqual } from 'node:util'
import { RECORD_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import type { Put } from '../../../src/store/engine/engine.ts'
import { EPOCH_MS, type SimulatedNode, type World } from '../simulation/simulated-node.ts'
import { type Cause, type Data, ModelActor, type ModelInstance, ModelTurn, type Task } from './model.ts'
import type { Script } from './program.ts'

/** A host logs each kind of problem at most once in this time. */
const LOG_INTERVAL_MS = 1000

/** The `data` of a connection. */
export interface ClientData {
  readonly client: string
  handled: number
}

export interface ObservedWorld extends World {
  /** All turns so far. A turn's id is its position, from 1. */
  readonly turns: ModelTurn[]
  readonly losesHosts: boolean
  check(check: () => void): void
}

/** The model of one actor, and what the application has asked of it. */
export class ActorObserver {
  readonly address: string
  readonly model = new ModelActor()
  readonly instances: InstanceObserver[] = []
  /** The calls and clients that have no answer yet, and may therefore start the actor. */
  readonly requests = new Set<number | string>()
  /** The number of unanswered `deleteActor` calls. */
  deleteRequests = 0
  /** How many commits have left the record without data. */
  emptyCommits = 0
  /** Called after each commit of an instance. */
  onCommit = (_instance: InstanceObserver): void => {}
  readonly #world: ObservedWorld
  /** A write is submitted again if another record has failed its batch. */
  readonly #commits = new WeakMap<Put, () => void>()
  #expires = true

  constructor(world: ObservedWorld, address: string) {
    this.#world = world
    this.address = address
  }

  get record(): Uint8Array | undefined {
    return this.#world.store.read(RECORD_PREFIX + this.address, false)?.bytes
  }

  start(node: SimulatedNode, fence: number): InstanceObserver {
    const { applied, handled, isDeleted } = this.model
    const isWanted = (request: number | string) => !applied.has(request as number) && !handled.has(request as string)
    // "Alarms and closing sockets never start a deleted actor."
    if (isDeleted && ![...this.requests].some(isWanted)) this.#world.violated(`the deleted ${this.address} came back`)
    if (fence <= (this.instances.at(-1)?.fence ?? 0)) this.#world.violated(`the fence ${fence} is not new`)

    // After two lost hosts in a row, an overdue task can count as failed.
    for (const [key, { at, scheduledBy }] of this.instances.length > 0 ? Object.entries(this.model.data.tasks) : []) {
      const mayHaveStarted = EPOCH_MS + at <= node.wallClock() && node.host.find(this.address)?.record.abandonedBy
      if (mayHaveStarted) this.model.failedTasks.add(scheduledBy)
      if (mayHaveStarted && this.#world.losesHosts) this.model.suspectKeys.add(key)
    }

    const instance = new InstanceObserver(this.#world, node, fence, this.model, this.model.start(!this.#expires))
    this.instances.push(instance)
    return instance
  }

  /** A write of the record must contain every turn that has ended. Returns what happens if the store applies it. */
  submitted(node: SimulatedNode, write: Put): () => void {
    const fence = node.host.find(this.address)?.fence
    const instance = this.instances.findLast((each) => each.fence === fence)
    const count = instance?.model.changes.length ?? 0
    const commit = this.#commits.get(write) ?? (() => this.#committed(instance, count, write.ttl !== undefined))
    this.#commits.set(write, commit)
    return commit
  }

  #committed(instance: InstanceObserver | undefined, count: number, expires: boolean): void {
    const { model } = this
    if (instance !== undefined) this.#world.check(() => model.commit(instance.model, count))
    if (instance !== undefined) this.onCommit(instance)
    this.#expires = expires
    if (!expires) return

    this.emptyCommits++
    if (model.isEmpty) return
    if (this.deleteRequests > 0) model.delete(instance?.model)
    else this.#world.violated(`${this.address} has data, but its record expires`)
  }
}

/** The model of one instance. */
export class InstanceObserver {
  readonly node: SimulatedNode
  readonly fence: number
  readonly model: ModelInstance
  readonly turns: ModelTurn[] = []
  /** The id of the last turn that has succeeded. */
  lastTurnId = -1
  readonly #world: ObservedWorld
  readonly #actor: ModelActor
  readonly #runningTasks = new Set<string>()
  readonly #finishedTasks = new Set<number>()
  /** The turns whose background work has not started, with the time at which each ended. */
  readonly #waitingWork = new Map<ModelTurn, number>()
  #running: ModelTurn | undefined
  #lastEnded: { readonly turn: ModelTurn; readonly at: number } | undefined

  constructor(world: ObservedWorld, node: SimulatedNode, fence: number, actor: ModelActor, model: ModelInstance) {
    this.#world = world
    this.#actor = actor
    this.node = node
    this.fence = fence
    this.model = model
  }

  /** Whether the instance is live, and has a turn or a commit in progress. */
  isBusy(address: string): boolean {
    const isLive = this.node.isAlive && this.node.host.find(address)?.fence === this.fence
    return isLive && (this.#running !== undefined || this.model.committed < this.model.changes.length)
  }

  began(cause: Cause, script: Script): ModelTurn {
    const world = this.#world
    const turn = new ModelTurn(world.turns.length + 1, this.model, cause, script)
    world.turns.push(turn)
    this.turns.push(turn)

    const isDue = EPOCH_MS + (turn.before.alarm ?? Number.POSITIVE_INFINITY) <= this.node.wallClock()
    if (cause.kind === 'onAlarm' && !isDue) world.violated(`onAlarm ran with the alarm at ${turn.before.alarm}`)
    if (this.#running !== undefined) world.violated(`turn ${turn.id} started during turn ${this.#running.id}`)
    if (this.model.isDeleted && cause.kind !== 'onStop') world.violated(`${cause.kind} ran after the deletion`)
    // A host can interrupt a turn long before its code notices.
    const task = cause.kind === 'task' ? turn.before.tasks[cause.key] : undefined
    if (task !== undefined && turn.has('sleep')) this.#actor.failedTasks.add(task.scheduledBy)
    this.#running = turn
    return turn
  }

  saw(turn: ModelTurn, seen: Partial<Data>, connections: readonly ClientData[]): void {
    // The manual does not say what `onStop` sees after a deletion, which may be one that is not committed yet.
    const actual = this.model.isDeleted ? {} : turn.cause.kind === 'onStop' ? { state: seen.state } : seen
    const compare = (what: string, found: unknown, expected: unknown): void => {
      if (isDeepStrictEqual(found, expected)) return
      const difference = `${JSON.stringify(found)} instead of ${JSON.stringify(expected)}`
      this.#world.violated(`turn ${turn.id} (${turn.cause.kind}) saw the ${what} ${difference}`)
    }

    for (const [part, value] of Object.entries(actual)) compare(part, value, turn.data[part as keyof Data])
    for (const { client, handled } of connections) compare(`data of ${client}`, handled, turn.data.connections[client])
  }

  ended(turn: ModelTurn, outcome: 'succeeded' | 'failed'): void {
    turn.end(outcome)
    this.#running = undefined
    const task = turn.cause.kind === 'task' ? turn.before.tasks[turn.cause.key] : undefined
    if (outcome === 'failed' && task !== undefined) this.#actor.failedTasks.add(task.scheduledBy)
    if (outcome === 'failed') return
    this.lastTurnId = turn.id
    this.#lastEnded = { turn, at: this.#world.now }
    if (turn.has('background')) this.#waitingWork.set(turn, this.#world.now)
  }

  /** A task runs only if it is committed and due, and has not been replaced, canceled or completed. */
  taskStarted(key: string, scheduledBy: number, attempt: number): void {
    const violated = (what: string): void => this.#world.violated(`the task of turn ${scheduledBy} ran ${what}`)
    // The host sees an async turn end a few microtasks after the model does, and background tasks do not wait for turns.
    const isRace = key.startsWith('background') && this.#lastEnded?.at === this.#world.now
    const candidates = [this.model.data, isRace ? this.#lastEnded?.turn.before : undefined]
    const task = candidates.map((data) => data?.tasks[key]).find((each) => each?.scheduledBy === scheduledBy)
    if (task === undefined || this.#finishedTasks.has(scheduledBy)) violated('after it was gone')
    else if (EPOCH_MS + task.at > this.node.wallClock()) violated('too early')
    if (!this.#world.turns[scheduledBy - 1]?.isCommitted) violated('before it was committed')
    // "Only a real run counts as an attempt." A host can be lost between recording a run and starting it.
    const runs = (this.#actor.taskRuns.get(scheduledBy) ?? 0) + 1
    this.#actor.taskRuns.set(scheduledBy, runs)
    if (attempt > runs && !this.#world.losesHosts) violated(`as attempt ${attempt} in its run ${runs}`)
    if (this.#runningTasks.has(key)) violated('before the task that it replaced had returned')
    if (key.startsWith('background')) this.#runningTasks.add(key)
    else if (task !== undefined) this.#checkTaskOrder(task, violated)
  }

  /** Foreground tasks run "in the order of due times". A retry is due later than the model knows. */
  #checkTaskOrder({ at }: Task, violated: (what: string) => void): void {
    for (const [key, other] of Object.entries(this.model.data.tasks)) {
      const isWaiting = key.startsWith('foreground') && !this.#actor.failedTasks.has(other.scheduledBy)
      if (isWaiting && !this.#actor.suspectKeys.has(key) && other.at < at)
        violated(`before the earlier task of turn ${other.scheduledBy}`)
    }
  }

  /** Whether other code has replaced or canceled a task, given the turns of its own run. */
  isOutdated(key: string, scheduledBy: number, ownTurns: readonly number[]): boolean {
    return this.turns.some(
      (turn) =>
        turn.id > scheduledBy && turn.outcome === 'succeeded' && !ownTurns.includes(turn.id) && turn.changesTask(key),
    )
  }

  /**
   * "Replacing or canceling a background task aborts its signal", before any later turn. A run that replaces itself
   * continues, so it is checked before its own turn changes anything.
   */
  sawTaskSignal(key: string, scheduledBy: number, { aborted }: AbortSignal): void {
    if (aborted || this.model.data.tasks[key]?.scheduledBy === scheduledBy) return
    this.#world.violated(`the task of turn ${scheduledBy} had a live signal after it was gone`)
  }

  backgroundTaskEnded(key: string, scheduledBy: number, hasSucceeded: boolean): void {
    this.#runningTasks.delete(key)
    if (!hasSucceeded) return
    this.#finishedTasks.add(scheduledBy)
    this.#actor.finishedTasks.add(scheduledBy)
  }

  /** "Background work starts once its method has been committed", and then with a live signal. */
  workStarted(turn: ModelTurn, signal: AbortSignal): void {
    const isFirst = this.#waitingWork.delete(turn)
    if (!isFirst || !turn.isCommitted) this.#world.violated(`the work of turn ${turn.id} started twice or too early`)
    if (signal.aborted && this.node.isAlive) this.#world.violated(`the work of turn ${turn.id} started aborted`)
  }

  /** "The host logs a warning if any work cannot start." @param warnedAt when the host last warned about such work */
  findDroppedWork(warnedAt: number): ModelTurn | undefined {
    return [...this.#waitingWork].find(
      ([turn, endedAt]) => turn.isCommitted && warnedAt < endedAt - LOG_INTERVAL_MS,
    )?.[0]
  }
}
