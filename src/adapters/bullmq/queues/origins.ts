import { randomBytes } from 'node:crypto'

/** The number of previous servers to remember. Jobs of a forgotten server are treated as new, so they run again. */
const MAX_SERVERS = 64

/** For each server, oldest first: its tag, and the highest serial number that is known to be part of this state. */
export type OriginVector = readonly (readonly [tag: string, serial: number])[]

/**
 * Stamps each new job and scheduler with a unique origin, `<tag>.<serial>`, where the tag identifies one run of the
 * queue server.
 *
 * A merge needs origins for two questions that ids cannot answer. Are two jobs with the same id the same job? And is a
 * job that only the other side has a new one, or one that this side has already finished and removed? A version vector
 * answers the second question without tombstones.
 */
export class Origins {
  readonly #tag = randomBytes(4).toString('base64url')
  #serial = 0
  #seen = new Map<string, number>()
  /** The tag of the server that wrote the restored state, followed by a dot. */
  #predecessorPrefix: string | undefined

  /** The vector to store. It is not stored with every job, so the next server also observes the jobs that remain. */
  get vector(): OriginVector {
    return [...this.#seen, [this.#tag, this.#serial]]
  }

  next(): string {
    return `${this.#tag}.${++this.#serial}`
  }

  /** Whether the job or scheduler with this origin has been part of this state, even if it was removed since. */
  hasSeen(origin: string | undefined): boolean {
    if (origin === undefined) return false
    const [tag = '', serial] = origin.split('.')
    return tag === this.#tag || Number(serial) <= (this.#seen.get(tag) ?? 0)
  }

  /** Whether another state shares no server with this one, so that the two were created independently. */
  isUnrelatedTo(vector: OriginVector): boolean {
    return !vector.some(([tag]) => tag === this.#tag || this.#seen.has(tag))
  }

  /**
   * Whether the other side of a partition can have had the job with this origin.
   *
   * @param vector that side's vector. Undefined if it is unchanged, in which case its server predates the partition
   */
  wasShared(origin: string | undefined, vector: OriginVector | undefined): boolean {
    if (origin === undefined) return true
    const [tag, serial] = origin.split('.')
    if (vector === undefined) return tag !== this.#tag
    return vector.some(([known, highest]) => known === tag && Number(serial) <= highest)
  }

  /** Continues the previous server's vector. Afterwards, pass every restored origin to {@link Origins.observe}. */
  restore(vector: OriginVector): void {
    this.#seen = new Map(vector.slice(-MAX_SERVERS))
    const [tag] = vector.at(-1) ?? []
    this.#predecessorPrefix = tag && `${tag}.`
  }

  /**
   * Records how far the previous server got. Origins of other servers are ignored: they can come from an unfinished
   * merge, so they do not prove that lower serial numbers have arrived.
   */
  observe(origin: string | undefined): void {
    const prefix = this.#predecessorPrefix
    if (prefix === undefined || !origin?.startsWith(prefix)) return

    const tag = prefix.slice(0, -1)
    this.#seen.set(tag, Math.max(this.#seen.get(tag) ?? 0, Number(origin.slice(prefix.length))))
  }
}
