// What docs/guarantees/actors.md and its guides promise about an actor's data. The model knows nothing of records, locks
// or retries. It is told when a turn starts and ends, and when the store accepts an instance's commit.
import { isDeepStrictEqual } from 'node:util'
import { type Script, type Step, taskKeyOf } from './program.ts'

export interface Task {
  readonly scheduledBy: number
  readonly at: number
}

/** Everything that outlives an instance. Each value that a turn writes is that turn's id. */
export interface Data {
  readonly state: readonly number[]
  readonly storage: Readonly<Record<string, number>>
  readonly alarm: number | null
  /** By key. A background task stays here after it has finished, because no turn completes it. */
  readonly tasks: Readonly<Record<string, Task>>
  /** The number of handled messages by client, which the actor keeps in `connection.data`. */
  readonly connections: Readonly<Record<string, number>>
}

const INITIAL: Data = { state: [], storage: {}, alarm: null, tasks: {}, connections: {} }

/** Why a turn runs. */
export type Cause =
  | { readonly kind: 'call'; readonly caller: string; readonly number: number }
  | { readonly kind: 'onMessage'; readonly client: string; readonly number: number }
  | { readonly kind: 'onConnect' | 'onReattach' | 'onClose'; readonly client: string }
  | { readonly kind: 'task'; readonly key: string }
  /** `outdatedKey` is the key of the calling run, if other code has replaced or canceled its task. */
  | { readonly kind: 'runExclusive'; readonly outdatedKey?: string | undefined }
  | { readonly kind: 'onStart' | 'onStop' | 'onAlarm' }

/** The effect of a hook itself, before the actor's code runs. */
function enter(data: Data, cause: Cause): Data {
  const { connections } = data
  switch (cause.kind) {
    case 'onAlarm':
      return { ...data, alarm: null }
    case 'task':
      return { ...data, tasks: without(data.tasks, cause.key) }
    case 'onConnect':
      return { ...data, connections: { ...connections, [cause.client]: 0 } }
    case 'onMessage':
      return { ...data, connections: { ...connections, [cause.client]: (connections[cause.client] ?? 0) + 1 } }
    case 'onClose':
      return { ...data, connections: without(connections, cause.client) }
    default:
      return data
  }
}

function apply(data: Data, step: Step, id: number): Data {
  switch (step[0]) {
    case 'change':
      return { ...data, state: [...data.state, id] }
    case 'put':
      return { ...data, storage: { ...data.storage, [step[1]]: id } }
    case 'remove':
      return { ...data, storage: without(data.storage, step[1]) }
    case 'alarm':
      return { ...data, alarm: step[1] }
    case 'schedule':
      return { ...data, tasks: { ...data.tasks, [step[1]]: { scheduledBy: id, at: step[2] } } }
    case 'cancel':
      return { ...data, tasks: without(data.tasks, step[1]) }
    default:
      return data
  }
}

function without<T>(record: Readonly<Record<string, T>>, key: string): Record<string, T> {
  const { [key]: _, ...rest } = record
  return rest
}

/** One run of a method, a hook or an exclusive function. */
export class ModelTurn {
  readonly id: number
  readonly instance: ModelInstance
  readonly cause: Cause
  readonly script: Script
  readonly before: Data
  /** What the turn must see now. */
  data: Data
  outcome: 'running' | 'succeeded' | 'failed' = 'running'
  isChange = false
  /** How many of its instance's changes, including its own, the turn may depend on. */
  dependsOn = Number.POSITIVE_INFINITY

  constructor(id: number, instance: ModelInstance, cause: Cause, script: Script) {
    this.id = id
    this.instance = instance
    this.cause = cause
    this.script = script
    this.before = instance.data
    this.data = enter(instance.data, cause)
  }

  /** Nothing that a turn has caused may leave the actor before this is true. */
  get isCommitted(): boolean {
    return this.outcome === 'succeeded' && this.dependsOn <= this.instance.committed
  }

  has(kind: Step[0]): boolean {
    // An outdated run cannot delete its actor.
    const outdatedKey = this.cause.kind === 'runExclusive' ? this.cause.outdatedKey : undefined
    if (kind === 'delete' && outdatedKey !== undefined) return false
    return this.script.some((step) => step[0] === kind)
  }

  /** "An outdated run cannot change its task." */
  changesTask(key: string): boolean {
    if (this.cause.kind === 'runExclusive' && this.cause.outdatedKey === key) return false
    return this.script.some((step) => taskKeyOf(step) === key)
  }

