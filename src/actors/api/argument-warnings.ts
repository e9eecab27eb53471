// Arguments that an actor accepts, but that do not mean what their author thinks. Rejecting them would break programs
// that run today, so each causes one warning, and the call proceeds.
import { isPromiseLike } from '../../base/promise-like.ts'
import { applicationNow } from '../../base/timers.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'

/** Smaller times, such as 0 and 1, are a way to say "now". */
const MIN_MISTAKEN_TIME = 10
/** March 1973 in milliseconds, and the year 5138 in seconds. */
const MAX_MISTAKEN_TIME = 1e11
/** The years 2001 to 2286. Larger delays, such as `Number.MAX_SAFE_INTEGER`, are meant as "never". */
const TIMESTAMPS = { min: 1e12, max: 1e13 }
const SCHEDULE_OPTIONS = ['at', 'delay', 'key']

/** Reports a mistake in an actor's class. */
export interface MistakeReporter {
  /**
   * Warns once for each `kind`.
   *
   * @internal
   */
  warnOnce?(kind: string, message: string): void
}

/** Warns about a delay or a number of seconds in place of a timestamp. @param call such as `setAlarm()` */
export function warnOfEarlyTime(reporter: MistakeReporter, call: string, time: number): void {
  // A test's fake clock may start in 1970.
  if (time < MIN_MISTAKEN_TIME || time >= MAX_MISTAKEN_TIME || applicationNow() < TIMESTAMPS.min) return
  const problem = `${call} got a time before 1974, which is due immediately. It looks like a delay, or like seconds`
  const advice =
    'Pass milliseconds since 1970: add a delay to the current time, or multiply seconds by 1000. 0 means now'
  reporter.warnOnce?.(`time of ${call}`, `${problem}. ${advice}`)
}

/** Warns about a timestamp in place of a task's delay. */
export function warnOfTimestampDelay(reporter: MistakeReporter, call: string, delay: number): void {
  if (delay < TIMESTAMPS.min || delay >= TIMESTAMPS.max) return
  const problem = `${call} got a \`delay\` that looks like a timestamp, so the task is due in over 30 years`
  reporter.warnOnce?.(`delay of ${call}`, `${problem}. Pass a timestamp as \`at\``)
}

/** Warns if the data of a task whose function takes none is a delay, a date, or the options of `schedule`. */
export function warnOfOptionsAsData(reporter: MistakeReporter, call: string, data: unknown, run: object): void {
  const mistake = describeAsOptions(data)
  if (mistake === undefined || !takesNoArguments(run)) return
  const problem = `${call} got ${mistake.given} as its data, so the task is due immediately, under a new key`
  const advice = `Use schedule(undefined, ${mistake.options}), or schedule(data, {}) if this is the data`
  reporter.warnOnce?.(`data of ${call}`, `${problem}. ${advice}`)
}

/** If a task's data looks like a schedule, describes the data and the options that it stands for. */
function describeAsOptions(data: unknown): { given: string; options: string } | undefined {
  if (data instanceof Date) return { given: 'a date', options: '{ at }' }
  if (typeof data === 'number' && data >= MIN_MISTAKEN_TIME) {
    return data < TIMESTAMPS.min
      ? { given: 'a delay', options: '{ delay }' }
      : { given: 'a timestamp', options: '{ at }' }
  }

  const keys = isPlainObject(data) ? Object.keys(data) : []
  if (keys.length === 0 || !keys.every((key) => SCHEDULE_OPTIONS.includes(key))) return undefined
  const options = `{ ${keys.join(', ')} }`
  return { given: options, options }
}

/** Reads a function's source, because its `length` is also 0 for wrappers, mocks and default parameters. */
function takesNoArguments(run: object): boolean {
  const source = Function.prototype.toString.call(run)
  return /^[\w$#*\s]*\(\s*\)/.test(source) && !/\barguments\b|\[native code\]/.test(source)
}

/** Wraps the condition of `waitForState`, to warn if it returns a promise. */
export function warnIfAsync(reporter: MistakeReporter, condition: () => boolean): () => boolean {
  return () => {
    const result = condition()
    if (isPromiseLike(result)) {
      const problem = 'waitForState() does not wait, because its condition returned a promise, which is truthy'
      reporter.warnOnce?.('async condition', `${problem}. Pass a synchronous function that reads this.state`)
    }
    return result
  }
}

/** By call: what an extra argument is usually meant to do, and how to do that instead. */
const IGNORED_ARGUMENTS = {
  'setAlarm()': 'its second argument, and onAlarm() never gets it. For a timer with data, use defineTask()',
  'runExclusive()':
    'options, so the work has no timeout or signal. Set `turnTimeout` in hostActors(), or use this.signal',
  'runInBackground()':
    'options, so the work has no delay or timeout. Use defineTask(), or abort the returned controller',
  'storage.get()': 'its second argument, so a missing key gives undefined. Use (await storage.get(key)) ?? fallback',
  'storage.put()': 'its third argument, so the value never expires. Schedule a task that deletes the key',
  'storage.delete()': 'its second argument, and deletes only the first key. Call it once for each key',
  'connection.send()': 'a callback, and never calls it. Remove it: the message is sent once the method is committed',
  'broadcast()': 'a Set in place of its options, and skips no connection. Pass { except: connections }',
} as const

/** Warns that a call has been given an argument that it does not take. */
export function warnOfIgnoredArgument(reporter: MistakeReporter, call: keyof typeof IGNORED_ARGUMENTS): void {
  reporter.warnOnce?.(`argument of ${call}`, `${call} ignores ${IGNORED_ARGUMENTS[call]}`)
}
