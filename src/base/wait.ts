import type { Clock } from './clock.ts'
import { OptionError, TsunagiError } from './errors.ts'

/** Options accepted by every function that waits. */
export interface WaitOptions {
  /**
   * How long to wait, in milliseconds, before rejecting with `ERR_TIMEOUT`. Default 5000; `Infinity` disables the
   * timeout.
   */
  readonly timeout?: number | undefined
  /** Stops the wait, which rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined
}

/** The names of {@link WaitOptions}, for `rejectUnknownOptions`. */
export const WAIT_OPTIONS = ['timeout', 'signal'] as const

/** The abort callbacks registered for each signal. */
const abortCallbacks = new WeakMap<AbortSignal, Set<() => void>>()

/**
 * Calls `callback` when the signal aborts, unless it is removed with {@link removeAbortCallback}. All of a signal's callbacks
 * share one listener: Node.js warns of a memory leak if a signal has more than ten, and an application may pass one
 * signal to many calls.
 */
export function addAbortCallback(signal: AbortSignal | undefined, callback: () => void): void {
  if (signal === undefined || signal.aborted) return
  const known = abortCallbacks.get(signal)
  if (known !== undefined) {
    known.add(callback)
    return
  }

  const callbacks = new Set([callback])
  abortCallbacks.set(signal, callbacks)
  const run = (): void => {
    abortCallbacks.delete(signal)
    for (const each of callbacks) each()
  }
  signal.addEventListener('abort', run, { once: true })
}

export function removeAbortCallback(signal: AbortSignal | undefined, callback: () => void): void {
  if (signal !== undefined) abortCallbacks.get(signal)?.delete(callback)
}

/** A promise, and the functions that settle it. */
export interface Deferred<T> {
  readonly promise: Promise<T>
  resolve(value: T | PromiseLike<T>): void
  reject(reason: unknown): void
}

/** Equivalent to `Promise.withResolvers`, which older Node.js versions lack. */
export function deferred<T = void>(): Deferred<T> {
  let resolve!: Deferred<T>['resolve']
  let reject!: Deferred<T>['reject']
  const promise = new Promise<T>((...settle) => {
    resolve = settle[0]
    reject = settle[1]
  })
  return { promise, resolve, reject }
}

/** A promise, or a function that starts the work and stops it when the signal aborts. */
type Work<T> = Promise<T> | ((signal: AbortSignal) => Promise<T>)

/**
 * Settles as `work` does, or rejects when `timeout` ms have passed or the signal aborts. The signal that `work` gets
 * aborts in both cases. The timer keeps the process alive.
 *
 * @param onTimeout a function that creates the timeout error, or a message prefix: `'no answer'` produces an
 *   `ERR_TIMEOUT` with the message "no answer within 5000 ms"
 * @throws OptionError if `timeout` is not a number of milliseconds
 */
export async function withTimeout<T>(
  { clock, timeout = 5000, signal }: WaitOptions & { readonly clock: Clock },
  onTimeout: string | (() => Error),
  work: Work<T>,
): Promise<T> {
  const isValid = typeof timeout === 'number' && timeout >= 0
  if (signal?.aborted || !isValid) {
    abandon(work)
    throw signal?.aborted ? signal.reason : new OptionError('timeout', timeout, 'milliseconds')
  }

  const stopped = deferred<never>()
  // A signal is costly to create, so it exists only for work that can use it.
  const limit = typeof work === 'function' ? new AbortController() : undefined
  const stop = (reason: unknown): void => {
    stopped.reject(reason)
    limit?.abort(reason)
  }
  const onAbort = (): void => stop(signal?.reason)
  const expire = (): void => {
    if (typeof onTimeout === 'function') stop(onTimeout())
    else stop(new TsunagiError('ERR_TIMEOUT', `${onTimeout} within ${Math.round(timeout)} ms`))
  }

  const timer = timeout === Number.POSITIVE_INFINITY ? undefined : clock.after(timeout, expire, { keepAlive: true })
  addAbortCallback(signal, onAbort)
  try {
    const running = typeof work === 'function' ? work((limit as AbortController).signal) : work
    return await Promise.race([running, stopped.promise])
  } finally {
    timer?.cancel()
    removeAbortCallback(signal, onAbort)
  }
}

/** Without this, a promise that rejects later would be an unhandled rejection. */
function abandon(work: Work<unknown>): void {
  if (typeof work !== 'function') work.catch(() => {})
}

/** Settles as `work` does, or rejects with the signal's reason as soon as it aborts. */
export async function abortable<T>(work: Work<T>, signal: AbortSignal): Promise<T> {
  if (signal.aborted) {
    abandon(work)
    throw signal.reason
  }

  let onAbort = (): void => {}
  const aborted = new Promise<never>((_, reject) => {
    onAbort = () => reject(signal.reason)
  })
  addAbortCallback(signal, onAbort)

  try {
    return await Promise.race([typeof work === 'function' ? work(signal) : work, aborted])
  } finally {
    removeAbortCallback(signal, onAbort)
  }
}

/**
 * Resolves when `test` returns true. `test` is called immediately and whenever `subscribe` reports a change. Rejects if
 * `test` throws or the signal aborts.
 *
 * @param subscribe registers a change listener and returns a function that removes it
 */
export async function until(
  test: () => boolean,
  subscribe: (changed: () => void) => () => void,
  signal: AbortSignal,
): Promise<void> {
  const isTrue = deferred()
  const check = (): void => {
    try {
      if (test()) isTrue.resolve()
    } catch (error) {
      isTrue.reject(error)
    }
  }
  const stop = subscribe(check)
  check()

  try {
    await abortable(isTrue.promise, signal)
  } finally {
    stop()
  }
}

/**
 * Waits `ms` milliseconds, or rejects with the signal's reason. The timer does not keep the process alive unless
 * `keepAlive` is true.
 */
export async function pause(
  ms: number,
  clock: Clock,
  signal: AbortSignal,
  options?: { keepAlive?: boolean },
): Promise<void> {
  signal.throwIfAborted()
  const elapsed = deferred()
  const timer = clock.after(ms, elapsed.resolve, options)
  try {
    await abortable(elapsed.promise, signal)
  } finally {
    timer.cancel()
  }
}

/** Whether a signal's reason is a timeout, as with `AbortSignal.timeout()`. */
export function isTimeoutReason(reason: unknown): boolean {
  return (reason instanceof DOMException || reason instanceof Error) && reason.name === 'TimeoutError'
}
