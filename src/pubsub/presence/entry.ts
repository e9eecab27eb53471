import { getOrAdd } from '../../base/maps.ts'
import { termKey } from '../../erlang/term/equal.ts'
import { Float, isAtom, type Pid, print, type Term } from '../../erlang/term/index.ts'
import type { ReplicaKey } from './replicas.ts'

/** The data of an entry: a process tracked under a key on a topic. */
export interface Tracked {
  readonly pid: Pid
  /** A string, unless Elixir code on a BEAM node uses another term. */
  readonly topic: Term
  readonly key: Term
  readonly meta: Term
}

/**
 * An entry with its tag: the replica that tracks it, and the clock of that replica when the entry was made. An update
 * creates a new entry with a new tag. Immutable.
 */
export class Entry implements Tracked {
  readonly replica: ReplicaKey
  readonly clock: number
  readonly pid: Pid
  readonly topic: Term
  readonly key: Term
  readonly meta: Term
  /** See {@link keyId}. */
  readonly keyId: unknown

  /** @throws TsunagiError `ERR_LIMIT` if the key is nested too deeply */
  constructor(replica: ReplicaKey, clock: number, { pid, topic, key, meta }: Tracked) {
    this.replica = replica
    this.clock = clock
    this.pid = pid
    this.topic = topic
    this.key = key
    this.meta = meta
    this.keyId = keyId(key)
  }
}

/** The result of Elixir's `to_string`, which browsers get, or the printed term if `to_string` does not support it. */
export function keyText(key: Term): string {
  if (key === null) return ''
  if (typeof key !== 'object') return String(key)
  return isAtom(key) ? key.name : print(key)
}

/** A comparable id for a key. Strings, numbers and atoms have the same id if they have the same text. */
export function keyId(key: Term): unknown {
  const hasText = typeof key !== 'object' || key === null || isAtom(key) || key instanceof Float
  return termKey(hasText ? keyText(key) : key)
}

/** Entries that became visible, and entries that are no longer visible. An update is both. */
export interface Diff {
  readonly joins: readonly Entry[]
  readonly leaves: readonly Entry[]
}

export const noDiff: Diff = Object.freeze({ joins: Object.freeze([]), leaves: Object.freeze([]) })

/** A vector clock: all changes of each replica up to this clock have been seen. */
export type Context = ReadonlyMap<ReplicaKey, number>

/** Whether `a` includes everything in `b`. False if `a` has fewer replicas. */
export function dominates(a: Context, b: Context): boolean {
  if (a.size < b.size) return false
  for (const [replica, clock] of b) if ((a.get(replica) ?? 0) < clock) return false
  return true
}

/** Whether `a` is at least `b` for each replica in `a`. Replicas that only `b` has are ignored. */
export function coversOwn(a: Context, b: Context): boolean {
  if (a.size === 0) return b.size === 0
  for (const [replica, clock] of a) if (clock < (b.get(replica) ?? 0)) return false
  return true
}

/** The later clock of each replica in `a` or `b`. */
export function upperBound(a: Context, b: Context): Context {
  return merge(a, b, Math.max)
}

/** The earlier clock of each replica in `a` or `b`. A replica that appears in only one context keeps its clock. */
export function lowerBound(a: Context, b: Context): Context {
  return merge(a, b, Math.min)
}

function merge(a: Context, b: Context, choose: (a: number, b: number) => number): Context {
  const merged = new Map(a)
  for (const [replica, clock] of b) merged.set(replica, choose(clock, merged.get(replica) ?? clock))
  return merged
}

/** A replica with its vector clock. */
export interface ReplicaContext {
  readonly replica: ReplicaKey
  readonly context: Context
}

/**
 * Adds a replica to a list of replicas that together have seen everything, and removes any that become redundant.
 * Requesting transfers only from the listed replicas minimizes the number of transfers.
 */
export function keepDominant(seen: readonly ReplicaContext[], next: ReplicaContext): readonly ReplicaContext[] {
  if (next.context.size === 0) return seen
  const all = seen.reduce<Context>((sum, { context }) => upperBound(sum, context), new Map())
  if (dominates(next.context, all)) return [next]
  if (dominates(all, next.context)) return seen
  const kept = seen.filter(({ context }) => !dominates(next.context, context))
  const adds = kept.length < seen.length || kept.some(({ context }) => !dominates(context, next.context))
  return adds ? [next, ...kept] : kept
}

/** Tags that were seen although earlier ones are missing, so a {@link Context} cannot include them. */
export type Clouds = ReadonlyMap<ReplicaKey, ReadonlySet<number>>
export type MutableClouds = Map<ReplicaKey, Set<number>>

/** A subset of the replicas. */
export type ReplicaSet = Pick<ReadonlySet<ReplicaKey>, 'has'>

/** Entries by tag: the replica, then its clock. */
export type PresenceValues = ReadonlyMap<ReplicaKey, ReadonlyMap<number, Entry>>
export type MutableValues = Map<ReplicaKey, Map<number, Entry>>

export function inClouds(clouds: Clouds, replica: ReplicaKey, clock: number): boolean {
  return clouds.get(replica)?.has(clock) === true
}

export function addToClouds(clouds: MutableClouds, replica: ReplicaKey, clock: number): void {
  getOrAdd(clouds, replica, () => new Set()).add(clock)
}

export function unionClouds(a: Clouds, b: Clouds): MutableClouds {
  const union = new Map(Array.from(a, ([replica, cloud]) => [replica, new Set(cloud)]))
  for (const [replica, cloud] of b) for (const clock of cloud) addToClouds(union, replica, clock)
  return union
}

export function inValues(values: PresenceValues, { replica, clock }: Entry): boolean {
  return values.get(replica)?.has(clock) === true
}

export function addToValues(values: MutableValues, entry: Entry): void {
  getOrAdd(values, entry.replica, () => new Map()).set(entry.clock, entry)
}

export function* allValues(values: PresenceValues): Generator<Entry, void, undefined> {
  for (const own of values.values()) yield* own.values()
}

/** Restricts a map to the replicas in `known`. */
export function restrict<T>(map: ReadonlyMap<ReplicaKey, T>, known: ReplicaSet): Map<ReplicaKey, T> {
  return new Map([...map].filter(([replica]) => known.has(replica)))
}

/** The total number of items of all replicas. */
export function countAll(map: ReadonlyMap<ReplicaKey, { readonly size: number }>): number {
  let count = 0
  for (const { size } of map.values()) count += size
  return count
}
