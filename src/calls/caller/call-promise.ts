// The promise that a proxy's method returns.
import { throwWithCallerStack } from '../protocol/errors.ts'
import { isAsyncIterable } from '../streams/streams.ts'

/**
 * Returns a promise that rejects two microtasks later. By then the call's promise has adopted it, so V8 can find the
 * functions that await the call. Unlike a `catch` handler on every call, this costs nothing when calls succeed.
 */
export function rejectWithCallerStack(error: Error): Promise<never> {
  return Promise.resolve(error).then().then(throwWithCallerStack)
}

/** Lets `for await` iterate over the promise of a stream. */
export function asIterable(promise: Promise<unknown>): Promise<unknown> {
  ;(promise as Promise<unknown> & AsyncIterable<unknown>)[Symbol.asyncIterator] = iterateResult
  return promise
}

function iterateResult(this: Promise<unknown>): AsyncIterableIterator<unknown> {
  const opened = this.then((result) => {
    if (isAsyncIterable(result)) return result[Symbol.asyncIterator]()
    throw new TypeError('the remote method did not return an async iterable')
  })
  // The error is reported by `next()`, which may be called later.
  let open: AsyncIterator<unknown> | undefined
  opened.then((stream) => (open = stream)).catch(() => {})

  return {
    next: () => open?.next() ?? opened.then((stream) => stream.next()),
    // A stream that never opened has nothing to close. V8's `Array.fromAsync` repeats a `return()` that rejects, forever.
    return: async () => (await opened.catch(() => undefined))?.return?.() ?? { done: true, value: undefined },
    [Symbol.asyncIterator]() {
      return this
    },
  }
}
