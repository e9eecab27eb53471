import { Expiries, type Expiry } from '../expiries.ts'
import type { StoredEntry } from '../stored-entry.ts'
import type { Version } from '../version.ts'
import type { Table, TableChange } from './table.ts'

/** The difference between the two clocks changes by more milliseconds only if the wall clock was set. */
const CLOCK_SET = 1000

/** Values removed in one turn of the event loop, unless more than that are being written. */
const REMOVED_PER_TURN = 4000
/** Values that one log entry removes, which keeps the entry small enough for a message. */
export const REMOVED_PER_ENTRY = 1000
/** More than two, so that pruning outpaces the writes while half of the heap is obsolete. */
const PRUNED_PER_WRITE = 4

/** What was written until the wall clock was set. */
interface Period {
  /** Milliseconds since 1970 when the monotonic clock was 0. */
  readonly offset: number
  readonly expiries: Expiries
}

const NONE: { readonly index: number; readonly expiries: readonly Expiry[] } = { index: 0, expiries: [] }

/**
 * Finds the values that the leader has to remove. Times of expiry follow the leader's wall clock. When that is set
 * back, earlier values keep the time that they had left, so that no value outlives its lifetime.
 */
export class LeaderExpiries {
  readonly #table: Table
  readonly #wallOffset: () => number
  /** The current one is last. */
  #periods: Period[] = []
  /** Those in the latest log entry that removes values, which has this index. */
  #taken = NONE
  #lastTime = 0
  /** The last {@link LeaderExpiries.take} stopped at its limit. */
  #hasBacklog = false
  #writtenSinceTake = 0

  /** @param wallOffset returns milliseconds since 1970 when the monotonic clock was 0 */
  constructor(table: Table, wallOffset: () => number) {
    this.#table = table
    this.#wallOffset = wallOffset
  }

  /** The wall time at a time of the monotonic clock. Goes back only if the wall clock was set back. */
  wallTime(now: number): number {
    const time = Math.floor(now + this.#wallOffset())
    if (time > this.#lastTime || time < this.#lastTime - CLOCK_SET) this.#lastTime = time
    return this.#lastTime
  }

  /** More values have expired, and can be taken now, without waiting for the next tick. */
  get hasBacklog(): boolean {
    return this.#hasBacklog && !this.#isRemoving
  }

  /** The previous removal is not applied yet. */
  get #isRemoving(): boolean {
    return this.#table.lastApplied.sequence < this.#taken.index
  }

  /** Tracks an entry that the table had when this node became the leader. */
  add(entry: StoredEntry): void {
    if (entry.expiresAt !== undefined) this.#period().expiries.add(entry)
  }

  changed({ entry, previous }: Pick<TableChange, 'entry' | 'previous'>): void {
    // After an increment, which does not change the time, it is still here.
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
    // Those that were incremented before they could be removed are still there.
    const expiries = this.#taken.expiries.filter(this.#isCurrent)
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
    this.#taken =
      expired.length === 0 ? NONE : { index: index + Math.ceil(expired.length / REMOVED_PER_ENTRY) - 1, expiries }
    return { at, expired }
  }

  /** Whether a value may expire before this time of the monotonic clock. */
  isDue(before: number): boolean {
    const offset = this.#wallOffset()
    return this.#periods.some(({ expiries }) => (expiries.next ?? Number.POSITIVE_INFINITY) <= before + offset)
  }

  #period(): Period {
    const offset = this.#wallOffset()
    const last = this.#periods.at(-1)
    if (last !== undefined && Math.abs(offset - last.offset) <= CLOCK_SET) return last
    const next = { offset, expiries: new Expiries() }
    this.#periods.push(next)
    return next
  }

  readonly #isCurrent = (expiry: Expiry): boolean => this.#current(expiry) !== undefined

  /** The value that expires, unless it was replaced. */
  #current({ at, key }: Expiry): StoredEntry | undefined {
    const entry = this.#table.read(key)
    return entry?.expiresAt === at ? entry : undefined
  }
}
