import type { Differences } from '../../../../../src/engines/embedded/replication/log/comparison.ts'
import type { Operation, Origin } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { MergePart } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { sizeRecord } from '../../../../../src/engines/embedded/replication/log/side-size.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Merge } from '../../../../../src/engines/embedded/replication/merge/merge.ts'
import { Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { SharedEntries } from '../../../../../src/engines/embedded/replication/merge/shared-entries.ts'
import { StateUpload } from '../../../../../src/engines/embedded/replication/merge/state-upload.ts'
import { decode } from '../../../../../src/erlang/term/index.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { OPTIONS } from '../driver.ts'

interface MergeOptions {
  readonly trusts?: (key: string) => boolean
  readonly keysPerTurn?: number
  readonly afterOperation?: (operation: Operation) => void
  /** The tables are compared first, so that the other side uploads only its differences. */
  readonly compares?: boolean
  /** Runs after the comparison has begun, and before the upload. */
  readonly meanwhile?: () => void
  /** The other side runs an old release, which uploads no value that the leader has seen. */
  readonly omitsSeenValues?: boolean
}

/** The table of one side of a partition, without a replica or a network. */
export class Side {
  readonly table: Table
  readonly #tombstones = new Tombstones()
  readonly #name: string
  #epoch: number

  /** @param shared what all sides applied before the partition */
  constructor(name: string, epoch: number, shared: readonly Operation[] = []) {
    this.table = new Table(OPTIONS.reader, {
      change: ({ cause, entry, key, version }) => {
        if (entry === undefined && cause !== 'expire') this.#tombstones.add(key, version, cause === 'delete')
      },
      replaced() {},
      conflict() {},
    })
    for (const [index, operation] of [{ kind: 'none' } as const, ...shared].entries()) {
      this.table.apply({ version: new Version(1, 'a', index + 1), at: 0, client: '', request: 0, floor: 0, operation })
    }
    this.#name = name
    this.#epoch = epoch
  }

  read(key: string): unknown {
    const entry = this.table.read(key)
    return entry && decode(entry.bytes)
  }

  apply(operation: Operation, origin: Origin = { client: '', request: 0, floor: 0 }): Version {
    const version = new Version(this.#epoch, this.#name, this.table.lastApplied.sequence + 1)
    this.table.apply({ version, at: 0, operation, ...origin })
    return version
  }

  /** Records that two nodes have stored the last write, so that this side outnumbers a lone node. */
  grow(): void {
    this.apply(sizeRecord({ nodes: 2, stored: this.table.lastApplied }))
  }

  /** Merges the other side into this one, and returns the keys with conflicts. */
  merge(other: Side, options: MergeOptions = {}): string[] {
    const { trusts = () => true, keysPerTurn = 1, afterOperation, compares, meanwhile, omitsSeenValues } = options
    const { lastApplied, vector } = other.table
    const join = { kind: 'join', joinId: 1, lastApplied, vector: vector.copy() } as const
    const merge = new Merge(other.#name, join, this.table, this.#tombstones, trusts, 0, keysPerTurn)
    if (compares) merge.shared = new SharedEntries(this.table.snapshot(), this.#differencesFrom(other))
    const differences = compares ? other.#differencesFrom(this) : undefined
    meanwhile?.()

    const request = { kind: 'merge-request', joinId: 1, vector: this.table.vector.copy() } as const
    const upload = new StateUpload(other.table, request, keysPerTurn, differences, other.#tombstones)
    for (const part of upload.nextParts()) {
      const entries = part.entries.map((entry) =>
        omitsSeenValues && upload.known.covers(entry.version) ? { ...entry, bytes: undefined } : entry,
      )
      merge.add(asSent({ ...part, entries }))
      upload.partReceived(part.index)
    }

    this.#epoch = Math.max(this.#epoch, other.#epoch) + 1
    const conflicts: string[] = []
    for (;;) {
      const { discarded, done, operations } = merge.finish()
      for (const operation of operations) {
        this.apply(operation)
        afterOperation?.(operation)
      }
      conflicts.push(...discarded.map(({ key }) => key))
      if (done) return conflicts
    }
  }

  #differencesFrom({ table }: Side): Differences {
    return new Map([...this.table.entries()].filter(([key, { version }]) => !version.equals(table.read(key)?.version)))
  }
}

/** The wire format omits what an outcome expected and replaced. */
function asSent(part: MergePart): MergePart {
  if (part.last === undefined) return part
  const sessions = part.last.sessions.map((session) => ({
    ...session,
    outcomes: session.outcomes.map(
      ([request, { changed, refused, version }]) => [request, { changed, refused, version }] as const,
    ),
  }))
  return { ...part, last: { ...part.last, sessions } }
}
