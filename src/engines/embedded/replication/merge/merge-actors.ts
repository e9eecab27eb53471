// The actors' part of a merge, which the leader runs when a node joins with writes that the leader has not seen. "Own"
// and "here" mean the leader's side, and "theirs" and "there" the joining node's.
//
// An `ActorMerge` passes through four stages:
//
//   collecting  The joining node's entries arrive. `observe` fills `#deletedHere`, and `defer` holds records and markers
//               back. Nothing can be decided, because a key that is missing may still arrive.
//   scanning    All of their keys are known. `scan` walks the leader's table, and fills `#deletedThere` and `#ownOnly`.
//               Its last turn adds the actors that they have deleted to `#pending`, and fills `#winners`.
//   deciding    `take` empties `#pending`, one conflict per actor.
//   marking     `#pending` is empty, and `takeMarkers` empties `#markers`.
//
// Invariants:
//
// - One side's record survives whole. Two states are never combined, and its connections come with it.
// - A record is written atomically with its alarm, its wake time and the marker for the loser's storage, so a host
//   never sees one without the others.
// - A loser's storage that the winner does not share always gets a marker, so no keys are left without an owner.
// - `choose` is symmetric: the winner does not depend on which side leads.
import { encode } from '../../../../erlang/term/index.ts'
import {
  ALARM_PREFIX,
  ChangeWeight,
  isConnectionKey,
  MERGE_PREFIX,
  RECORD_PREFIX,
  type RecordSummary,
  storageIdOfKey,
  summarize,
  TASKS_PREFIX,
  TRASH_PREFIX,
} from '../../../../store/engine/actor-keys.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { MergedWrite, VersionVector } from '../log/log.ts'
import type { MergeEntry } from '../log/messages.ts'
import type { Table } from '../log/table.ts'
import { type LosingChange, StorageMerge } from './merge-storage.ts'

/** The scan does almost nothing for most keys, and requests wait for it, so its turns are long. */
const SCANNED_KEYS_PER_TURN = 65_536

/** One side's view of an actor. */
interface Side {
  /** Undefined if the side has no record. */
  readonly record: RecordSummary | undefined
  readonly vector: VersionVector
  /** Whether the other side has deleted keys from the record's storage, or is about to. */
  readonly hasLostKeys: boolean
  readonly hasConnections: boolean
  /** Whether the values of those keys are missing, because a 0.6.0 node does not upload them. */
  readonly isIncomplete?: boolean
}

/** An actor's two records, of which one has lost without a conflict. */
interface DiscardedRecord extends Readonly<Record<'own' | 'theirs', RecordSummary | undefined>> {
  readonly key: string
  readonly loser: 'own' | 'theirs'
}

/** Whether the joining node's record wins against an equally good one. */
type TieBreaker = (own: StoredEntry, theirs: MergeEntry) => boolean

/** An actor whose record differs between the sides. */
export interface ActorConflict {
  readonly key: string
  /** Undefined if the joining node has no record. */
  readonly theirs: MergeEntry | undefined
  /** Undefined if the records are equally good, so that the rule for ordinary keys applies. */
  readonly winner: 'own' | 'theirs' | undefined
  /** The writes for the storage keys that follow the record. */
  readonly storageWrites: readonly MergedWrite[]
  /** The writes that must be applied atomically with the record, or the lack of one, that is kept. */
  writesFor(kept: 'own' | 'theirs'): MergedWrite[]
}

/**
 * Chooses between two records of an actor. Versions cannot tell a year-old actor from one that an empty node has just
 * started, so the merge looks into the records. It does so on any node, whether or not that node hosts actors.
 *
 * - Connections are not data: they neither make an actor older, nor show by their absence that it was deleted.
 * - A side that has only read an actor loses against any change, including a deletion.
 * - If one side has deleted an actor with storage, the deletion wins, and the loser's remaining keys are marked for
 *   cleanup. The exception is a deletion that no caller has asked for: see {@link undoesDeletion}.
 * - An actor that was created after its side had deleted the other one wins too.
 * - Between two versions of one actor, the weightier change wins: see {@link ChangeWeight}. The larger side wins a tie.
 * - The actor keeps the tasks of both sides, unless the loser had no callers: see {@link hadNoCallers}.
 * - Otherwise the older actor wins, provided that it has data. The loser's keys are marked, and the hosts move them into
 *   the winner's storage: see `actors/storage/storage-moves.ts`.
 *
 * Records and markers are merged after all other keys, so that no host acts on storage whose keys have not arrived yet.
 */
