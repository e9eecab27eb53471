import { getOrAdd } from '../../../base/maps.ts'
import type { Pid, Term } from '../../term/index.ts'

/** Reports that processes joined or left a group. */
export interface PgEvent {
  readonly type: 'join' | 'leave'
  readonly group: Term
  /** The processes, repeated once per join or leave. All are on the same node. */
  readonly pids: readonly Pid[]
}

/** A group's name and members. */
export interface GroupMembership {
  readonly name: Term
  readonly pids: readonly Pid[]
}

/** The memberships contributed by one node: either this node or a peer. */
export class NodeMemberships {
  /** Indexed by group key. */
  readonly parts = new Map<unknown, NodeMembers>()
  /** Whether any membership was rejected because of the limit. */
  full = false
  /** Whether the node's members of a group are visible here. After a change, call {@link Groups.refilter}. */
  readonly shows: (group: Term) => boolean
  readonly #limit: number
  #weight = 0

  /** @param limit caps the number of members plus the weight of their group names; see {@link weigh} */
  constructor(limit: number = Number.POSITIVE_INFINITY, shows: (group: Term) => boolean = () => true) {
    this.shows = shows
    this.#limit = limit
  }

  /** Returns as many of `pids` as fit within the limit. */
  room(key: unknown, pids: readonly Pid[]): readonly Pid[] {
    const own = this.parts.has(key) ? 0 : weigh(key)
    const left = this.#limit - this.#weight - own
    if (pids.length <= left) return pids
    this.full = true
    return pids.slice(0, Math.max(0, left))
  }

  /** Adjusts the usage by a number of added (positive) or removed (negative) memberships. */
  count(memberships: number): void {
    this.#weight += memberships
  }
}

/** One node's members of a group. Exists only while it is non-empty. */
class NodeMembers {
  readonly group: Group
  bag = new PidMultiset()
  /** Members that are not shown are still tracked, but appear in no member list and no event. */
  isShown: boolean

  constructor(group: Group, isShown: boolean) {
    this.group = group
    this.isShown = isShown
  }

  ifShown(pids: readonly Pid[]): readonly Pid[] {
    return this.isShown ? pids : NONE
  }
}

/** A group that has members. */
class Group {
  readonly key: unknown
  readonly name: Term
  readonly parts: NodeMembers[] = []
  local: NodeMembers | undefined
  #members: readonly Pid[] | undefined
  #localMembers: readonly Pid[] | undefined

  constructor(key: unknown, name: Term) {
    this.key = key
    this.name = name
  }

  /** Cached until a member joins or leaves, because senders read it for every message. */
  get members(): readonly Pid[] {
    this.#members ??= Object.freeze(this.parts.flatMap((part) => part.ifShown([...part.bag])))
    return this.#members
  }

  get localMembers(): readonly Pid[] {
    this.#localMembers ??= Object.freeze([...(this.local?.bag ?? [])])
    return this.#localMembers
  }

  changed(): void {
    this.#members = undefined
    this.#localMembers = undefined
  }
}

const NONE: readonly Pid[] = Object.freeze([])

/** All groups, with the memberships from every node. A group is identified by the key of its name (`termKey`). */
export class Groups {
  /** The memberships of this node's own processes. */
  readonly local = new NodeMemberships()
  readonly #groups = new Map<unknown, Group>()

  members(key: unknown): readonly Pid[] {
    return this.#groups.get(key)?.members ?? NONE
  }

  localMembers(key: unknown): readonly Pid[] {
    return this.#groups.get(key)?.localMembers ?? NONE
  }

  /** The number of local members in a group. */
  localSize(key: unknown): number {
    return this.local.parts.get(key)?.bag.size ?? 0
  }

