import { TsunagiError } from '../../base/errors.ts'

const MAX_PENDING_BYTES = 2 ** 30
/** It would take a million smaller writes to reach the limit, so they are not worth counting. */
const MIN_COUNTED_BYTES = 1024

/** Bounds the size of the writes that an engine holds while they wait, as they do during an outage. */
export class PendingBytes {
  #bytes = 0

  /** Counts a write until it settles. Rejects with `ERR_LIMIT`, without calling `submit`, if it does not fit. */
  track<T>(bytes: number, submit: () => Promise<T>): Promise<T> {
    if (bytes < MIN_COUNTED_BYTES) return submit()
    if (this.#bytes + bytes > MAX_PENDING_BYTES) {
      return Promise.reject(new TsunagiError('ERR_LIMIT', '1 GiB of writes are pending: await earlier writes first'))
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