export class ActorMerge {
  readonly storage: StorageMerge
  readonly #table: Table
  readonly #theirs: VersionVector
  readonly #theirKeys: Pick<ReadonlySet<string>, 'has'>
  /** The records to decide on, with the joining node's record if it has one. */
  readonly #pending = new Map<string, readonly [MergeEntry, RecordSummary] | undefined>()
  /** The IDs of the storage from which each side has deleted keys that the other side still has. */
  readonly #deletedHere = new Set<string>()
  readonly #deletedThere = new Set<string>()
  /** The IDs of the storage in which either side has keys other than connections. */
  readonly #filled = new Set<string | undefined>()
  /** The IDs of the storage in which either side has connections. */
  readonly #connected = new Set<string | undefined>()
  /** The keys of the leader's records that the joining node lacks. */
  readonly #ownOnly: string[] = []
  /** The joining node's markers. They follow the records, because a host drops the marker of storage that is in use. */
  readonly #markers: MergeEntry[] = []
  readonly #discarded: DiscardedRecord[] = []
  /** The side whose record wins, for each storage that both records name. */
  readonly #winners = new Map<string, 'own' | 'theirs'>()
  /** By the key of the record. */
  readonly #storageWrites = new Map<string, MergedWrite[]>()
  /** By storage ID. See {@link Side.isIncomplete}. */
  readonly #incomplete = new Set<string | undefined>()
  /** The scan's position in the leader's table. Undefined while collecting. */
  #cursor: Iterator<readonly [string, StoredEntry]> | 'done' | undefined

  /** @param theirKeys the joining node's keys, which must be complete by the first call of `scan` */
  constructor(table: Table, theirs: VersionVector, theirKeys: Pick<ReadonlySet<string>, 'has'>) {
    this.storage = new StorageMerge(table)
    this.#table = table
    this.#theirs = theirs
    this.#theirKeys = theirKeys
  }

  get isDone(): boolean {
    return this.#pending.size === 0 && this.#markers.length === 0 && this.storage.isDone
  }