  get all(): Iterable<{ readonly name: Term; readonly members: readonly Pid[] }> {
    return [...this.#groups.values()].filter(({ parts }) => parts.some(({ isShown }) => isShown))
  }

  /** The memberships of this node's own processes, with the keys of their groups. */
  *localMemberships(): Generator<GroupMembership & { readonly key: unknown }, void, undefined> {
    for (const [key, { group }] of this.local.parts) yield { key, name: group.name, pids: group.localMembers }
  }

  /** A group's name, if the group has members. This is the term that its first member joined with. */
  find(key: unknown): { readonly name: Term } | undefined {
    return this.#groups.get(key)
  }

  /** Adds members for one node. Returns the visible pids that fit within that node's limit. */
  add(holder: NodeMemberships, key: unknown, { name, pids }: GroupMembership): readonly Pid[] {
    const added = holder.room(key, pids)
    if (added.length === 0) return added
    const part = holder.parts.get(key) ?? this.#addPart(holder, key, name)
    for (const pid of added) part.bag.add(pid)
    holder.count(added.length)
    part.group.changed()
    return part.ifShown(added)
  }

  /** Removes one membership per pid for one node. Returns the visible pids that were members. */
  take(holder: NodeMemberships, key: unknown, pids: readonly Pid[]): readonly Pid[] {
    const part = holder.parts.get(key)
    if (part === undefined) return NONE
    const taken = pids.filter((pid) => part.bag.take(pid))
    holder.count(-taken.length)
    if (part.bag.size === 0) this.#removePart(holder, part)
    part.group.changed()
    return part.ifShown(taken)
  }

  /** Replaces all memberships of one node. Returns the changes. */
  replace(holder: NodeMemberships, wanted: ReadonlyMap<unknown, GroupMembership>): PgEvent[] {
    const events: PgEvent[] = []
    for (const [key, part] of [...holder.parts]) {
      if (!wanted.has(key)) this.#replaceMembers(holder, part, NONE, events)
    }
    for (const [key, membership] of wanted) {
      const part = holder.parts.get(key)
      if (part === undefined) addEvent(events, 'join', membership.name, this.add(holder, key, membership))
      else this.#replaceMembers(holder, part, membership.pids, events)
    }
    return events
  }

  /** Removes all memberships of one node. Returns the changes. */
  clear(holder: NodeMemberships): PgEvent[] {
    return this.replace(holder, new Map())
  }

  /** Applies {@link NodeMemberships.shows} again. Returns the changes. */
  refilter(holder: NodeMemberships): PgEvent[] {
    const events: PgEvent[] = []
    for (const part of holder.parts.values()) {
      if (holder.shows(part.group.name) === part.isShown) continue
      part.isShown = !part.isShown
      part.group.changed()
      addEvent(events, part.isShown ? 'join' : 'leave', part.group.name, [...part.bag])
    }
    return events
  }

  #replaceMembers(holder: NodeMemberships, part: NodeMembers, pids: readonly Pid[], events: PgEvent[]): void {
    const { group } = part
    const old = part.bag
    holder.count(-old.size)
    part.bag = new PidMultiset()

    const joined: Pid[] = []
    for (const pid of holder.room(group.key, pids)) {
      part.bag.add(pid)
      if (!old.take(pid)) joined.push(pid)
    }

    holder.count(part.bag.size)
    if (part.bag.size === 0) this.#removePart(holder, part)
    addEvent(events, 'leave', group.name, part.ifShown([...old]))
    addEvent(events, 'join', group.name, part.ifShown(joined))
    group.changed()
  }

  #addPart(holder: NodeMemberships, key: unknown, name: Term): NodeMembers {
    const group = getOrAdd(this.#groups, key, () => new Group(key, name))
    const part = new NodeMembers(group, holder.shows(name))
    group.parts.push(part)
    if (holder === this.local) group.local = part
    holder.parts.set(key, part)
    holder.count(weigh(key))
    return part
  }

  #removePart(holder: NodeMemberships, part: NodeMembers): void {
    const { group } = part
    group.parts.splice(group.parts.indexOf(part), 1)
    if (group.local === part) group.local = undefined
    if (group.parts.length === 0) this.#groups.delete(group.key)
    holder.parts.delete(group.key)
    holder.count(-weigh(group.key))
  }
}

/**
 * The weight of a group name toward the limit: 1 per 256 characters or bytes, so that long names cannot exhaust memory.
 */
function weigh(key: unknown): number {
  if (typeof key === 'string') return key.length >>> 8
  return typeof key === 'bigint' ? key.toString(16).length >>> 9 : 0
}

function addEvent(events: PgEvent[], type: PgEvent['type'], group: Term, pids: readonly Pid[]): void {
  if (pids.length > 0) events.push({ type, group, pids })
}

/** With a serial below this, a pid's serial and ID fit into one safe integer. */
const PACKED_SERIAL_LIMIT = 2 ** 21

/** A key that is unique among the pids of one node incarnation. */
export function pidKey(pid: Pid): number | string {
  return pid.serial < PACKED_SERIAL_LIMIT ? pid.serial * 2 ** 32 + pid.id : pid.key
}

/** An unordered multiset of pids from one node incarnation. Adding and removing take O(1). */
export class PidMultiset {
  readonly #entries = new Map<number | string, { readonly pid: Pid; count: number }>()
  /** The number of pids, including duplicates. */
  size = 0

  add(pid: Pid): void {
    getOrAdd(this.#entries, pidKey(pid), () => ({ pid, count: 0 })).count++
    this.size++
  }

  /** Removes one occurrence of a pid. Returns false if there is none. */
  take(pid: Pid): boolean {
    const entry = this.#entries.get(pidKey(pid))
    if (entry === undefined) return false
    if (--entry.count === 0) this.#entries.delete(pidKey(pid))
    this.size--
    return true
  }

  *[Symbol.iterator](): Generator<Pid, void, undefined> {
    for (const { pid, count } of this.#entries.values()) for (let i = 0; i < count; i++) yield pid
  }
}
