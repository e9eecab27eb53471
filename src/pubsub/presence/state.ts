import { getOrAdd } from '../../base/maps.ts'
import { type Delta, type Mergeable, noContext } from './delta.ts'
import {
  addToClouds,
  addToValues,
  allValues,
  type Context,
  countAll,
  type Diff,
  Entry,
  inClouds,
  type MutableClouds,
  type MutableValues,
  noDiff,
  restrict,
  type Tracked,
  unionClouds,
} from './entry.ts'
import type { ReplicaKey } from './replicas.ts'

/** The local replica's changes since the last heartbeat. */
interface LocalChanges {
  readonly clouds: MutableClouds
  readonly values: MutableValues
  readonly start: Context
}

/**
 * The entries of all nodes as one replica knows them: an add-wins set without tombstones (ORSWOT). Each entry has a
 * tag: the replica that tracks it, and the clock of that replica, which also advances with each removal. The tags that
 * a replica has seen are kept as one clock per replica (the context), plus single tags beyond it (the clouds).
 *
 * When another replica has seen an entry's tag but does not have the entry, the entry was removed. When it has not seen
 * the tag, the entry is new to it. Therefore states and deltas can be merged in any order and repeatedly, and replicas
 * that have seen the same tags have the same entries.
 *
 * Semantics: `Phoenix.Tracker.State`. Deliberate differences:
 * - If an entry is removed before earlier tags have arrived, its tag is remembered, so that a late state cannot restore
 *   it.
 * - Data about the local replica that comes from other replicas is ignored.
 * - Changes of a replica that is down are not reported until it is up.
 */
export class PresenceState {
  readonly replica: ReplicaKey
  readonly #context: Map<ReplicaKey, number>
  readonly #clouds: MutableClouds = new Map()
  readonly #values: MutableValues = new Map()
  readonly #topics = new TopicIndex()
  readonly #down = new Set<ReplicaKey>()
  #pending: LocalChanges

  constructor(replica: ReplicaKey) {
    this.replica = replica
    this.#context = new Map([[replica, 0]])
    this.#pending = { clouds: new Map(), values: new Map(), start: new Map(this.#context) }
  }

