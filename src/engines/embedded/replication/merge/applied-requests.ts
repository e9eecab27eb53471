import type { Version } from '../../../../store/engine/version.ts'
import { NO_VERSION, type Outcome, type SessionState, type VersionVector } from '../log/log.ts'
import type { MergeEntry } from '../log/messages.ts'

/**
 * The key of the entries that carry `Outcome.replaced` as their `origin`, in the last part of a merge. Their `version` is
 * the outcome's. They have no value.
 */
const REPLACED_KEY = '\0replaced'

/** Returns the entries that tell a leader what the writes that it has not seen have replaced. */
export function* replacementEntries(sessions: readonly SessionState[], known: VersionVector): Generator<MergeEntry> {
  for (const { outcomes } of sessions) {
    for (const [, { version, replaced }] of outcomes) {
      if (replaced === undefined || known.covers(version)) continue
      yield { key: REPLACED_KEY, version, origin: replaced, bytes: undefined, staleAt: undefined, expiresAt: undefined }
    }
  }
}

interface RequestId {
  readonly client: string
  readonly request: number
}

/** The requests that one side of a merge has applied. */
export class AppliedRequests {
  readonly #vector: VersionVector
  readonly #sessions = new Map<string, { readonly floor: number; readonly outcomes: ReadonlyMap<number, Outcome> }>()
  readonly #ids = new Map<string, RequestId>()
  /** The version that each conditional write expected, if it is known. */
  readonly #expected = new Map<string, Version>()
  /** `Outcome.replaced` of each write, if it is known. */
  readonly #replaced = new Map<string, Version>()
  #isSubset: boolean | undefined

  /**
   * @param vector the writes that the side has seen
   * @param entries the last part of a joining node's state: see {@link replacementEntries}
   */
  constructor(sessions: readonly SessionState[], vector: VersionVector, entries: readonly MergeEntry[] = []) {
    this.#vector = vector
    for (const { key, version, origin } of entries) {
      if (key === REPLACED_KEY) this.#replaced.set(`${version}`, origin)
    }
    for (const { client, floor, outcomes } of sessions) {
      this.#sessions.set(client, { floor, outcomes: new Map(outcomes) })
      for (const [request, { version, expected, replaced }] of outcomes) {
        if (version.equals(NO_VERSION)) continue
        this.#ids.set(`${version}`, { client, request })
        if (typeof expected === 'object') this.#expected.set(`${version}`, expected)
        if (replaced !== undefined) this.#replaced.set(`${version}`, replaced)
      }
    }
  }

  /** Returns the request that wrote a version, if its session still has the outcome. */
  requestOf(version: Version): RequestId | undefined {
    return this.#ids.get(`${version}`)
  }

  #outcomeOf(id: RequestId | undefined): Outcome | undefined {
    return id && this.#sessions.get(id.client)?.outcomes.get(id.request)
  }

  /** Whether a request was applied, or abandoned by its client. */
  isOver(id: RequestId | undefined): boolean {
    const session = id && this.#sessions.get(id.client)
    if (session === undefined || id === undefined) return false
    return id.request < session.floor || session.outcomes.has(id.request)
  }

  /** Whether the other side has finished all of these requests. A session always has its client's latest one. */
  isSubsetOf(there: AppliedRequests): boolean {
    this.#isSubset ??= [...this.#ids.values()].every((id) => there.isOver(id))
    return this.#isSubset
  }

  /**
   * Whether a write on this side is superseded: the other side has already finished the same request, or has a later
   * write from the same client.
   */
  isOutdated(version: Version, other: Version | undefined, there: AppliedRequests): boolean {
    const id = this.requestOf(version)
    return there.isOver(id) || isLater(other && there.requestOf(other), id)
  }

  /** Whether a conditional write on this side, such as an increment, depends on a write that the other side lacks. */
  dependsOnUnseen(version: Version, there: AppliedRequests): boolean {
    return this.#leadsToUnseen(this.#expected, version, there)
  }

  /** Like {@link AppliedRequests.dependsOnUnseen}, for a joining node, which does not send what its writes expected. */
  replacesUnseen(version: Version, there: AppliedRequests): boolean {
    return this.#leadsToUnseen(this.#replaced, version, there)
  }

  /** Follows a chain of earlier writes, past those that the other side has finished too, to one that it has not seen. */
  #leadsToUnseen(links: ReadonlyMap<string, Version>, from: Version, there: AppliedRequests): boolean {
    for (let version = from; ; ) {
      const earlier = links.get(`${version}`)
      if (earlier === undefined || earlier.compare(version) >= 0 || there.#vector.covers(earlier)) return false
      if (!there.isOver(this.requestOf(earlier))) return true
      version = earlier
    }
  }

  /**
   * Whether the other side, which lacks the key, has undone a write on this side. To have finished the request is not
   * enough: if that side never applied it, dropping the write would also drop whatever the write has replaced here.
   *
   * For example, this side applies a client's `put(k, 1)`, but a partition cuts off the reply:
   *
   * - The client resends the request to the other side, and then deletes `k`. The write is undone, and `k` must not return.
   * - The client gives up instead, and its write has replaced another client's value that only this side has seen. The
   *   write stays. Otherwise `k` would vanish, although it had an acknowledged value and nobody has deleted it.
   *
   * @param deletion the other side's latest deletion of the key, if it is known
   */
  isUndone({ key, origin }: Pick<MergeEntry, 'key' | 'origin'>, there: AppliedRequests, deletion?: Version): boolean {
    const id = this.requestOf(origin)
    if (isLater(deletion && there.requestOf(deletion), id)) return true
    if (!there.isOver(id) || this.dependsOnUnseen(origin, there)) return false

    // A request without an outcome was abandoned by its client, or rejected before it reached the log.
    const outcome = there.#outcomeOf(id)
    if (outcome !== undefined && outcome.refused === undefined) return true
    if (this.#leadsToUnseen(this.#replaced, origin, there)) return false
    if (outcome?.refused === undefined) return true

    // A refused batch is kept intact. A single write follows its refusal, so that it does not restore a deleted key.
    const isAlone = this.#outcomeOf(id)?.changed.lastIndexOf(true) === 0
    return isAlone && outcome.refused.key === key && this.#replaced.has(`${origin}`)
  }
}

/** Whether a request follows another one from the same client. */
function isLater(id: RequestId | undefined, than: RequestId | undefined): boolean {
  return than !== undefined && id?.client === than.client && id.request > than.request
}