  /** Called for each of the joining node's entries as it arrives, before any of them is merged. */
  preview({ key, bytes }: MergeEntry): void {
    const own = bytes !== undefined && key.startsWith(RECORD_PREFIX) ? this.#table.read(key) : undefined
    if (own === undefined || this.#theirs.covers(own.version)) return
    for (const record of [own.bytes, bytes]) this.storage.watch(summarize(record)?.storageId)
  }

  /** Called for each of the joining node's entries, before it is merged. */
  observe({ key, bytes, version, origin }: MergeEntry): void {
    const { vector } = this.#table
    const storageId = storageIdOfKey(key)
    if (storageId === undefined) return
    if (isConnectionKey(key)) return void this.#connected.add(storageId)
    this.#filled.add(storageId)
    const isSeenHere = vector.covers(version) || vector.covers(origin)
    if (!isSeenHere || this.#table.read(key) !== undefined) return
    this.#deletedHere.add(storageId)
    if (bytes === undefined) this.#incomplete.add(storageId)
  }

  /** Takes over an entry that the leader has not seen, and returns true, if it is a record or a marker. */
  defer(entry: MergeEntry): boolean {
    if (isMarker(entry.key)) return this.#markers.push(entry) > 0
    const record = entry.key.startsWith(RECORD_PREFIX) ? summarize(entry.bytes) : undefined
    if (record !== undefined) this.#pending.set(entry.key, [entry, record])
    return record !== undefined
  }

  /**
   * Called for an entry that one side has kept in a merge with a third side, while the other has replaced or deleted it.
   * If it is a record, that merge may have added keys to its storage, which the other side has never seen.
   */
  discard(loser: 'own' | 'theirs', key: string, theirs?: MergeEntry): void {
    if (!key.startsWith(RECORD_PREFIX)) return
    this.#discarded.push({ loser, key, own: summarize(this.#table.read(key)?.bytes), theirs: summarize(theirs?.bytes) })
  }

  /** Returns the markers for the storage of discarded records. Call it once all storage keys are merged. */
  takeCleanups(): MergedWrite[] {
    return this.#discarded.splice(0).flatMap(({ loser, key, ...records }) => {
      const [own, theirs] = [this.#ownSideOf(records.own), this.#theirSide(records.theirs)]
      const address = key.slice(RECORD_PREFIX.length)
      return loser === 'own' ? markStorage(address, theirs, own) : markStorage(address, own, theirs)
    })
  }

  /** Whether a value is an actor's record, marker, alarm or wake time. Applications also use keys such as `tasks:1`. */
  owns({ key, bytes }: Pick<MergeEntry, 'key' | 'bytes'>): boolean {
    if (key.startsWith(RECORD_PREFIX)) return summarize(bytes) !== undefined
    const prefix = [ALARM_PREFIX, TASKS_PREFIX].find((it) => key.startsWith(it))
    if (prefix === undefined) return isMarker(key)
    const recordKey = RECORD_PREFIX + key.slice(prefix.length)
    return this.#has(recordKey) || this.#theirKeys.has(recordKey)
  }

  /** Whether a key holds the alarm or the wake time of a deferred record. It is then written with that record. */
  decidesAlarm(key: string): boolean {
    if (key.startsWith(TASKS_PREFIX)) {
      const recordKey = RECORD_PREFIX + key.slice(TASKS_PREFIX.length)
      return this.#pending.get(recordKey) !== undefined && this.#ownSide(recordKey).record !== undefined
    }
    return key.startsWith(ALARM_PREFIX) && this.#pending.has(RECORD_PREFIX + key.slice(ALARM_PREFIX.length))
  }

  /**
   * Whether a key must stay although the other side has finished the request that wrote it, and lacks the key. That side
   * may have rejected the commit, which expects a version of the record. So the keys stay unless their record loses.
   */
  protects(side: 'own' | 'theirs', { key, bytes }: Pick<MergeEntry, 'key' | 'bytes'>): boolean {
    const storageId = storageIdOfKey(key)
    if (storageId !== undefined) return (this.#winners.get(storageId) ?? side) === side
    return key.startsWith(RECORD_PREFIX) && summarize(bytes)?.hasData === true
  }

  /**
   * Does one turn of the search for actors that the joining node has deleted, and returns whether it is over. A deleted
   * record expires, so the only lasting evidence is that the node has seen storage keys and no longer has them.
   */
  scan(trusts: (key: string) => boolean, breakTie: TieBreaker): boolean {
    if (this.#cursor === 'done') return true
    this.#cursor ??= this.#table.entries()
    for (let scanned = 0; scanned < SCANNED_KEYS_PER_TURN; scanned++) {
      const next = this.#cursor.next()
      if (next.done) {
        for (const key of this.#ownOnly.splice(0)) {
          const own = this.#ownSide(key)
          const isDeleted = own.hasLostKeys || isSuperseded(own, this.#theirSide(undefined))
          if (isDeleted && trusts(key)) this.#pending.set(key, undefined)
          // The leader's record stays as it is, so its connections need no writes either.
          else this.storage.decide(own.record?.storageId, 'own')
        }
        this.#findWinners(breakTie)
        this.#cursor = 'done'
        return true
      }

      const [key, own] = next.value
      const storageId = storageIdOfKey(key)
      if (isConnectionKey(key)) this.#connected.add(storageId)
      else if (storageId !== undefined) this.#filled.add(storageId)
      if ((storageId === undefined && !key.startsWith(RECORD_PREFIX)) || this.#theirKeys.has(key)) continue
      if (trusts(key)) this.storage.hold(key, undefined)
      if (isConnectionKey(key)) continue
      const isSeenThere = this.#theirs.covers(own.version) || this.#theirs.covers(own.origin)
      if (storageId === undefined && !isSeenThere) this.#ownOnly.push(key)
      else if (storageId !== undefined && isSeenThere && trusts(key)) this.#deletedThere.add(storageId)
    }
    return false
  }

  /** Yields the next conflicts. Call it only after the scan. */
  *take(limit: number): Generator<ActorConflict, void, undefined> {
    let left = limit
    for (const [key, [entry, record] = []] of this.#pending) {
      if (left-- === 0) return
      this.#pending.delete(key)

      const [own, theirs] = [this.#ownSide(key), this.#theirSide(record)]
      const address = key.slice(RECORD_PREFIX.length)
      yield {
        key,
        theirs: entry,
        winner: choose(own, theirs),
        storageWrites: this.#storageWrites.get(key) ?? [],
        writesFor: (kept) => (kept === 'own' ? this.#writes(address, own, theirs) : this.#writes(address, theirs, own)),
      }
    }
  }

  /** The side whose value stays if both sides have written a key. Undefined unless their records share its storage. */
  winnerOf(key: string): 'own' | 'theirs' | undefined {
    return this.#winners.get(storageIdOfKey(key) ?? '')
  }

  /** Returns the next markers, once no conflicts are left. */
  takeMarkers(limit: number): MergeEntry[] {
    return this.#pending.size === 0 ? this.#markers.splice(0, limit) : []
  }

  #findWinners(breakTie: TieBreaker): void {
    for (const [key, [entry, record] = []] of this.#pending) {
      const [own, theirs, stored] = [this.#ownSide(key), this.#theirSide(record), this.#table.read(key)]
      const side = choose(own, theirs) ?? (stored && entry && !breakTie(stored, entry) ? 'own' : 'theirs')
      const [winner, loser] = side === 'own' ? [own, theirs] : [theirs, own]
      const [kept, lost] = [winner.record?.storageId, loser.record?.storageId]
      if (kept !== undefined && kept === lost) this.#winners.set(kept, side)

      const change = this.#filled.has(kept) ? losingChange(winner, loser) : undefined
      const withTasks = hadNoCallers(loser, side === 'own' ? entry : stored, winner)
      this.#storageWrites.set(key, [
        ...this.storage.decide(kept, side, withTasks, change),
        ...this.storage.decide(lost, side, withTasks),
      ])
    }
  }

  #ownSide(key: string): Side {
    return this.#ownSideOf(summarize(this.#table.read(key)?.bytes))
  }

  #ownSideOf(record: RecordSummary | undefined): Side {
    const id = record?.storageId
    const hasLostKeys = id !== undefined && (this.#deletedThere.has(id) || this.#theirKeys.has(TRASH_PREFIX + id))
    return {
      record: this.#withoutConnections(record),
      vector: this.#table.vector,
      hasConnections: this.#connected.has(id),
      hasLostKeys,
    }
  }

  #theirSide(record: RecordSummary | undefined): Side {
    const id = record?.storageId
    const hasLostKeys = id !== undefined && (this.#deletedHere.has(id) || this.#has(TRASH_PREFIX + id))
    return {
      record: this.#withoutConnections(record),
      vector: this.#theirs,
      hasConnections: this.#connected.has(id),
      hasLostKeys,
      isIncomplete: this.#incomplete.has(id),
    }
  }

  #withoutConnections(record: RecordSummary | undefined): RecordSummary | undefined {
    if (record === undefined || record.hasState || record.alarm !== undefined) return record
    return { ...record, hasData: this.#filled.has(record.storageId) }
  }

  /** The winner's alarm and wake time, and the marker that tells the hosts what to do with the loser's storage. */
  #writes(address: string, winner: Side, loser: Side): MergedWrite[] {
    const writes: MergedWrite[] = []
    const alarm = winner.record?.alarm
    if (alarm !== undefined || this.#has(ALARM_PREFIX + address)) writes.push(toWrite(ALARM_PREFIX + address, alarm))

    // The actor may get the tasks of both sides, so either side's wake time may be too late. Its host corrects it.
    const tasksKey = TASKS_PREFIX + address
    const hasTasks = this.#has(tasksKey) || this.#theirKeys.has(tasksKey)
    if (hasTasks && winner.record !== undefined && loser.record !== undefined) writes.push(toWrite(tasksKey, 0))

    return [...writes, ...markStorage(address, winner, loser)]
  }

  #has(key: string): boolean {
    return this.#table.read(key) !== undefined
  }
}

function choose(own: Side, theirs: Side): 'own' | 'theirs' | undefined {
  const lead = rank(own, theirs) - rank(theirs, own) || compareVersions(own, theirs) || compareEmpty(own, theirs)
  return lead === 0 ? undefined : lead > 0 ? 'own' : 'theirs'
}

/**
 * The strongest reason for `side` to win. The side with the higher rank wins.
 *
 * - 5: it undoes the other side's deletion.
 * - 4: it has seen all of the other side's changes, and has made more.
 * - 3: it has deleted the other side's actor, which cannot be restored.
 * - 2: it has deleted keys from the other side's storage, and its own is intact.
 * - 1: it has data that the other side lacks, or it has the older of two unrelated actors.
 */
function rank(side: Side, other: Side): number {
  const [record, rival] = [side.record, other.record]
  if (undoesDeletion(side, other)) return 5
  if (isSuperseded(other, side)) return 4
  // An id that is reused before the deleted record expires keeps its `createdAt`, so `succeeds` does not cover it.
  const isDeletionFinal = hasDeleted(side, other) && (rival?.storageId !== undefined || record?.hasData === true)
  if (isDeletionFinal || succeeds(side, other)) return 3
  // An actor also gives up its storage when that has become empty, for example after its last task.
  if (isEmptied(side, other)) return 0
  const sharesStorage = record?.storageId === rival?.storageId
  if (isEmptied(other, side) && record?.storageId !== undefined && !sharesStorage) return 1
  // Between versions of one actor, missing keys are just keys that the actor has deleted.
  const isSameActor = sharesStorage || haveSameStart(side, other)
  if (other.hasLostKeys && !side.hasLostKeys && !isSameActor) return 2
  if (record?.hasData !== true || record.createdAt === rival?.createdAt) return 0
  return !rival?.hasData || (record.createdAt ?? 0) < (rival.createdAt ?? 0) ? 1 : 0
}

/** Whether both records descend from one first commit. A reused id keeps its `createdAt`, so that alone does not tell. */
function haveSameStart({ record }: Side, { record: rival }: Side): boolean {
  if (!record?.createdAt || record.createdAt !== rival?.createdAt) return false
  return record.deletions + rival.deletions === 0 || record.firstVersion?.equals(rival.firstVersion) === true
}

/**
 * A host that is cut off sees its actors lose their sockets, although they are in use on the other side. An actor may
 * then delete itself in `onClose`, or later in an alarm or a task.
 *
 * For example, a room deletes itself when its last player leaves. The cut-off host sees every player leave and deletes the
 * room, while the players keep playing on the other side. No caller asked for that deletion, so the room in use wins.
 */
function undoesDeletion(side: Side, other: Side): boolean {
  if (!hasDeleted(other, side) || side.isIncomplete) return false
  const weight = unseenChange(other, side)
  const lead = unseenChange(side, other) - weight
  return weight < ChangeWeight.state && (lead > 0 || (lead === 0 && side.hasConnections))
}

/**
 * Whether the loser has only run tasks, alarms and hooks. Its tasks then just continue those that the winner has run, has
 * canceled or still has. A record that an earlier merge has rewritten may have gained the tasks of a third side's callers.
 *
 * For example, a task sends a reminder and schedules the next one. Both sides run it during a partition, but a caller
 * cancels the reminders on the winning side. Keeping the tasks of both sides would bring the reminders back.
 */
function hadNoCallers(loser: Side, entry: MergeEntry | undefined, winner: Side): boolean {
  const lastRequest = entry?.origin.equals(entry.version) ? loser.record?.lastRequest : undefined
  return lastRequest !== undefined && winner.vector.covers(lastRequest) && haveSameStart(winner, loser)
}

/** Undefined if the records are of unrelated actors. */
function losingChange(winner: Side, loser: Side): LosingChange | undefined {
  if (winner.record?.createdAt !== loser.record?.createdAt) return undefined
  // With three sides, the loser may have cleaned up the winner's storage, and then taken an earlier record in a merge.
  if (hasDeleted(loser, winner) || (winner.hasLostKeys && hasDeleted(winner, loser))) return 'deleted'
  // Or earlier merges chose different winners, and each side has moved the other's keys into its own storage.
  if (winner.hasLostKeys && loser.hasLostKeys && winner.record?.storageId !== loser.record?.storageId) return 'deleted'
  return unseenChange(loser, winner) === ChangeWeight.none ? 'closed' : 'written'
}

/** Positive if `own` is the better version of an actor that both sides share, and negative if `theirs` is. */
function compareVersions(own: Side, theirs: Side): number {
  if (own.record?.createdAt === undefined || own.record.createdAt !== theirs.record?.createdAt) return 0
  const lead = unseenChange(own, theirs) - unseenChange(theirs, own)
  return lead || Number(isEmptied(theirs, own)) - Number(isEmptied(own, theirs))
}

/** Between two records without data, prefers the one that has connections. */
function compareEmpty({ record }: Side, { record: rival }: Side): number {
  if (record?.hasData || rival?.hasData) return 0
  return Number(record?.storageId !== undefined) - Number(rival?.storageId !== undefined)
}

/** The {@link ChangeWeight} of what the side has done to its actor without the other side's knowledge. */
function unseenChange({ record }: Side, { vector }: Side): number {
  if (record === undefined) return ChangeWeight.none
  const seen = record.lastChanges.findLastIndex((version) => version !== undefined && vector.covers(version)) + 1
  return Math.max(ChangeWeight.none, ChangeWeight.state - seen)
}

/** Whether the other side has seen all changes to the side's actor, and has changed or deleted the actor since. */
function isSuperseded(side: Side, other: Side): boolean {
  if (side.record === undefined || unseenChange(side, other) !== ChangeWeight.none) return false
  return unseenChange(other, side) !== ChangeWeight.none || (side.record.hasData && other.record?.hasData !== true)
}

/** Whether the side's version of a shared actor has no data, although the side has not deleted it. */
function isEmptied(side: Side, other: Side): boolean {
  const { record } = side
  if (record?.createdAt === undefined || record.createdAt !== other.record?.createdAt) return false
  return !record.hasData && !hasDeleted(side, other)
}

/** Whether the side's record descends from the other's, and has been deleted since. */
function hasDeleted({ record }: Side, { record: rival }: Side): boolean {
  return record?.createdAt !== undefined && record.createdAt === rival?.createdAt && record.deletions > rival.deletions
}

/** Whether the side created its actor after it had deleted the other one, whose deleted record had expired by then. */
function succeeds({ record, vector }: Side, { record: rival, hasLostKeys }: Side): boolean {
  if (record?.createdAt === undefined || rival?.createdAt === undefined) return false
  // A host before 0.6.0 drops the origin, so shared storage may be the only sign that the records are of one actor.
  const isSameActor = rival.storageId !== undefined && record.storageId === rival.storageId
  if (isSameActor || record.createdAt <= rival.createdAt) return false
  const hasOnlyConnections = !record.hasData && record.storageId !== undefined
  return hasLostKeys || (!hasOnlyConnections && rival.firstVersion !== undefined && vector.covers(rival.firstVersion))
}

/** The marker that has the hosts delete or move the loser's keys. There is none if the winner shares the storage. */
function markStorage(address: string, winner: Side, loser: Side): MergedWrite[] {
  const orphan = loser.record?.storageId
  if (orphan === undefined || orphan === winner.record?.storageId) return []
  const isDeleted = !winner.record?.hasData || hasDeleted(winner, loser) || succeeds(winner, loser)
  return [toWrite((isDeleted ? TRASH_PREFIX : MERGE_PREFIX) + orphan, address)]
}

function isMarker(key: string): boolean {
  return key.startsWith(MERGE_PREFIX) || key.startsWith(TRASH_PREFIX)
}

function toWrite(key: string, value: string | number | undefined): MergedWrite {
  const bytes = value === undefined ? undefined : encode(value)
  return { key, bytes, staleAt: undefined, expiresAt: undefined, origin: undefined }
}