  step(step: Step): void {
    const key = taskKeyOf(step)
    if (key === undefined || this.changesTask(key)) this.data = apply(this.data, step, this.id)
  }

  /** A turn that fails changes nothing. A deletion takes effect when its turn succeeds, and is final for the instance. */
  end(outcome: 'succeeded' | 'failed'): void {
    const { instance } = this
    this.outcome = outcome
    if (outcome === 'failed') return

    if (this.has('delete')) this.data = INITIAL
    this.isChange = !instance.isDeleted && (this.has('delete') || !isDeepStrictEqual(this.data, this.before))
    if (this.isChange) {
      instance.changes.push(this)
      instance.data = this.data
      instance.isDeleted = this.has('delete')
    }
    this.dependsOn = instance.changes.length
  }
}

/** An instance starts from the committed data, and its turns run ahead of their commits. */
export interface ModelInstance {
  data: Data
  isDeleted: boolean
  readonly changes: ModelTurn[]
  /** How many of the changes are committed. */
  committed: number
}

/** One id's committed data. Methods throw if a promise is broken. */
export class ModelActor {
  data = INITIAL
  /** Whether the last change was a deletion. */
  isDeleted = false
  deletions = 0
  /** The turn in which a call has changed the data, by call number. */
  readonly applied = new Map<number, ModelTurn>()
  /** How many messages were handled by client, even if the client has gone. */
  readonly handled = new Map<string, number>()
  /** The turns whose background tasks have succeeded at least once. */
  readonly finishedTasks = new Set<number>()
  /** The turns whose foreground tasks may have failed, and may therefore wait for a retry. */
  readonly failedTasks = new Set<number>()
  /** How often the task of each turn has started. */
  readonly taskRuns = new Map<number, number>()
  /** The keys whose replacements may inherit a delay after a crash. */
  readonly suspectKeys = new Set<string>()
  readonly #lastCalls = new Map<string, number>()

  /** The keys of the tasks that must still run. */
  get pendingTasks(): string[] {
    return Object.entries(this.data.tasks).flatMap(([key, task]) =>
      this.finishedTasks.has(task.scheduledBy) ? [] : key,
    )
  }

  get isEmpty(): boolean {
    return this.pendingTasks.length === 0 && isDeepStrictEqual({ ...this.data, tasks: {} }, INITIAL)
  }

  /** @param hasData false if the actor is known to have forgotten its finished tasks too */
  start(hasData: boolean): ModelInstance {
    if (!hasData && this.isEmpty) this.data = INITIAL
    return { data: this.data, isDeleted: false, changes: [], committed: 0 }
  }

  /** The store has accepted the first `count` changes of an instance, atomically. */
  commit(instance: ModelInstance, count: number): void {
    for (const turn of instance.changes.slice(instance.committed, count)) {
      if (turn.before !== this.data) throw new Error(`turn ${turn.id} overwrote another instance's change`)
      this.#checkOrder(turn)
      this.data = turn.data
      this.isDeleted = turn.has('delete')
      if (this.isDeleted) this.deletions++
      instance.committed++
    }
  }

  /** `node.deleteActor` runs no turn of the class. */
  delete(instance: ModelInstance | undefined): void {
    this.data = INITIAL
    this.isDeleted = true
    this.deletions++
    if (instance !== undefined) instance.isDeleted = true
  }

  #checkOrder(turn: ModelTurn): void {
    const { cause } = turn
    if (cause.kind === 'call') {
      // "A call changes the state once", and "calls from one node run in the order in which they were made".
      const last = this.#lastCalls.get(cause.caller) ?? 0
      if (cause.number <= last) throw new Error(`call ${cause.number} changed the data after call ${last}`)
      this.#lastCalls.set(cause.caller, cause.number)
      this.applied.set(cause.number, turn)
    }

    if (cause.kind === 'onConnect') {
      if (this.handled.has(cause.client)) throw new Error(`${cause.client} connected twice`)
      this.handled.set(cause.client, 0)
    }

    if (cause.kind === 'onMessage') {
      // "An actor handles a prefix of each socket's messages."
      const last = this.handled.get(cause.client)
      if (last !== cause.number - 1) throw new Error(`message ${cause.number} of ${cause.client} followed ${last}`)
      this.handled.set(cause.client, cause.number)
    }
  }
}
