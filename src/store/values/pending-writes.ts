import { TsunagiError } from '../../base/errors.ts'
import { heapLimitBytes } from '../../base/heap.ts'

/** What a pending write holds on the heap, mostly in promises and suspended functions. Measured on Node.js 20. */
const WRITE_HEAP_BYTES = 3000
/** An update or an increment holds as much as this many writes. */
export const UPDATE_WEIGHT = 2
/** A call to a service, on both sides. */
export const SERVICE_CALL_WEIGHT = 2
/** A computation, with its lease and its abort signals. */
export const COMPUTATION_WEIGHT = 5
/** The rest is for the application, for the data that the writes add, and for rejecting the remainder of a burst. */
const MAX_HEAP_SHARE = 0.3
/** Each store can always have this many writes pending, so that another store's outage does not stop it. */
const RESERVED_WRITES = 1000

/** The pending writes of all stores in this thread, which share its heap. */
let total = 0

/** The most writes that this thread's heap has room for while they wait. */
export function maxPendingWrites(): number {
  return Math.min(1_000_000, Math.floor((MAX_HEAP_SHARE * heapLimitBytes()) / WRITE_HEAP_BYTES))
}

/**
 * Bounds the number of a store's writes that wait, as they do in a burst or during an outage. Below the limit, a write
 * waits for its turn, which slows down a sender that awaits its writes. `PendingBytes` bounds their size.
 * A store's computations and the calls to a service end in writes, so they share the limit.
 */
export class PendingWrites {
  readonly #max = maxPendingWrites()
  readonly #what: string
  readonly #advice: string
  #count = 0
  /** Shared by the rejections of one burst, because an error with its stack is as large as the write that it refuses. */
  #refusal: TsunagiError | undefined

  constructor(what = 'writes', advice = 'Await earlier writes first, or use putMany()') {
    this.#what = what
    this.#advice = advice
  }

  get isFull(): boolean {
    return total >= this.#max && this.#count >= RESERVED_WRITES
  }

  /**
   * Counts a write until it settles. It throws rather than rejects, so that no suspended function outlives a refusal.
   *
   * @throws TsunagiError `ERR_LIMIT`, without calling `submit`
   */
  track<T>(submit: () => Promise<T>, weight = 1): Promise<T> {
    if (this.isFull) {
      const problem = `too many ${this.#what} are pending: the heap has room for ${Math.floor(this.#max / weight)}`
      this.#refusal ??= new TsunagiError('ERR_LIMIT', `${problem}. ${this.#advice}`)
      throw this.#refusal
    }

    const written = submit()
    this.#count += weight
    total += weight
    const release = (): void => {
      this.#count -= weight
      total -= weight
      this.#refusal = undefined
    }
    // Returning a derived promise would delay the result, and could change the order in which writes resolve.
    written.then(release, release)
    return written
  }
}
