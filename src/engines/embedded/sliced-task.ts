import { monotonicNow, setImmediate } from '../../base/timers.ts'

/**
 * A long computation that can be paused. It yields the approximate number of bytes that it has processed since its
 * previous yield.
 */
export type Steps<T> = Generator<number, T, void>

/** How long a task may occupy one turn of the event loop. */
const SLICE_MS = 10

/** Runs all steps without pausing. */
export function runToEnd<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next()
    if (step.done) return step.value
  }
}

/** Runs steps until they have processed `maxBytes`. Returns undefined if there are steps left. */
export function runUpTo<T>(steps: Steps<T>, maxBytes: number): { readonly result: T } | undefined {
  for (let bytes = 0; bytes <= maxBytes; ) {
    const step = steps.next()
    if (step.done) return { result: step.value }
    bytes += step.value
  }
  return undefined
}

/** Abandons the steps, and returns undefined, as soon as `isWanted` returns false. */
export function* runWhile<T>(steps: Steps<T>, isWanted: () => boolean): Steps<T | undefined> {
  try {
    while (isWanted()) {
      const step = steps.next()
      if (step.done) return step.value
      yield step.value
    }
    return undefined
  } finally {
    steps.return(undefined as never)
  }
}

const roots = new Set<readonly unknown[]>()

/**
 * Runs steps while large values stay reachable from a global variable.
 *
 * The locals of a running generator are on the stack, which V8 scans only in the final pause of a collection. If nothing
 * else refers to a large value, incremental marking can finish within one slice without having seen it, and the pause
 * then marks all of it: about 500 ms for a million entries.
 */
export function* withRoots<T>(values: readonly unknown[], steps: Steps<T>): Steps<T> {
  roots.add(values)
  try {
    return yield* steps
  } finally {
    roots.delete(values)
  }
}

/** Runs steps in the background, one slice per turn of the event loop. It keeps the process alive until it is done. */
export class SlicedTask<T> {
  readonly #steps: Steps<T>
  readonly #onResult: (result: T) => void
  readonly #onError: (error: unknown) => void
  #isStopped = false

  constructor(steps: Steps<T>, onResult: (result: T) => void, onError: (error: unknown) => void) {
    this.#steps = steps
    this.#onResult = onResult
    this.#onError = onError
    this.#schedule()
  }

  /** Runs the remaining steps now. */
  finish(): void {
    this.#isStopped = true
    this.#runUntil(Number.POSITIVE_INFINITY)
  }

  /** Stops without calling back. The `finally` blocks of the steps run, so that they release their files and locks. */
  cancel(): void {
    this.#isStopped = true
    this.#steps.return(undefined as never)
  }

  #schedule(): void {
    setImmediate(() => {
      if (!this.#isStopped) this.#runUntil(monotonicNow() + SLICE_MS)
    })
  }

  #runUntil(deadline: number): void {
    let step: IteratorResult<number, T>
    try {
      do step = this.#steps.next()
      while (!step.done && monotonicNow() < deadline)
    } catch (error) {
      return this.#onError(error)
    }

    if (step.done) this.#onResult(step.value)
    else this.#schedule()
  }
}
