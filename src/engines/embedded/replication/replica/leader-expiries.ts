import { Expiries, type Expiry } from '../../../../store/engine/expiries.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { Version } from '../../../../store/engine/version.ts'
import type { Table, TableChange } from '../log/table.ts'

/**
 * If the offset between the wall clock and the monotonic clock changes by more than this, the wall clock was adjusted.
 */
const CLOCK_JUMP_THRESHOLD_MS = 1000

/** Expired values removed per event loop turn. The batch grows if writes outpace it. */
const REMOVED_PER_TURN = 4000
/** Maximum number of removals per log entry, so that the entry fits in a message. */
export const REMOVED_PER_ENTRY = 1000
/** More than two, so that pruning outpaces the writes while half of the heap is obsolete. */
const PRUNED_PER_WRITE = 4

/** The expiries of the values written between two adjustments of the wall clock. */
interface ClockPeriod {
  /** Wall-clock time minus monotonic time, in milliseconds. */
  readonly offset: number
  readonly expiries: Expiries
}

const NO_BATCH: { readonly index: number; readonly expiries: readonly Expiry[] } = { index: 0, expiries: [] }

/**
 * Finds expired values for the leader to remove. Expiry times follow the leader's wall clock. If that clock is set
 * back, existing values keep their remaining TTL, so that no value outlives its lifetime.
 */
export class LeaderExpiries {
  readonly #table: Table
  readonly #wallOffset: () => number
  /** The current period is last. */
  #periods: ClockPeriod[] = []
  /** The expiries in the latest removal batch, and the index of that batch's last log entry. */
  #lastBatch = NO_BATCH
  #lastTime = 0
  /** The last {@link LeaderExpiries.take} stopped at its limit. */
  #hasBacklog = false
  #writtenSinceTake = 0

  /** @param wallOffset returns wall-clock time minus monotonic time, in milliseconds */
  constructor(table: Table, wallOffset: () => number) {
    this.#table = table
    this.#wallOffset = wallOffset
  }

  /** Converts monotonic time to wall time. The result decreases only if the wall clock was set back. */
  wallTime(now: number): number {
    const time = Math.floor(now + this.#wallOffset())
    if (time > this.#lastTime || time < this.#lastTime - CLOCK_JUMP_THRESHOLD_MS) this.#lastTime = time
    return this.#lastTime
  }

  /** More values have expired, and can be taken now, without waiting for the next tick. */
  get hasBacklog(): boolean {
    return this.#hasBacklog && !this.#isRemoving
  }

  /** The previous removal is not applied yet. */
  get #isRemoving(): boolean {
    return this.#table.lastApplied.sequence < this.#lastBatch.index
  }

  /** Tracks an entry that the table had when this node became the leader. */
  add(entry: StoredEntry): void {
    if (entry.expiresAt !== undefined) this.#period().expiries.add(entry)
  }

  changed({ entry, previous }: Pick<TableChange, 'entry' | 'previous'>): void {
    // An increment keeps the expiry time, which is already tracked.
    if (entry?.expiresAt === undefined || entry.expiresAt === previous?.expiresAt) return

    const { expiries } = this.#period()
    expiries.add(entry)
    this.#writtenSinceTake++
    if (expiries.size > 2 * this.#table.size + 1000) expiries.prune(PRUNED_PER_WRITE, this.#isCurrent)
  }

  /**
   * Takes a batch of expired values, and returns their versions. `at` is a wall time at which all have expired. While
   * there is a backlog, a batch grows by the number of writes since the previous one, so that removal keeps up.
   *
   * @param index the first of the log entries that will remove them
   */
  take(now: number, index: number): { at: number; expired: { key: string; version: Version }[] } {
    let at = this.wallTime(now)
    const expired: { key: string; version: Version }[] = []
    if (this.#isRemoving) return { at, expired }

    const limit = REMOVED_PER_TURN + (this.#hasBacklog ? this.#writtenSinceTake : 0)
    const current = this.#period()
    // Retry values whose removal had no effect because they were incremented first.
    const expiries = this.#lastBatch.expiries.filter(this.#isCurrent)
    for (const period of this.#periods) {
      const time = period === current ? at : Math.max(at, now + period.offset)
      for (const expiry of period.expiries.takeExpired(time, limit - expiries.length)) expiries.push(expiry)
    }
    this.#hasBacklog = expiries.length >= limit
    this.#writtenSinceTake = 0
    this.#periods = this.#periods.filter((period) => period === current || period.expiries.size > 0)

    for (const expiry of expiries) {
      const entry = this.#current(expiry)
      if (entry === undefined) continue
      expired.push({ key: entry.key, version: entry.version })
      at = Math.max(at, expiry.at)
    }
    this.#lastBatch =
      expired.length === 0 ? NO_BATCH : { index: index + Math.ceil(expired.length / REMOVED_PER_ENTRY) - 1, expiries }
    return { at, expired }
  }

  /** Whether a value may expire before the given monotonic time. */
  isDue(before: number): boolean {
    const offset = this.#wallOffset()
    return this.#periods.some(({ expiries }) => (expiries.next ?? Number.POSITIVE_INFINITY) <= before + offset)
  }

  #period(): ClockPeriod {
    const offset = this.#wallOffset()
    const last = this.#periods.at(-1)
    if (last !== undefined && Math.abs(offset - last.offset) <= CLOCK_JUMP_THRESHOLD_MS) return last
    const next = { offset, expiries: new Expiries() }
    this.#periods.push(next)
    return next
  }

  readonly #isCurrent = (expiry: Expiry): boolean => this.#current(expiry) !== undefined

  /** Returns the entry that an expiry refers to, unless it has been replaced. */
  #current({ at, key }: Expiry): StoredEntry | undefined {
    const entry = this.#table.read(key)
    return entry?.expiresAt === at ? entry : undefined
  }
}
