import type { Timer } from '../../../base/clock.ts'
import type { EngineContext } from '../../../store/engine/engine.ts'
import { Expiries } from '../../../store/engine/expiries.ts'
import type { StoredEntry } from '../../../store/engine/stored-entry.ts'
import type { Bucket } from './bucket.ts'
import { leaseRemainingMs } from './nats-lease.ts'
import { isConflict, isForbidden } from './open-bucket.ts'

/** Maximum random jitter before a node removes expired values. Also the delay before a retry. */
const SWEEP_DELAY_MS = 1000
/** Maximum time between runs, because the wall clock may be adjusted while the timer is pending. */
const MAX_SWEEP_DELAY_MS = 60_000
/** Maximum number of values removed in one run. */
const MAX_REMOVALS_PER_RUN = 1000
const PRUNED_PER_WRITE = 4

/** Removes expired values from the bucket. Every node tries, with jitter, and the first attempt wins. */
export class BucketSweeper {
  readonly #context: EngineContext
  readonly #bucket: Bucket
  readonly #entries: ReadonlyMap<string, StoredEntry>
  readonly #expiries = new Expiries()
  #timer: Timer | undefined
  /** When the next run is due, as Unix time in milliseconds. */
  #at = Number.POSITIVE_INFINITY
  #running = false
  #closed = false

  constructor(context: EngineContext, bucket: Bucket, entries: ReadonlyMap<string, StoredEntry>) {
    this.#context = context
    this.#bucket = bucket
    this.#entries = entries
  }

  add(entry: StoredEntry): void {
    if (entry.expiresAt === undefined || this.#closed) return
    this.#expiries.add(entry)
    // Overwritten values would otherwise stay in the heap until their expiry.
    if (this.#expiries.size > 2 * this.#entries.size + MAX_REMOVALS_PER_RUN) {
      this.#expiries.prune(PRUNED_PER_WRITE, ({ key, version }) => version.equals(this.#entries.get(key)?.version))
    }
    this.#schedule(0)
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
    this.#expiries.clear()
  }

  /** @param delay the minimum time until the next run, in milliseconds */
  #schedule(delay: number): void {
    const { clock, wallClock } = this.#context
    const { next } = this.#expiries
    if (next === undefined || this.#closed || this.#running || next >= this.#at) return

    this.#timer?.cancel()
    this.#at = next
    const wait = Math.min(Math.max(next - wallClock(), delay), MAX_SWEEP_DELAY_MS)
    this.#timer = clock.after(wait + Math.random() * SWEEP_DELAY_MS, () => {
      this.#running = true
      void this.#removeExpired().then((isDone) => {
        this.#running = false
        this.#at = Number.POSITIVE_INFINITY
        this.#schedule(isDone ? 0 : SWEEP_DELAY_MS)
      })
    })
  }

  /** Returns whether all expired values were removed. */
  async #removeExpired(): Promise<boolean> {
    const retries: StoredEntry[] = []
    let isUnreachable = false
    for (const { key, version } of this.#expiries.takeExpired(this.#context.wallClock(), MAX_REMOVALS_PER_RUN)) {
      const entry = this.#entries.get(key)
      const slot = this.#bucket.slot(key)
      if (entry === undefined || slot === undefined || !version.equals(entry.version)) continue

      // A stale value that is being recomputed is kept until the computation finishes.
      if (isUnreachable || leaseRemainingMs(slot, this.#context.clock.now()) > 0) retries.push(entry)
      else {
        await this.#bucket.remove(key, slot.revision).catch((error: unknown) => {
          // A node without write permission leaves the removal to other nodes.
          if (isForbidden(error)) return this.close()
          isUnreachable = !isConflict(error)
          retries.push(entry)
        })
      }
    }

    if (!this.#closed) for (const entry of retries) this.#expiries.add(entry)
    return retries.length === 0
  }
}
