import type { Version } from '../../../../store/engine/version.ts'

/** What a table knows besides its values and sessions. It travels with every snapshot. */
export interface TableHeader {
  readonly configuration: Configuration
  /** The version of the last entry that `isPersistent` accepts. */
  readonly lastPersistent: Version
}

/** The voters of a store. A configuration is a log entry, and takes effect when it is appended (Raft, section 6). */
export interface Configuration {
  /** One set, or the old and the new set during a change. A quorum needs a quorum of each. */
  readonly sets: readonly (readonly VoterInfo[])[]
  /** The voters are the nodes of a `members` option, so they keep their votes while they are absent. */
  readonly isFixed: boolean
}

/** A copy of the data, and the process that had it when it was promoted. */
export interface VoterInfo {
  readonly name: string
  /** The vote belongs to whoever has this copy. Empty for a member that has never been seen. */
  readonly copy: string
  /** See `ReplicaOptions.client`. */
  readonly client: string
  /** See `Copy.incarnation`. */
  readonly incarnation: number
  readonly machine: string
  /** The copy is in a directory. */
  readonly isDurable: boolean
}
