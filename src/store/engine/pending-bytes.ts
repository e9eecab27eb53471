import { TsunagiError } from '../../base/errors.ts'
import { heapLimitBytes } from '../../base/heap.ts'

const MAX_PENDING_BYTES = 2 ** 30
/** Smaller writes are bounded by their number, so they are not worth counting. */
const MIN_COUNTED_BYTES = 1024

/** Bounds the size of the writes that an engine holds while they wait, as they do during an outage. */
export class PendingBytes {
  /** Values are outside the heap, but the heap's limit also tells how much memory the process has been given. */
  readonly #maxBytes = Math.min(MAX_PENDING_BYTES, heapLimitBytes() / 2)
  #bytes = 0

  /** Counts a write until it settles. Rejects with `ERR_LIMIT`, without calling `submit`, if it does not fit. */
  track<T>(bytes: number, submit: () => Promise<T>): Promise<T> {
    if (bytes < MIN_COUNTED_BYTES) return submit()
    if (this.#bytes > 0 && this.#bytes + bytes > this.#maxBytes) {
      const message = `${Math.round(this.#maxBytes / 2 ** 20)} MiB of writes are pending: await earlier writes first`
      return Promise.reject(new TsunagiError('ERR_LIMIT', message))
    }

    const written = submit()
    this.#bytes += bytes
    const release = (): void => {
      this.#bytes -= bytes
    }
    // Returning a derived promise would let a later, smaller write resolve first.
    written.then(release, release)
    return written
  }
}
