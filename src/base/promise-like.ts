/** Whether a value must be awaited. */
export function isPromiseLike<T>(value: T | PromiseLike<T>): value is PromiseLike<T> {
  return typeof (value as PromiseLike<T> | null | undefined)?.then === 'function'
}

/**
 * Runs a function and calls `completed` once it has returned, or its promise has settled. `failure` contains the error,
 * if any. Any other thenable is returned as a promise, because it may do its work again on every `then`, as a query
 * builder does.
 */
export function onCompletion<T>(run: () => T, completed: (failure?: { readonly error: unknown }) => void): T {
  let result: T
  try {
    result = run()
  } catch (error) {
    completed({ error })
    throw error
  }
  if (!isPromiseLike(result)) {
    completed()
    return result
  }

  const promise = Promise.resolve(result)
  promise.then(
    () => completed(),
    (error: unknown) => completed({ error }),
  )
  return promise as T
}

/** Attaches a rejection handler to a user callback's result, in case it is a promise that is never awaited. */
export function onRejection(result: unknown, failed: (error: unknown) => void): void {
  if (isPromiseLike(result)) Promise.resolve(result).catch(failed)
}

/**
 * Returns the result of a user's function that must be synchronous. If the result is a promise, its rejection is
 * ignored, so that it doesn't become an unhandled rejection.
 */
export function syncResult<T>(answer: T): T {
  onRejection(answer, () => {})
  return answer
}
