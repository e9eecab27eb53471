import { getOrAdd } from '../../base/maps.ts'
import { ownerIn, type StoredEntry } from '../stored-entry.ts'
import type { Version } from '../version.ts'
import { headOf } from './kept-together.ts'
import { type Discarded, type MergedWrite, type Operation, type SessionState, VersionVector } from './log.ts'
import type { Tombstones } from './merge-history.ts'
import { type MergeSteps, mergeServices } from './merge-service.ts'
import type { Join, MergeEntry, MergePart } from './messages.ts'
import { AT_ONCE } from './state-upload.ts'
import type { Table } from './table.ts'

/** The size of one merge operation. Bytes are those of values. */
const OPERATION_WRITES = 1000
const OPERATION_BYTES = 1024 * 1024

/**
 * Merges the state of another node into the leader's table, part by part, while the leader continues to work. If the
 * other node disconnects in between, the merged parts stay, and are found to be equal the next time.
 *
 * The merge writes values with new versions, because versions must rise on all nodes. The value's origin decides
 * whether a side has seen the value, and has replaced or deleted it since. By its new version, the value would seem new
 * to a side that has deleted it.
 *
 * A client that loses its leader sends the requests without an answer again, to the next one. If the first leader gets
 * them, too, both sides have the write, each with a version of its own. On the side that the client has left, it is not
 * newer than what the client has written since. The sessions show this. They come with the last part, so it is decided
 * then.
 *
 * The returned operations must be applied to the table before the next call.
 */
export class Merge {
  readonly peer: string
  readonly joinId: number
  /** The highest number of a term that the other side knows. */
  readonly highestTerm: number
  lastContact: number
  /** The operations so far contain the requests that the other side has applied. */
  isDecided = false
  readonly #table: Table
  readonly #tombstones: Tombstones
  /** What the other side knows. */
  readonly #theirs: VersionVector
  readonly #trusts: (key: string) => boolean
  readonly #atOnce: number
  /** The keys of the other side, and whether this side had no value. */
  readonly #theirKeys = new Map<string, boolean>()
  /** The entries of each service, by its head: see {@link headOf}. */
  readonly #services = new Map<string, Map<string, MergeEntry>>()
  #serviceSteps: MergeSteps | undefined
  /** Values that neither replace those of this side, nor are replaced by them, as far as the versions show. */
  readonly #undecided: MergeEntry[] = []
  /** As they were before the merge took over those of the other side. */
  #ownSessions: readonly SessionState[] = []
  #applied: { readonly here: AppliedRequests; readonly there: AppliedRequests } | undefined
  #nextPart = 0
  #last: MergePart['last']
  #uncompared: Iterator<readonly [string, StoredEntry]> | undefined

  /** @param trusts whether to take over what the other side has of a key */
  constructor(
    peer: string,
    join: Join,
    table: Table,
    tombstones: Tombstones,
    trusts: (key: string) => boolean,
    now: number,
    atOnce = AT_ONCE,
  ) {
    this.peer = peer
    this.joinId = join.joinId
    this.lastContact = now
    this.#table = table
    this.#tombstones = tombstones
    this.#theirs = VersionVector.of(join.vector)
    this.#trusts = trusts
    this.#atOnce = atOnce
    this.highestTerm = this.#theirs.highest
  }

  contacted(now: number): void {
    this.lastContact = now
  }

  /** All parts are here. {@link Merge.finish} does the rest. */
  get isComplete(): boolean {
    return this.#uncompared !== undefined
  }

