// The node's side of `tsunagi store recover`, which calls the process `tsunagi_founding`:
//
//     copies                   returns a JSON list with a `CopyReport` for each open store
//     {recover, Store, Last}   returns `ok`, unless the copy has changed since it reported `Last`
import { atom, isTuple, type Term, tuple } from '../../../erlang/term/index.ts'
import type { Replica } from '../replication/raft/replica.ts'

export const COPIES = atom('copies')
export const RECOVER = atom('recover')

/** What an operator needs to know about one node's copy of a store. */
export interface CopyReport {
  readonly store: string
  /** Undefined until the store is founded. */
  readonly storeId?: string | undefined
  readonly replaces: readonly string[]
  /** The version of the last entry in the log. */
  readonly last: string
  /** The leader that this node follows, or itself. */
  readonly leader?: string | undefined
  /** The connected nodes that have this store open, whatever their history. */
  readonly peers: readonly string[]
  /** The voters that are not connected. */
  readonly missing: readonly string[]
  /** Whether this copy has every acknowledged write, provided that no peer has a later log. */
  readonly isComplete: boolean
  /** Whether this copy has stopped, because the store has two histories. */
  readonly isSplit: boolean
  /** Why a recovery must wait, whichever copy it would start from. */
  readonly obstacle?: string | undefined
  /** Why a recovery cannot start from this copy. */
  readonly defect?: string | undefined
}

/** An open store. */
export interface Recoverable {
  describe(): CopyReport
  recover(): void
}

/** @param obstacle why the node may have data that its replica has not seen */
export function describeCopy(store: string, replica: Replica, obstacle: string | undefined): CopyReport {
  const { copy, lineage, voters } = replica
  const isElecting = !replica.status.needsVotes && lineage.holdReason === undefined
  const isInEveryPair = voters.configuration?.sets.every((set) => set.length <= 2 && set.some((it) => copy.is(it)))
  const [ahead] = replica.storeId === undefined ? lineage.uncoveredPeers : []
  return {
    store,
    storeId: copy.storeId,
    replaces: copy.replaces,
    last: lineage.lastEntry.toString(),
    leader: replica.knownLeader,
    peers: [...replica.peers.keys(), ...replica.handshake.strangers.keys()],
    missing: voters.missing,
    isComplete: isInEveryPair === true || voters.hasQuorum,
    isSplit: lineage.split !== undefined,
    obstacle: obstacle ?? (isElecting ? 'it has a quorum, and is electing a loader' : undefined),
    defect:
      replica.diskRefusal?.message ??
      (ahead && `${ahead} has writes from Tsunagi 1.x that it lacks`) ??
      (copy.mayVote || lineage.lastEntry.sequence > 0 ? undefined : 'it has no data, and does not vote'),
  }
}

export function answerRecovery(request: Term, stores: readonly Recoverable[]): Term {
  if (request === COPIES) return JSON.stringify(stores.map((store) => store.describe()))

  const [name, store, last] = isTuple(request) ? request : []
  const isUnchanged = (copy: CopyReport): boolean =>
    copy.store === text(store) &&
    copy.last === text(last) &&
    !(copy.leader ?? copy.obstacle ?? copy.defect ?? copy.isSplit)
  const found = name === RECOVER ? stores.find((it) => isUnchanged(it.describe())) : undefined
  found?.recover()
  return found === undefined ? tuple(atom('error'), atom('changed')) : atom('ok')
}

function text(term: Term): string | undefined {
  return term instanceof Uint8Array ? Buffer.from(term).toString() : undefined
}
