// Refuses arguments that have the right type, but do not mean what their author thinks.
import { OptionError } from '../../base/errors.ts'
import { MIN_TIMESTAMP_MS, rejectArgument } from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { applicationNow } from '../../base/timers.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'

/** Smaller times, such as 0 and 1, are a way to say "now". */
const MIN_MISTAKEN_TIME = 10
/** March 1973 in milliseconds, and the year 5138 in seconds. */
const MAX_MISTAKEN_TIME = 1e11
/** The year 2286. Larger delays, such as `Number.MAX_SAFE_INTEGER`, are meant as "never". */
const MAX_TIMESTAMP_MS = 1e13
const SCHEDULE_OPTIONS = ['at', 'delay', 'key']

/** Refuses a delay or a number of seconds in place of a timestamp, which would be due immediately. */
export function rejectEarlyTime(option: string, time: number): void {
  // A test's fake clock may start in 1970.
  if (time < MIN_MISTAKEN_TIME || time >= MAX_MISTAKEN_TIME || applicationNow() < MIN_TIMESTAMP_MS) return
  const fix = 'write Date.now() + delay, seconds * 1000, or 0 for now'
  throw new OptionError(option, time, `milliseconds since 1970, not a delay or seconds (${fix})`)
}

/** Refuses a timestamp in place of a task's delay, which would be due in over 30 years. */
export function rejectTimestampDelay(delay: number): void {
  if (delay < MIN_TIMESTAMP_MS || delay >= MAX_TIMESTAMP_MS) return
  throw new OptionError('delay', delay, 'milliseconds from now (pass a timestamp as `at`)')
}

/** Refuses a delay, a date, or the options of `schedule` as the data of a task whose function takes none. */
export function rejectOptionsAsData(task: string, data: unknown, run: object): void {
  const options = intendedOptions(data)
  if (options === undefined || !takesNoArguments(run)) return
  const fix = `Use schedule(undefined, { ${options} }), or schedule(data, {}) if this is the data`
  rejectArgument(data, `schedule() of the task ${task}`, fix)
}

/** If a task's data looks like a schedule, returns the options that it stands for. */
function intendedOptions(data: unknown): string | undefined {
  if (data instanceof Date) return 'at'
  if (typeof data === 'number' && data >= MIN_MISTAKEN_TIME) return data < MIN_TIMESTAMP_MS ? 'delay' : 'at'

  const keys = isPlainObject(data) ? Object.keys(data) : []
  return keys.length > 0 && keys.every((key) => SCHEDULE_OPTIONS.includes(key)) ? keys.join(', ') : undefined
}

/** Reads a function's source, because its `length` is also 0 for wrappers, mocks and default parameters. */
function takesNoArguments(run: object): boolean {
  const source = Function.prototype.toString.call(run)
  return /^[\w$#*\s]*\(\s*\)/.test(source) && !/\barguments\b|\[native code\]/.test(source)
}

/** Wraps the condition of `waitForState`, so that it throws if it returns a promise, which would count as true. */
export function synchronous(condition: () => boolean): () => boolean {
  return () => {
    const result: unknown = condition()
    if (isPromiseLike(result)) {
      // The caller gets the error below, so the promise's own failure must not crash the process.
      result.then(undefined, () => {})
      rejectArgument(result, 'waitForState()', 'Pass a synchronous condition that reads this.state')
    }
    return result as boolean
  }
}