  /** Returns the changes that a part makes. Undefined if a part before it is missing. */
  add(part: MergePart): Operation[] | undefined {
    if (part.index !== this.#nextPart || this.isComplete) return undefined
    this.#nextPart++
    const merged = new MergedValues()
    for (const entry of part.entries) {
      const head = headOf(entry.key)
      if (head === undefined) {
        this.#theirKeys.set(entry.key, false)
        this.#compare(entry, merged)
        continue
      }
      if (this.#trusts(head)) getOrAdd(this.#services, head, () => new Map()).set(entry.key, entry)
    }
    if (part.last !== undefined) {
      this.#last = part.last
      this.#ownSessions = this.#table.sessions()
      this.#uncompared = this.#table.entries()
    }
    return [...merged.operations()]
  }

  #compare(entry: MergeEntry, merged: MergedValues): void {
    const { key, version, bytes, origin } = entry
    const { vector } = this.#table
    // This side has seen the version: it still has it, or has replaced or deleted it since.
    if (bytes === undefined || vector.covers(version) || !this.#trusts(key)) return
    const isSeenHere = vector.covers(origin)
    const own = this.#table.read(key)
    if (own === undefined) {
      const deletion = this.#tombstones.get(key)
      if (isSeenHere) return
      if (deletion !== undefined && !this.#theirs.covers(deletion)) this.#undecided.push(entry)
      else {
        this.#theirKeys.set(key, true)
        merged.take(entry)
      }
      return
    }
    const isSeenThere = this.#theirs.covers(own.origin)
    if (this.#theirs.covers(own.version) || (isSeenThere && !isSeenHere)) merged.take(entry)
    // If only one side has seen the other's value, that side has replaced it, which is no conflict.
    else if (isSeenHere !== isSeenThere) merged.keep(own)
    else this.#undecided.push(entry)
  }

  /** Does one turn's work on the services, and adds the results to `operations`. Returns whether they are merged. */
  #mergeServices(operations: Operation[]): boolean {
    this.#serviceSteps ??= mergeServices(this.#services, {
      table: this.#table,
      theirs: this.#theirs,
      keysPerTurn: this.#atOnce,
      isOutdated: (own, theirs) => this.#isTheirs(own, theirs),
    })
    for (;;) {
      const { done, value } = this.#serviceSteps.next()
      if (done) this.#services.clear()
      if (value === undefined) return done === true
      operations.push(value)
    }
  }

  /**
   * Does a part of what is left when all parts are here. The sessions follow the values that their requests have
   * written at once: until the leader has them, it would apply a request again that its client sends here, too. The
   * last operation has what the other side knows.
   */
  finish(): { readonly operations: Operation[]; readonly discarded: readonly Discarded[]; readonly done: boolean } {
    const merged = new MergedValues()
    if (!this.isDecided) {
      const operations: Operation[] = []
      if (!this.#mergeServices(operations)) return { operations, discarded: [], done: false }

      for (const entry of this.#undecided.splice(0, this.#atOnce)) this.#decide(entry, merged)
      operations.push(...merged.operations())
      if (this.#undecided.length === 0) {
        this.isDecided = true
        operations.push({ kind: 'merge', writes: [], discarded: [], vector: [], sessions: this.#last?.sessions ?? [] })
      }
      return { operations, discarded: merged.discarded, done: false }
    }
    const end = this.#deleteMissing(merged)
    const operations = [...merged.operations(), ...(end === undefined ? [] : [end])]
    return { operations, discarded: merged.discarded, done: end !== undefined }
  }

  /**
   * Both sides have written a key without knowledge of each other. This side's value stays, unless it is a repeated
   * one.
   */
  #decide(theirs: MergeEntry, merged: MergedValues): void {
    const { key } = theirs
    const own = this.#table.read(key)
    const { here, there } = this.#requests
    if (own !== undefined) {
      if (this.#isTheirs(own, theirs)) merged.take(theirs, own)
      else merged.keep(own, theirs)
      return
    }
    const deletion = this.#tombstones.get(key)
    if (there.isOutdated(theirs.origin, deletion, here)) merged.delete(key, theirs)
    else merged.take(theirs, deletion && { key, version: deletion, bytes: undefined })
  }

  /** Whether the value of the other side stays, because this one is a repeated one. */
  #isTheirs(own: StoredEntry, theirs: MergeEntry): boolean {
    const { here, there } = this.#requests
    const [ours, other] = [here.requestOf(own.origin), there.requestOf(theirs.origin)]
    const isRepeated = ours !== undefined && ours.client === other?.client && ours.request === other.request
    // As in the sessions, so that the write can be found there by its origin.
    if (isRepeated) return theirs.origin.compare(own.origin) < 0
    return here.isOutdated(own.origin, theirs.origin, there) && !here.isOver(other)
  }

  /** What both sides have applied. Only used when all parts are here. */
  get #requests(): { readonly here: AppliedRequests; readonly there: AppliedRequests } {
    this.#applied ??= {
      here: new AppliedRequests(this.#ownSessions),
      there: new AppliedRequests(this.#last?.sessions ?? []),
    }
    return this.#applied
  }

  /**
   * Deletes a part of the keys that the other side has deleted. Returns the last operation of the merge when it is
   * done.
   */
  #deleteMissing(merged: MergedValues): Operation | undefined {
    for (let compared = 0; compared < this.#atOnce; compared++) {
      const next = this.#uncompared?.next()
      if (next === undefined || next.done) {
        return { kind: 'merge', writes: [], discarded: [], vector: this.#last?.vector ?? [], sessions: [] }
      }
      const [key, own] = next.value
      if (headOf(key) !== undefined) continue
      const isAdded = this.#theirKeys.get(key)
      if (isAdded !== undefined) {
        // This side has deleted the value, and does not remember that.
        const { here, there } = this.#requests
        if (isAdded && there.isOutdated(own.origin, undefined, here)) merged.delete(key, own)
        continue
      }
      const isSeenThere = this.#theirs.covers(own.version) || this.#theirs.covers(own.origin)
      if (isSeenThere && this.#trusts(key)) merged.delete(key)
      // The other side may have seen a higher fence of the same lock.
      else if (own.owner !== undefined && own.version.epoch <= this.highestTerm) merged.keep(own)
    }
    return undefined
  }
}

/** The new state of some keys after a merge, and what it discards of them. */
class MergedValues {
  readonly discarded: Discarded[] = []
  readonly #writes: MergedWrite[] = []

  /** The other side's value replaces that of this side. */
  take({ key, bytes, staleAt, expiresAt, origin }: MergeEntry, lost?: Discarded): void {
    this.#add({ key, bytes, staleAt, expiresAt, origin }, lost)
  }

  /** This side's value stays. It gets a new version, because versions must rise on the other side, too. */
  keep({ key, bytes, lifetime, origin }: StoredEntry, lost?: Discarded): void {
    this.#add({ key, bytes, ...lifetime, origin }, lost)
  }

  delete(key: string, lost?: Discarded): void {
    this.#add({ key, bytes: undefined, staleAt: undefined, expiresAt: undefined, origin: undefined }, lost)
  }

  #add(write: MergedWrite, lost: Discarded | undefined): void {
    this.#writes.push(write)
    if (lost === undefined || (lost.bytes && write.bytes && Buffer.compare(lost.bytes, write.bytes) === 0)) return
    const { key, version, bytes } = lost
    this.discarded.push({ key, version, bytes })
  }

  *operations(): Generator<Operation, void, undefined> {
    const writes = this.#writes
    const lost = new Map(this.discarded.map((each) => [each.key, each]))
    for (let at = 0; at < writes.length; ) {
      const start = at
      let isEphemeral = false
      for (let bytes = 0; at < writes.length && at - start < OPERATION_WRITES && bytes < OPERATION_BYTES; at++) {
        const write = writes[at] as MergedWrite
        bytes += write.bytes?.length ?? 0
        isEphemeral = ownerIn(write.staleAt, write.expiresAt) !== undefined
        // Each has a version of its own, because that is its fence.
        if (isEphemeral) break
      }
      if (isEphemeral) at++
      const chunk = writes.slice(start, at)
      const conflicts = chunk.flatMap(({ key }) => lost.get(key) ?? [])
      yield { kind: 'merge', writes: chunk, discarded: conflicts, vector: [], sessions: [] }
    }
  }
}

interface RequestId {
  readonly client: string
  readonly request: number
}

/** The requests that one side has applied. */
class AppliedRequests {
  readonly #sessions: ReadonlyMap<string, SessionState>
  readonly #ids = new Map<string, RequestId>()

  constructor(sessions: readonly SessionState[]) {
    this.#sessions = new Map(sessions.map((session) => [session.client, session]))
    for (const { client, outcomes } of sessions) {
      for (const [request, { version }] of outcomes) this.#ids.set(`${version}`, { client, request })
    }
  }

  /** The request that has written a version, if its session still has the outcome. */
  requestOf(version: Version): RequestId | undefined {
    return this.#ids.get(`${version}`)
  }

  /** Whether a request was applied, or its client has given up. */
  isOver(id: RequestId | undefined): boolean {
    const session = id && this.#sessions.get(id.client)
    if (session === undefined || id === undefined) return false
    return id.request < session.floor || session.outcomes.some(([request]) => request === id.request)
  }

  /**
   * Whether a write of this side is not newer than what the other side has: that side is past the same request, or has
   * a later write of the same client.
   */
  isOutdated(version: Version, other: Version | undefined, there: AppliedRequests): boolean {
    const id = this.requestOf(version)
    if (id === undefined) return false
    const later = other && there.requestOf(other)
    return there.isOver(id) || (later?.client === id.client && later.request > id.request)
  }
}
