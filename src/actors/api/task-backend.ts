import { silentLogger } from '../../base/logger.ts'
import { wallClock } from '../../base/timers.ts'
import { encodeValue, restoreValue } from '../../calls/protocol/wire.ts'
import { type TypeCodec, TypeRegistry } from '../../erlang/term/type-registry.ts'
import { type BackgroundRun, currentRun } from './background-run.ts'
import { taskId } from './task-format.ts'

/** Describes one attempt to run a task. */
export interface TaskRun {
  /** The key that the task was scheduled with. It is the same for each attempt, so use it to detect duplicates. */
  readonly key: string
  /** 1 at first, and one more after each attempt that has thrown, or has repeatedly lost its host. */
  readonly attempt: number
  /** Aborts when the actor stops, or when a background task is canceled or replaced by other code. */
  readonly signal: AbortSignal
}

/** The arguments of one call of `defineTask`. */
export interface TaskDefinition {
  readonly name: string
  readonly isBackground: boolean
  readonly run: (data: unknown, task: TaskRun) => unknown
}

/** Holds the tasks of one instance. Its arguments have been validated. */
export interface TaskBackend {
  /** By name. */
  readonly definitions: Map<string, TaskDefinition>
  /** The wall clock. */
  now(): number
  schedule(definition: TaskDefinition, key: string, data: unknown, dueAt: number): void
  cancel(name: string, key: string): void
}

interface MemoryTask {
  readonly definition: TaskDefinition
  readonly key: string
  readonly data: unknown
  readonly dueAt: number
  failures: number
}

/** Copies data as a host would. Only a node knows which classes are registered, so their instances are shared. */
export function copyData(value: unknown): unknown {
  const instances: unknown[] = []
  const instance: TypeCodec<unknown, number> = {
    is: (it) => ![Date, Map, Set, RegExp, ArrayBuffer, Promise].some((type) => it instanceof type),
    encode: (it) => instances.push(it) - 1,
    decode: (index) => instances[index],
  }
  const types = new TypeRegistry({ instance }, '', silentLogger)
  return restoreValue(encodeValue(value, types).bytes, types)
}

/** Imitates a host's turns for the code that `runTasks` starts. Its methods return undefined to any other code. */
export interface ImitatedTurns {
  runExclusive(work: () => unknown): Promise<unknown> | undefined
  afterTurn(work: () => unknown): Promise<unknown> | undefined
  waitForState(poll: (signal: AbortSignal) => Promise<void>, signal: AbortSignal): Promise<void> | undefined
}

/** The tasks of an actor without a host. They run only when a test asks for it. */
export class MemoryTasks implements TaskBackend {
  readonly definitions = new Map<string, TaskDefinition>()
  /** By id, in the order in which they were scheduled. */
  readonly scheduled = new Map<string, MemoryTask>()
  /** The background runs, by id. */
  readonly runs = new Map<string, BackgroundRun>()
  turns: ImitatedTurns | undefined

  now(): number {
    return wallClock()
  }

  schedule(definition: TaskDefinition, key: string, value: unknown, dueAt: number): void {
    this.#replace(taskId(definition.name, key), { definition, key, data: copyData(value), dueAt, failures: 0 })
  }

  cancel(name: string, key: string): void {
    this.#replace(taskId(name, key), undefined)
  }

  #replace(id: string, task: MemoryTask | undefined): void {
    const [caller, run] = [currentRun.getStore(), this.runs.get(id)]
    if (caller?.mayChange(this, id) === false) return

    this.scheduled.delete(id)
    if (task !== undefined) this.scheduled.set(id, task)
    if (run?.taskChanged(caller, task === undefined)) run.abort()
  }
}
