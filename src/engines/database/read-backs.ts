import { errorMessage, TsunagiError } from '../../base/errors.ts'
import type { ChangeFeed } from './change-feed.ts'
import { isRefusal } from './server-pool.ts'

/** A committed write that this node has yet to read from the change log. */
interface ReadBack {
  readonly version: number
  readonly keys: readonly string[]
  resolve(): void
}

/**
 * Lets a node's writes wait until it has applied them, and resumes them in commit order.
 *
 * Each write waits for its own read of the change log, and a later write's wait can end first, because it has joined
 * another read or needs none. The log is ordered, so the earlier writes have arrived too, and are resumed ahead of it.
 * No write is ever held back for another.
 */
export class ReadBacks {
  readonly #feed: ChangeFeed
  /** In commit order. */
  readonly #waiting = new Set<ReadBack>()

  constructor(feed: ChangeFeed) {
    this.#feed = feed
  }

  /** Like {@link ChangeFeed.catchUp}. It must be called in commit order. */
  wait(version: number, keys: readonly string[]): Promise<void> {
    return new Promise((resolve, reject) => {
      const write = { version, keys, resolve }
      this.#waiting.add(write)
      this.#feed.catchUp(version, keys).then(
        () => this.#resumeThrough(write),
        (error: unknown) => {
          this.#waiting.delete(write)
          reject(toWriteError(error))
        },
      )
    })
  }

  #resumeThrough(last: ReadBack): void {
    if (!this.#waiting.has(last)) return
    for (const write of this.#waiting) {
      // With `keep: 'none'`, an earlier write's keys can belong to a copy that is still loading.
      if (write !== last && !this.#feed.hasApplied(write.version, write.keys)) continue
      this.#waiting.delete(write)
      write.resolve()
      if (write === last) return
    }
  }
}

/** If the server has refused a read, passing that on would tell the caller that the write was not applied. */
export function toWriteError(cause: unknown): unknown {
  if (!isRefusal(cause)) return cause
  const message = `a write may have taken effect, but could not be read back: ${errorMessage(cause)}`
  return new TsunagiError('ERR_TIMEOUT', message, { cause })
}
