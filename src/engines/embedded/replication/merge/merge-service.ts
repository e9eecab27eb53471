import {
  Branches,
  INCOMPLETE_HEAD,
  isIncomplete,
  readCreated,
  writesAhead,
} from '../../../../store/engine/service-history.ts'
import {
  BRANCHES,
  CREATED,
  HEAD,
  isInternal,
  serviceHeadKey,
  splitStateKey,
  statePrefix,
} from '../../../../store/engine/service-keys.ts'
import { changeSetEntries, type StateChange, sealKey } from '../../../../store/engine/set-aside.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { MergedWrite, MergeOperation, VersionVector } from '../log/log.ts'
import type { MergeEntry } from '../log/messages.ts'
import type { Table } from '../log/table.ts'

/** Maximum size of one operation. A replacement that fits in one operation is atomic. */
const MAX_OPERATION_BYTES = 4 * 1024 * 1024

/** Yields operations, and `undefined` to end the current turn. A turn's operations are applied before the next one. */
export type MergeSteps<Result = void> = Generator<MergeOperation | undefined, Result, undefined>

/** State shared by the merges of all services. */
export interface ServiceMergeContext {
  /** The leader's table. No request is applied to it until the last step is done. */
  readonly table: Table
  /** The joining node's version vector. */
  readonly theirs: VersionVector
  /** Maximum number of keys compared or written per turn. */
  readonly keysPerTurn: number
  /** Whether the sides differ in size. Otherwise, the older of two unrelated states wins. */
  readonly hasLargerSide: boolean
  /** Whether the joining node's head wins by the rule for plain keys. */
  prefersTheirs(own: StoredEntry, theirs: MergeEntry): boolean
}

type Entry = Pick<MergeEntry, 'key' | 'bytes' | 'origin'>

/** One side's state of a service. */
interface Side {
  readonly entries: ReadonlyMap<string, Entry>
  readonly vector: VersionVector
}

/**
 * Merges the services of a joining node into the leader's table.
 *
 * @param states the joining node's entries, grouped by their service's head key
 */
export function* mergeServices(
  states: ReadonlyMap<string, ReadonlyMap<string, MergeEntry>>,
  context: ServiceMergeContext,
): MergeSteps {
  const merges = new Map<string, ServiceMerge>()
  for (const [head, entries] of states) {
    const theirHead = entries.get(head)
    if (theirHead === undefined) continue
    const merge = new ServiceMerge(theirHead, entries, context)
    if (merge.hasNews) merges.set(head, merge)
    else yield* merge.inheritBranches()
  }
  if (merges.size === 0) return

  let visited = 0
  for (const [key, entry] of context.table.entries()) {
    const head = serviceHeadKey(key)
    if (head !== undefined) merges.get(head)?.ownEntries.set(key, entry)
    if (++visited % context.keysPerTurn === 0) yield
  }

  for (const merge of merges.values()) yield* merge.run()
}

/**
 * Merges two states of one service. One of them wins as a whole, because its keys depend on each other. If the states
 * have diverged, what the loser changed since is set aside for the service's `merge` method.
 *
 * **Writes** of the loser are its entries whose origin the winner has not seen. **Deletions** are the winner's entries
 * that the loser once had and no longer has. A version vector alone cannot tell "once had": after a merge, the vector
 * also covers the writes that were set aside, which never were in the state. Each state therefore lists these writes in
 * `BRANCHES`. Without that list, a second merge would report them as deleted. For example, side A adds an order, and
 * loses a merge against B, so the order is set aside. Side C, which split off from A and still has the order, wins the
 * next merge. B's vector covers the order and B's state lacks it, just as if B had deleted it.
 *
 * If the joining node wins, only the differences are written. When they need several operations, the first one writes
 * the `INCOMPLETE_HEAD`, which stops the running instance and keeps the next one from starting. If the leader fails at
 * that point, the joining node still has its state, and the next leader finishes the replacement.
 */
class ServiceMerge {
  readonly ownEntries = new Map<string, StoredEntry>()
  readonly #context: ServiceMergeContext
  readonly #service: string
  readonly #prefix: string
  readonly #ownHead: StoredEntry | undefined
  readonly #theirHead: MergeEntry
  readonly #theirEntries: ReadonlyMap<string, MergeEntry>
  readonly #ours: Side
  readonly #theirs: Side
  #visited = 0

