// Stores never merge: an absent key may have been deleted, and two equal counters may hide an increment. When two
// histories meet, one side yields. It joins the other if that loses nothing, and otherwise stops with its files untouched.
import type { Version } from '../../../../store/engine/version.ts'
import type { Saved } from '../log/actions.ts'
import { type LogEntry, NO_VERSION, VersionVector } from '../log/log.ts'
import { isPersistent } from '../log/persistent-writes.ts'

/** What a node knows about its own side, or has heard about another. */
export interface Side {
  /** Undefined for data from 1.x. */
  readonly storeId: string | undefined
  readonly replaces: readonly string[]
  readonly hasPersistentWrites: boolean
  /** When its oldest running node opened the store. */
  readonly since: number
  /** Its leader. Without one, the node itself. */
  readonly leader: string
}

/** Whether the first side must yield to the second. Exactly one of two sides does. */
export function mustYield(own: Side, other: Side): boolean {
  if (own.storeId === undefined || other.replaces.includes(own.storeId)) return true
  if (other.storeId === undefined || own.replaces.includes(other.storeId)) return false

  if (own.hasPersistentWrites !== other.hasPersistentWrites) return other.hasPersistentWrites
  if (own.hasPersistentWrites && own.since !== other.since) return own.since > other.since
  return own.storeId === other.storeId ? own.leader > other.leader : own.storeId > other.storeId
}

/**
 * The last persistent write of a table and of the entries that follow it. Those count too, because a copy cannot tell
 * which of them another node has acknowledged.
 */
export function lastPersistentIn(applied: Version, entries: readonly LogEntry[]): Version {
  return entries.findLast(({ operation }) => isPersistent(operation))?.version ?? applied
}

/** The history of a directory, including the entries that are not known to be committed. */
export function summarize({ commitIndex = 0, entries, state }: Saved): {
  readonly vector: VersionVector
  readonly committed: Version
  readonly last: Version
  readonly lastPersistent: Version
} {
  const base = state?.lastIncluded ?? NO_VERSION
  const vector = VersionVector.of(state?.vector ?? [])
  for (const { operation, version } of entries) {
    vector.add(version, version.sequence)
    if (operation.kind === 'merge') vector.addAll(operation.vector)
  }

  return {
    vector,
    committed: entries.findLast(({ version }) => version.sequence <= commitIndex)?.version ?? base,
    last: entries.at(-1)?.version ?? base,
    lastPersistent: lastPersistentIn(state?.header?.lastPersistent ?? base, entries),
  }
}
