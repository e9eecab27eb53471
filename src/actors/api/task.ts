import { OptionError, TsunagiError } from '../../base/errors.ts'
import {
  boolean,
  fn,
  instance,
  rejectSecondArgument,
  rejectUndefinedCondition,
  resolveOptions,
} from '../../base/options.ts'
import { Actor, contextOf } from './actor.ts'
import { rejectEarlyTime, rejectOptionsAsData, rejectTimestampDelay } from './argument-checks.ts'
import type { TaskBackend, TaskDefinition, TaskRun } from './task-backend.ts'
import { checkTaskKey, checkTaskName, MAX_DUE_TIME, newTaskKey } from './task-format.ts'

/** Options of {@link defineTask}. */
export interface TaskOptions {
  /**
   * Whether the task runs outside a turn, like `runInBackground`. It then does not block methods, and must change the
   * actor only through `runExclusive`. Default false.
   */
  readonly background?: boolean | undefined
}

/** Options of {@link ActorTask.schedule}. Without `at` or `delay`, the task is due now. An explicit `undefined` is refused. */
export interface ScheduleOptions {
  /** When the task is due: a date, or milliseconds since 1970. */
  readonly at?: Date | number
  /** Milliseconds until the task is due. */
  readonly delay?: number
  /** Replaces the task that has this name and key, if there is one. At most 512 bytes. Default: a new, random key. */
  readonly key?: string | undefined
}

/** Schedules and cancels an actor's tasks of one name. Returned by {@link defineTask}. */
export interface ActorTask<Data = void> {
  /**
   * Schedules a task, and returns its key. The task is committed with the state if the method succeeds.
   * A background run that other code has replaced or canceled can no longer schedule or cancel its own key.
   *
   * @param data any value that can be sent. It is copied. Pass `undefined` if the task has options but no data.
   * @throws OptionError; EncodeError; TsunagiError `ERR_LIMIT`, or `ERR_UNSUPPORTED` outside a method, a hook or
   *   `runExclusive`, and in a method that deletes the actor
   */
  schedule(data: Data, options?: ScheduleOptions): string
  /**
   * Cancels the task with this key, if there is one and the method succeeds.
   *
   * @throws OptionError; TsunagiError `ERR_LIMIT`, or `ERR_UNSUPPORTED` outside a method, a hook or `runExclusive`
   */
  cancel(key: string): void
}

const SCHEDULE_RULES = {
  at: [checkTime, undefined],
  delay: [checkDelay, undefined],
  key: [checkTaskKey, undefined],
} as const

/**
 * Defines a durable task of an actor. Call it in a field initializer. A scheduled task wakes its actor, survives
 * crashes and deploys, and is retried with exponential backoff until `run` succeeds. Other nodes cannot call it.
 *
 * @param name is stored with each scheduled task, so it must stay the same across deploys
 * @param run runs like a method, unless the task has the `background` option
 * @throws OptionError; TsunagiError `ERR_NAME_TAKEN`
 * @example
 * class Trial extends Actor {
 *   #remind = defineTask(this, 'remind', (email: string) => sendReminder(email))
 *
 *   start(email: string) {
 *     this.#remind.schedule(email, { delay: 86_400_000 })
 *   }
 * }
 */
export function defineTask<Data = void>(
  actor: Actor,
  name: string,
  // biome-ignore lint/suspicious/noExplicitAny: with `unknown`, the type of a task that schedules itself is circular.
  run: (data: Data, task: TaskRun) => any,
  options: TaskOptions = {},
): ActorTask<Data> {
  const tasks = tasksOf(actor)
  const { background } = resolveOptions(options, '{ background }', { background: [boolean, false] })
  const definition: TaskDefinition = { name: checkTaskName(name), run: fn(run, 'run'), isBackground: background }
  if (tasks.definitions.has(name)) throw new TsunagiError('ERR_NAME_TAKEN', `the actor already has a task ${name}`)
  tasks.definitions.set(name, definition)

  return {
    schedule(data, given) {
      const options = given === undefined ? {} : given
      const { at, delay, key = newTaskKey() } = resolveOptions(options, 'options such as { delay }', SCHEDULE_RULES)
      if (at !== undefined && delay !== undefined)
        throw new OptionError('delay', delay, 'no value, because `at` is set')

      if ((at ?? delay) === undefined) rejectUndefinedTime(options)
      if (at !== undefined) rejectEarlyTime('at', at)
      if (delay !== undefined) rejectTimestampDelay(delay)
      if (given === undefined && run.length === 0) rejectOptionsAsData(name, data, run)

      const time = at === undefined ? undefined : (contextOf(actor).fakeTime?.fromDate(at) ?? at)
      const dueAt = time ?? Math.floor(tasks.now()) + Math.ceil(delay ?? 0)
      tasks.schedule(definition, key, data, Math.min(dueAt, MAX_DUE_TIME))
      return key
    },
    cancel(key, ...rest: unknown[]) {
      rejectSecondArgument(rest, 'cancel()', 'Call it once for each key')
      tasks.cancel(name, checkTaskKey(key, 'key'))
    },
  }
}

/** @throws OptionError */
export function tasksOf(actor: Actor): TaskBackend {
  return contextOf(instance<Actor>(actor, 'actor', 'an actor, such as `this`', (it) => it instanceof Actor)).tasks
}

/** A time that is present but undefined, as in `{ at: order.expiresAt }`, would make the task due immediately. */
function rejectUndefinedTime(options: ScheduleOptions): void {
  for (const name of ['at', 'delay'] as const) {
    rejectUndefinedCondition(options, name, 'run the task immediately', 'Pass `delay: 0` if that is intended')
  }
}

function checkTime(value: unknown, option: string): number {
  const time = value instanceof Date ? value.getTime() : value
  if (typeof time === 'number' && Number.isFinite(time)) return Math.max(0, Math.ceil(time))
  throw new OptionError(option, value, 'a date or a timestamp')
}

function checkDelay(value: unknown, option: string): number {
  if (typeof value === 'number' && Number.isFinite(value) && value >= 0) return value
  throw new OptionError(option, value, 'a finite number of milliseconds that is not negative')
}