  /** The number of entries, including hidden entries from replicas that are down. */
  get size(): number {
    return countAll(this.#values)
  }

  /** The number of tags beyond the context. It grows when earlier tags are missing. */
  get looseTags(): number {
    return countAll(this.#clouds)
  }

  /** The clocks of all replicas. */
  get context(): Context {
    return this.#context
  }

  /** The clocks of the replicas that are not down. Only these are sent to other nodes. */
  get clocks(): Context {
    return new Map([...this.#context].filter(([replica]) => !this.#down.has(replica)))
  }

  join(tracked: Tracked): Entry {
    const entry = new Entry(this.replica, this.#tick(), tracked)
    this.#add(entry)
    addToValues(this.#pending.values, entry)
    return entry
  }

  /** Removes an entry of the local replica. */
  leave(entry: Entry): void {
    this.#remove(entry)
    this.#tick()
  }

  /** Replaces the metadata of an entry of the local replica. */
  update(entry: Entry, meta: Tracked['meta']): Entry {
    this.leave(entry)
    return this.join({ pid: entry.pid, topic: entry.topic, key: entry.key, meta })
  }

  /** The visible entries of a topic. */
  *ofTopic(topic: string): Generator<Entry, void, undefined> {
    for (const entry of this.#topics.ofTopic(topic)) if (this.#isVisible(entry)) yield entry
  }

  /** The visible entries of a key. @param keyId see `Entry.keyId` */
  *ofKey(topic: string, keyId: unknown): Generator<Entry, void, undefined> {
    for (const entry of this.#topics.ofKey(topic, keyId)) if (this.#isVisible(entry)) yield entry
  }

  /** Topics with entries, including hidden ones. */
  topics(): Iterable<string> {
    return this.#topics.topics()
  }

  /** All visible entries. */
  *all(): Generator<Entry, void, undefined> {
    for (const entry of allValues(this.#values)) if (this.#isVisible(entry)) yield entry
  }

  /** Whether the local replica has changed since {@link PresenceState.takeDelta}. */
  get hasDelta(): boolean {
    return this.#pending.clouds.size > 0
  }

  /** Returns the local replica's changes since the last call. */
  takeDelta(): Delta {
    const taken = this.peekDelta()
    this.#pending = { clouds: new Map(), values: new Map(), start: taken.end }
    return taken
  }

  /** Returns the same changes as {@link PresenceState.takeDelta}, without clearing them. */
  peekDelta(): Delta {
    const { start } = this.#pending
    const clouds = unionClouds(this.#pending.clouds, new Map())
    const values = new Map(Array.from(this.#pending.values, ([replica, own]) => [replica, new Map(own)]))
    return { context: noContext, clouds, values, start, end: new Map([[this.replica, this.#clock]]) }
  }

  /** Returns the state of the replicas in `known`. The result is not a copy, so it must be sent immediately. */
  extract(known: Context): Mergeable {
    return {
      context: restrict(this.#context, known),
      clouds: restrict(this.#clouds, known),
      values: restrict(this.#values, known),
    }
  }

  /** The number of entries that a merge would add, less those that it would remove. */
  growth(remote: Mergeable): number {
    let count = 0
    for (const entry of allValues(remote.values)) if (this.#isNew(entry)) count++
    return count - this.#removedBy(remote).length
  }

  /** Merges the state of another replica. Ignores what it contains about replicas that are unknown here. */
  merge(remote: Mergeable): Diff {
    const joins = Array.from(allValues(remote.values)).filter((entry) => this.#isNew(entry))
    const leaves = this.#removedBy(remote)
    for (const entry of leaves) this.#remove(entry)
    for (const entry of joins) {
      this.#add(entry)
      addToClouds(this.#clouds, entry.replica, entry.clock)
    }

    for (const [replica, cloud] of remote.clouds) {
      if (!this.#isForeign(replica)) continue
      for (const clock of cloud) if (!this.#hasSeen(replica, clock)) addToClouds(this.#clouds, replica, clock)
    }

    for (const [replica, clock] of remote.context) {
      if (this.#isForeign(replica)) this.#context.set(replica, Math.max(clock, this.#context.get(replica) ?? 0))
    }
    this.#compact()
    return { joins: joins.filter(this.#isVisible), leaves: leaves.filter(this.#isVisible) }
  }

  /** Shows the entries of a replica that has appeared or returned. */
  replicaUp(replica: ReplicaKey): Diff {
    if (!this.#context.has(replica)) this.#context.set(replica, 0)
    if (!this.#down.delete(replica)) return noDiff
    return { joins: this.#entriesOf(replica), leaves: [] }
  }

  /** Hides the entries of a replica. */
  replicaDown(replica: ReplicaKey): Diff {
    if (this.#down.has(replica) || !this.#isForeign(replica)) return noDiff
    this.#down.add(replica)
    return { joins: [], leaves: this.#entriesOf(replica) }
  }

  /** Removes a replica and its entries. The diff contains the entries that were visible. */
  forget(replica: ReplicaKey): Diff {
    const diff = this.replicaDown(replica)
    for (const entry of this.#entriesOf(replica)) this.#topics.delete(entry)
    this.#values.delete(replica)
    this.#clouds.delete(replica)
    this.#context.delete(replica)
    this.#down.delete(replica)
    this.#pending.clouds.delete(replica)
    return diff
  }

  get #clock(): number {
    return this.#context.get(this.replica) as number
  }

  #tick(): number {
    const clock = this.#clock + 1
    this.#context.set(this.replica, clock)
    addToClouds(this.#pending.clouds, this.replica, clock)
    return clock
  }

  #add(entry: Entry): void {
    addToValues(this.#values, entry)
    this.#topics.add(entry)
  }

  /** Other replicas see the removal as a tag without an entry. */
  #remove(entry: Entry): void {
    const { replica, clock } = entry
    const own = this.#values.get(replica)
    own?.delete(clock)
    if (own?.size === 0) this.#values.delete(replica)
    this.#topics.delete(entry)
    this.#pending.values.get(replica)?.delete(clock)
    addToClouds(this.#pending.clouds, replica, clock)
  }

  #entriesOf(replica: ReplicaKey): Entry[] {
    return [...(this.#values.get(replica)?.values() ?? [])]
  }

  #isForeign(replica: ReplicaKey): boolean {
    return replica !== this.replica && this.#context.has(replica)
  }

  #hasSeen(replica: ReplicaKey, clock: number): boolean {
    return (this.#context.get(replica) ?? 0) >= clock || inClouds(this.#clouds, replica, clock)
  }

  #isNew({ replica, clock }: Entry): boolean {
    return this.#isForeign(replica) && !this.#hasSeen(replica, clock)
  }

  readonly #isVisible = ({ replica }: Entry): boolean => this.#down.size === 0 || !this.#down.has(replica)

  /** The entries whose tags `remote` has seen, but which it no longer has. */
  #removedBy({ context, clouds, values }: Mergeable): Entry[] {
    const removed: Entry[] = []
    for (const [replica, own] of this.#values) {
      if (!this.#isForeign(replica)) continue
      const kept = values.get(replica)
      const upTo = context.get(replica) ?? 0
      if (upTo > 0) {
        for (const [clock, entry] of own) if (clock <= upTo && kept?.has(clock) !== true) removed.push(entry)
      }
      for (const clock of clouds.get(replica) ?? []) {
        const entry = clock <= upTo ? undefined : own.get(clock)
        if (entry !== undefined && kept?.has(clock) !== true) removed.push(entry)
      }
    }

    return removed
  }

  /** Advances the context over tags in the clouds that now follow without a gap. */
  #compact(): void {
    for (const [replica, cloud] of this.#clouds) {
      let clock = this.#context.get(replica) ?? 0
      while (cloud.delete(clock + 1)) clock++
      this.#context.set(replica, clock)
      for (const each of cloud) if (each <= clock) cloud.delete(each)
      if (cloud.size === 0) this.#clouds.delete(replica)
    }
  }
}

/** Entries by topic and key. Entries whose topic is not a string are left out, because they cannot be looked up. */
export class TopicIndex {
  readonly #topics = new Map<string, Map<unknown, Set<Entry>>>()

  add(entry: Entry): void {
    const { topic, keyId } = entry
    if (typeof topic !== 'string') return
    const keys = getOrAdd(this.#topics, topic, () => new Map<unknown, Set<Entry>>())
    getOrAdd(keys, keyId, () => new Set()).add(entry)
  }

  delete(entry: Entry): void {
    const { topic, keyId } = entry
    if (typeof topic !== 'string') return
    const keys = this.#topics.get(topic)
    const entries = keys?.get(keyId)
    if (keys === undefined || entries?.delete(entry) !== true || entries.size > 0) return
    keys.delete(keyId)
    if (keys.size === 0) this.#topics.delete(topic)
  }

  *ofTopic(topic: string): Generator<Entry, void, undefined> {
    for (const entries of this.#topics.get(topic)?.values() ?? []) yield* entries
  }

  ofKey(topic: string, keyId: unknown): Iterable<Entry> {
    return this.#topics.get(topic)?.get(keyId) ?? []
  }

  topics(): Iterable<string> {
    return this.#topics.keys()
  }
}
