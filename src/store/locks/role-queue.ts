import type { Version } from '../engine/version.ts'

/** A candidate's key in the table. */
export interface QueuedCandidate {
  readonly key: string
  readonly version: Version
  /** The most holders that this candidate accepts, including itself. */
  readonly concurrency: number
}

/**
 * One role's candidates, in log order. The queue admits the candidates that may hold the role together: its longest
 * prefix whose length every candidate in it accepts. So nobody overtakes, and a candidate with a concurrency of 1 holds
 * the role alone.
 *
 * Candidates join at the back, and a departure only shortens a prefix and raises its minimum, so an admitted candidate
 * stays admitted. That is why nodes that have applied different amounts of the log never admit too many between them. It
 * is also why a change never has to visit the holders, which every node would otherwise do for every call.
 */
export class RoleQueue {
  readonly #candidates: QueuedCandidate[] = []
  #admittedCount = 0
  /** How many of the admitted candidates have each concurrency. */
  readonly #concurrencies = new Map<number, number>()

  get candidates(): readonly QueuedCandidate[] {
    return this.#candidates
  }

  get admittedCount(): number {
    return this.#admittedCount
  }

  get admitted(): QueuedCandidate[] {
    return this.#candidates.slice(0, this.#admittedCount)
  }

  /** Whether a candidate in this queue is admitted. */
  admits(candidate: QueuedCandidate): boolean {
    return this.#indexOf(candidate) < this.#admittedCount
  }

  /** Removes one candidate and adds another. Either may be missing. Returns the candidates that this admits. */
  replace(removed: QueuedCandidate | undefined, added: QueuedCandidate | undefined): QueuedCandidate[] {
    if (removed !== undefined) {
      const index = this.#indexOf(removed)
      this.#candidates.splice(index, 1)
      if (index < this.#admittedCount) this.#count(removed, -1)
    }

    if (added !== undefined) {
      const index = this.#indexAfter(added.version)
      this.#candidates.splice(index, 0, added)
      // A snapshot reports keys in any order, so the holders must be determined again.
      if (index < this.#admittedCount) {
        this.#admittedCount = 0
        this.#concurrencies.clear()
      }
    }
    return this.#admitMore()
  }

  #admitMore(): QueuedCandidate[] {
    const start = this.#admittedCount
    let accepted = Math.min(...this.#concurrencies.keys())
    for (let next = this.#candidates[start]; next !== undefined; next = this.#candidates[this.#admittedCount]) {
      accepted = Math.min(accepted, next.concurrency)
      if (this.#admittedCount >= accepted) break
      this.#count(next, 1)
    }
    return this.#candidates.slice(start, this.#admittedCount)
  }

  #count({ concurrency }: QueuedCandidate, change: 1 | -1): void {
    this.#admittedCount += change
    const count = (this.#concurrencies.get(concurrency) ?? 0) + change
    if (count === 0) this.#concurrencies.delete(concurrency)
    else this.#concurrencies.set(concurrency, count)
  }

  #indexOf(candidate: QueuedCandidate): number {
    return this.#candidates.lastIndexOf(candidate, this.#indexAfter(candidate.version) - 1)
  }

  /** Finds the first candidate with a later version, by binary search. */
  #indexAfter(version: Version): number {
    let [low, high] = [0, this.#candidates.length]
    while (low < high) {
      const middle = (low + high) >> 1
      if ((this.#candidates[middle] as QueuedCandidate).version.compare(version) > 0) high = middle
      else low = middle + 1
    }
    return low
  }
}
