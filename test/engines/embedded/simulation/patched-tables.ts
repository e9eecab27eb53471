import { deepStrictEqual } from 'node:assert'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { StoredEntry } from '../../../../src/store/engine/stored-entry.ts'
import type { SimulatedProcess } from './simulated-process.ts'

/** Checks that a table to which differences were applied equals the full snapshot that they stand for. */
export class PatchedTables {
  /** The entries of each snapshot, by its process and ID. */
  readonly #snapshots = new Map<string, StoredEntry[]>()

  watch({ client, replica: { table } }: SimulatedProcess): void {
    const takeSnapshot = table.snapshot.bind(table)
    table.snapshot = () => {
      const snapshot = takeSnapshot()
      this.#snapshots.set(`${client} ${snapshot.id}`, table.values())
      return snapshot
    }
  }

  /** Call it after the receiver has handled a message. */
  check(sender: SimulatedProcess, { name, replica: { table } }: SimulatedProcess, message: ReplicaMessage): void {
    if (message.kind !== 'differences' || message.last === undefined) return
    if (!table.lastApplied.equals(message.lastIncluded)) return

    const full = this.#snapshots.get(`${sender.client} ${message.id}`) ?? []
    deepStrictEqual(describeEntries(table.values()), describeEntries(full), `${name} differs from the full snapshot`)
  }
}

function describeEntries(entries: readonly StoredEntry[]): string[] {
  return entries.map((each) => `${each.key} ${each.version} ${each.expiresAt} ${each.value}`).sort()
}