  constructor(theirHead: MergeEntry, theirEntries: ReadonlyMap<string, MergeEntry>, context: ServiceMergeContext) {
    const [service] = splitStateKey(theirHead.key)
    this.#context = context
    this.#service = service
    this.#prefix = statePrefix(service)
    this.#ownHead = context.table.read(theirHead.key)
    this.#theirHead = theirHead
    this.#theirEntries = theirEntries
    this.#ours = { entries: this.ownEntries, vector: context.table.vector }
    this.#theirs = { entries: theirEntries, vector: context.theirs }
  }

  /** Whether the joining node's state has anything that the leader lacks. */
  get hasNews(): boolean {
    const [own, theirs] = [this.#ownHead, this.#theirHead]
    if (own?.origin.equals(theirs.origin)) return isIncomplete(own.bytes) && !isIncomplete(theirs.bytes)
    return !this.#ours.vector.covers(theirs.origin)
  }

  /** The leader's state stays, but its vector will cover the branches that the joining node knows. */
  *inheritBranches(): MergeSteps {
    const writes = this.#branchWrites(this.#ours, this.#theirs, false)
    if (writes.length > 0) yield operation(writes)
  }

  *run(): MergeSteps {
    const [own, theirs] = [this.#ownHead, this.#theirHead]
    const replacement = this.#prefersTheirs ? yield* this.#replacement() : undefined
    const [winner, loser] = replacement === undefined ? [this.#ours, this.#theirs] : [this.#theirs, this.#ours]
    const [winnerHead, loserHead] = replacement === undefined ? [own, theirs] : [theirs, own]

    const hasDiverged = loserHead !== undefined && !isAncestor(loserHead, winnerHead, winner.vector)
    const branches = this.#branchWrites(winner, loser, hasDiverged)
    if (hasDiverged) {
      const changes = yield* this.#changes(winner, loser)
      yield* this.#write(changeSetEntries(sealKey(this.#service, loserHead.origin), changes))
    }

    if (replacement !== undefined) return yield* this.#replace(replacement, branches)
    // Rewrite the head with a new version, because versions must also increase on the other side.
    const head = own === undefined ? [] : [toWrite({ key: own.key, bytes: own.bytes, origin: own.origin })]
    yield operation([...branches, ...head])
  }

  get #prefersTheirs(): boolean {
    const [own, theirs] = [this.#ownHead, this.#theirHead]
    if (own === undefined) return true
    if (isIncomplete(theirs.bytes)) return false
    if (isIncomplete(own.bytes) || this.#theirs.vector.covers(own.origin)) return true

    const ahead = writesAhead(theirs.bytes, own.bytes) ?? 0
    if (ahead !== 0) return ahead > 0

    const ownCreated = readCreated(this.#metadata(this.#ours, CREATED))
    const theirCreated = readCreated(this.#metadata(this.#theirs, CREATED))
    if (ownCreated !== theirCreated && !this.#context.hasLargerSide) return theirCreated < ownCreated
    return this.#context.prefersTheirs(own, theirs)
  }

  /**
   * The writes that turn the leader's state into the joining node's, except for the head and the branches. Undefined
   * if values are missing: a 0.7.0 node does not send what the leader has seen, and may have replaced since.
   */
  *#replacement(): MergeSteps<MergedWrite[] | undefined> {
    const writes: MergedWrite[] = []
    const hasOwnState = this.#ownHead !== undefined
    const branchesKey = this.#prefix + BRANCHES
    if (hasOwnState && this.#theirHead.bytes === undefined) return undefined

    for (const [key, entry] of this.#theirEntries) {
      if (this.#isTurnOver()) yield
      if (entry === this.#theirHead || key === branchesKey) continue
      if (entry.origin.equals(this.ownEntries.get(key)?.origin)) continue
      if (entry.bytes !== undefined) writes.push(toWrite(entry))
      // Stored replies expire, so the state is complete without them.
      else if (hasOwnState && entry.expiresAt === undefined) return undefined
    }

    for (const key of this.ownEntries.keys()) {
      if (this.#isTurnOver()) yield
      if (!this.#theirEntries.has(key) && key !== branchesKey) writes.push(toWrite({ key }))
    }
    return writes
  }

  *#replace(writes: readonly MergedWrite[], branches: readonly MergedWrite[]): MergeSteps {
    const head = toWrite(this.#theirHead)
    const isSmall =
      writes.length < this.#context.keysPerTurn &&
      writes.reduce((bytes, write) => bytes + sizeOf(write), 0) <= MAX_OPERATION_BYTES
    if (isSmall) return yield operation([...writes, ...branches, head])

    yield operation([...branches, { ...head, bytes: INCOMPLETE_HEAD }])
    yield* this.#write(writes)
    yield operation([head])
  }

  /** Collects the loser's writes and deletions since the states diverged. */
  *#changes(winner: Side, loser: Side): MergeSteps<Iterable<StateChange>> {
    const prefixLength = this.#prefix.length
    const written: Entry[] = []
    for (const [key, entry] of loser.entries) {
      if (this.#isTurnOver()) yield
      if (winner.vector.covers(entry.origin) || entry.origin.equals(winner.entries.get(key)?.origin)) continue
      written.push(entry)
    }

    const deleted: string[] = []
    const branches = this.#knownBranches(loser)
    if (branches !== undefined) {
      for (const [key, { origin }] of winner.entries) {
        if (this.#isTurnOver()) yield
        if (!loser.entries.has(key) && loser.vector.covers(origin) && !branches.has(origin)) deleted.push(key)
      }
    }

    // Lazy, because reading the bytes of the leader's entries copies them.
    function* changes(): Generator<StateChange> {
      for (const entry of written) {
        const [key, bytes] = [entry.key.slice(prefixLength), entry.bytes]
        if (bytes !== undefined && !isInternal(key)) yield { key, bytes }
      }
      for (const stateKey of deleted) {
        const key = stateKey.slice(prefixLength)
        if (!isInternal(key)) yield { key, bytes: undefined }
      }
    }
    return changes()
  }

  /** Undefined if it is impossible to tell which keys the side once had. A missed deletion is the smaller harm. */
  #knownBranches(side: Side): Branches | undefined {
    const bytes = this.#metadata(side, BRANCHES)
    const isUnsent = bytes === undefined && side.entries.has(this.#prefix + BRANCHES)
    return isUnsent || isIncomplete(this.#metadata(side, HEAD)) ? undefined : Branches.read(bytes)
  }

  /** Adds the writes that the winner learns of in this merge, and that are not part of its history, to its branches. */
  #branchWrites(winner: Side, loser: Side, hasDiverged: boolean): MergedWrite[] {
    const foreign = hasDiverged
      ? Branches.coveredBy(loser.vector.copy())
      : Branches.read(this.#metadata(loser, BRANCHES))
    const added = foreign.beyond(winner.vector.copy())
    if (added.isEmpty && winner === this.#ours) return []

    const branches = Branches.read(this.#metadata(winner, BRANCHES)).concat(added)
    return [toWrite({ key: this.#prefix + BRANCHES, bytes: branches.isEmpty ? undefined : branches.encode() })]
  }

  /** The value of an internal key. An upload may omit a value that the leader has seen. */
  #metadata(side: Side, name: string): Uint8Array | undefined {
    const key = this.#prefix + name
    const own = this.#context.table.read(key)
    if (side === this.#ours) return own?.bytes

    const entry = side.entries.get(key)
    return entry?.bytes ?? (entry?.origin.equals(own?.origin) ? own?.bytes : undefined)
  }

  /** Writes in operations of limited size, one per turn. */
  *#write(writes: Iterable<PartialWrite>): MergeSteps {
    let [chunk, bytes]: [MergedWrite[], number] = [[], 0]
    for (const write of writes) {
      chunk.push(toWrite(write))
      bytes += sizeOf(write)
      if (chunk.length < this.#context.keysPerTurn && bytes < MAX_OPERATION_BYTES) continue
      yield operation(chunk)
      yield
      chunk = []
      bytes = 0
    }

    if (chunk.length > 0) yield operation(chunk)
  }

  #isTurnOver(): boolean {
    return ++this.#visited % this.#context.keysPerTurn === 0
  }
}

/** Whether the winning state already contains, or has already set aside, everything in the losing state. */
function isAncestor(loser: Entry, winner: Entry | undefined, winnerVector: VersionVector): boolean {
  if (winnerVector.covers(loser.origin) || loser.origin.equals(winner?.origin)) return true
  // An instance resends its last write after a leader change, so both sides can have it under different versions.
  return (writesAhead(winner?.bytes, loser.bytes) ?? -1) >= 0
}

type PartialWrite = Pick<MergedWrite, 'key'> & Partial<MergedWrite>

function toWrite({ key, bytes, staleAt, expiresAt, origin }: PartialWrite): MergedWrite {
  return { key, bytes, staleAt, expiresAt, origin }
}

function sizeOf({ key, bytes }: PartialWrite): number {
  return key.length + (bytes?.length ?? 0)
}

function operation(writes: readonly MergedWrite[]): MergeOperation {
  return { kind: 'merge', writes, discarded: [], vector: [], sessions: [] }
}
