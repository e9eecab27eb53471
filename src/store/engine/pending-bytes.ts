import { TsunagiError } from '../../base/errors.ts'
import { heapLimitBytes } from '../../base/heap.ts'

const MAX_PENDING_BYTES = 2 ** 30
/** Smaller writes are bounded by their number, so they are not worth counting. */
const MIN_COUNTED_BYTES = 1024

/** Bounds the size of the encoded writes that wait, as they do in a burst or during an outage. */
export class PendingBytes {
  /** Values are outside the heap, but the heap's limit also tells how much memory the process has been given. */
  readonly #maxBytes = Math.min(MAX_PENDING_BYTES, heapLimitBytes() / 2)
  #bytes = 0
  /** Shared by the rejections of one burst, because an error's stack can keep the write that it refuses in memory. */
  #refusal: TsunagiError | undefined

  /**
   * Counts a write until it settles. It throws rather than rejects, so that no suspended function outlives a refusal.
   *
   * @throws TsunagiError `ERR_LIMIT`, without calling `submit`
   */
  track<T>(bytes: number, submit: () => Promise<T>): Promise<T> {
    if (bytes < MIN_COUNTED_BYTES) return submit()
    if (this.#bytes > 0 && this.#bytes + bytes > this.#maxBytes) {
      const message = `${Math.round(this.#maxBytes / 2 ** 20)} MiB of writes are pending: await earlier writes first`
      this.#refusal ??= new TsunagiError('ERR_LIMIT', message)
      throw this.#refusal
    }

    const written = submit()
    this.#bytes += bytes
    const release = (): void => {
      this.#bytes -= bytes
      this.#refusal = undefined
    }
    // Returning a derived promise would let a later, smaller write resolve first.
    written.then(release, release)
    return written
  }
}
