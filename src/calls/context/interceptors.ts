import { bindContext } from '../../base/async-context.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { fn, plainObject, rejectUnknownOptions } from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { type CallIterator, isAsyncIterable, openSource, streamOwners, toIterable } from '../streams/streams.ts'
import { type CallInfo, type Interceptor, runDetached } from './current-call.ts'

/** What {@link guardCall} does when a call ends. */
export interface CallGuard {
  /** Returns the error that the caller gets instead of `error`. */
  mapError?(error: unknown): unknown
  /**
   * Runs once, however the call ends. Like a `finally` block, it is awaited, and its error replaces the outcome. The
   * calls that it makes inherit `meta`, but not the deadline or the cancellation.
   */
  cleanup?(): unknown
}

/**
 * Continues a call in an interceptor, like `try { return await next() } catch … finally …`, but also covers a stream:
 * `next()` resolves as soon as a stream opens, whereas these hooks wait until it closes. If the stream is stopped early,
 * `cleanup` runs after the generator's own `finally` blocks.
 *
 * @throws OptionError
 * @example
 * const connections = new WeakMap<ProviderCall, Connection>()
 * const lendConnection: Interceptor = async (call, next) => {
 *   const db = await pool.connect()
 *   connections.set(call, db)
 *   return guardCall(next, { cleanup: () => db.release() })
 * }
 */
export async function guardCall<Result>(next: () => Promise<Result>, guard: CallGuard): Promise<Result> {
  rejectUnknownOptions(plainObject(guard, 'guard', '{ mapError, cleanup }'), ['mapError', 'cleanup'])
  for (const hook of ['mapError', 'cleanup'] as const) if (guard[hook] !== undefined) fn(guard[hook], hook)
  let isStream = false
  try {
    const result = await next()
    if (!isAsyncIterable(result)) return result
    const guarded = guardStream(result, guard)
    isStream = true
    return guarded as Result
  } catch (error) {
    throw await mapError(error, guard)
  } finally {
    if (!isStream) await cleanUp(guard)
  }
}

function cleanUp(guard: CallGuard): unknown {
  return runDetached(() => guard.cleanup?.())
}

async function mapError(error: unknown, guard: CallGuard): Promise<unknown> {
  return (await guard.mapError?.(error)) ?? error
}

/** The guarded version of each stream, which is the outcome if the interceptor does not return it. */
const guardedStreams = new WeakMap<object, AsyncIterable<unknown>>()

/** A generator would not do: its `finally` block never runs if it is closed before its first read. */
function guardStream(source: AsyncIterable<unknown>, guard: CallGuard): AsyncIterable<unknown> {
  const reader = openSource(source)
  let ended: Promise<unknown> | undefined
  let hasSettled = false
  const end = (): Promise<unknown> => {
    ended ??= reader
      .close()
      .then(() => cleanUp(guard))
      .finally(() => (hasSettled = true))
    return ended
  }

  const next = async (): Promise<IteratorResult<unknown>> => {
    let step: IteratorResult<unknown>
    try {
      step = await reader.next()
    } catch (error) {
      // Closing a Node.js stream fails its pending read, which is not an error of the method.
      if (ended !== undefined) throw error
      try {
        throw await mapError(error, guard)
      } finally {
        await end()
      }
    }
    if (step.done === true) await end()
    return step
  }
  const close = bindContext(async (): Promise<void> => {
    // If the cleanup has already failed in a read, its error has replaced the stream's outcome.
    const isReported = hasSettled
    await end().catch((error) => isReported || guarded.reader.onCleanupFailure?.(error))
  })
  const guarded: CallIterator = toIterable({ next, close })
  // The interceptor may drop this stream, or wrap it in a generator that never starts.
  const own = streamOwners.get(source) ?? ignore
  streamOwners.set(guarded, own)
  own(guarded)
  guardedStreams.set(source, guarded)
  return guarded
}

function ignore(): void {}

/** Makes the `next` function that leads to an inner interceptor. The call must own any stream that it resolves to. */
type Link<Call> = (call: Call, inner: () => Promise<unknown>) => () => Promise<unknown>

/** Checks an `intercept` option, and combines a list into one interceptor. The first is outermost. @throws OptionError */
export function resolveInterceptors<Call extends CallInfo>(
  given: unknown,
  link: Link<Call>,
): Interceptor<Call> | undefined {
  if (given === undefined) return undefined
  if (!Array.isArray(given)) return keepOutcome(fn(given, 'intercept'))
  if (given.some((each) => typeof each !== 'function')) throw new OptionError('intercept', given, 'a list of functions')
  if (given.length === 0) return undefined

  return (given as Interceptor<Call>[])
    .map(keepOutcome)
    .reduceRight((inner, outer) => <Result>(call: Call, next: () => Promise<Result>) => {
      const runInner = async (): Promise<unknown> => inner(call, next)
      return outer(call, link(call, runInner) as typeof next)
    })
}

/** Makes an interceptor that returns `undefined` pass on the result or the error of its last `next()`. */
function keepOutcome<Call extends CallInfo>(intercept: Interceptor<Call>): Interceptor<Call> {
  return <Result>(call: Call, next: () => Promise<Result>) => {
    let last: Promise<Result> | undefined
    let hasEmptyResult = false
    let isRefused = false

    const trackedNext = (): Promise<Result> => {
      // The caller has been told that the method was not called, so a callback must not run it later.
      if (isRefused) return new Promise(ignore)
      // An interceptor that races two attempts of a method without a result must not wait for the loser. A single
      // attempt gets no extra handler, which would keep V8 from tracing an error's stack to the caller.
      last?.then((value) => (hasEmptyResult ||= value === undefined), ignore)
      last = next()
      return last
    }
    const settle = (result: unknown): unknown => {
      if (result !== undefined || hasEmptyResult) return result
      if (last !== undefined) return last.then(withGuards)
      const why = 'an interceptor returned nothing without calling next(). Call it, return a result, or throw'
      isRefused = true
      throw new TsunagiError('ERR_UNSUPPORTED', `${call.module}.${call.method} was not called: ${why}`)
    }

    const result = intercept(call, trackedNext)
    if (last !== undefined && result === last) return last
    return (isPromiseLike(result) ? Promise.resolve(result).then(settle) : settle(result)) as Promise<Result>
  }
}

function withGuards(result: unknown): unknown {
  const guarded = guardedStreams.get(result as object)
  return guarded === undefined ? result : withGuards(guarded)
}
