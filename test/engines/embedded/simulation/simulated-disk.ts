import type { Save } from '../../../../src/engines/embedded/disk/disk.ts'
import type { ReplicaMeta, Saved } from '../../../../src/engines/embedded/replication/log/actions.ts'
import { type LogEntry, noTerm } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { Snapshot, TableState } from '../../../../src/engines/embedded/replication/log/snapshot.ts'
import type { StoredEntry } from '../../../../src/store/engine/stored-entry.ts'
import type { Version } from '../../../../src/store/engine/version.ts'

const EMPTY_META: ReplicaMeta = { currentTerm: noTerm }

/** The contents of a node's disk, which outlive its process. */
export class SimulatedDisk {
  #meta: ReplicaMeta | undefined
  #state: TableState | undefined
  #entries: LogEntry[] = []
  #commitIndex = 0

  write(save: Save): void {
    if (save.meta !== undefined) this.#meta = save.meta
    if (save.state !== undefined) {
      this.#state = readAll(save.state)
      this.#entries = []
      this.#commitIndex = 0
    }

    const first = save.entries[0]?.version.sequence
    if (first === undefined) return

    this.#entries = this.#entries.filter(({ version }) => version.sequence < first)
    this.#entries.push(...save.entries)
    if (save.commits) this.#commitIndex = first + save.entries.length - 1
  }

  /** As a real disk does now and then, and when the store closes. */
  markCommitted(version: Version): void {
    if (this.#entries.some((entry) => entry.version.equals(version)))
      this.#commitIndex = Math.max(this.#commitIndex, version.sequence)
  }

  /** Returns what a restarted node reads. Undefined if nothing has been written. */
  load(): Saved | undefined {
    if (this.#meta === undefined && this.#state === undefined && this.#entries.length === 0) return undefined
    return {
      meta: this.#meta ?? EMPTY_META,
      state: this.#state && { ...this.#state, entries: new Map(this.#state.entries) },
      entries: [...this.#entries],
      commitIndex: this.#commitIndex,
    }
  }

  clone(): SimulatedDisk {
    const clone = new SimulatedDisk()
    clone.#meta = this.#meta
    clone.#state = this.#state
    clone.#entries = [...this.#entries]
    clone.#commitIndex = this.#commitIndex
    return clone
  }

  /** Whether the snapshot or the log has a value for this key. */
  has(key: string): boolean {
    const writes = ({ operation }: LogEntry): boolean =>
      'writes' in operation && operation.writes.some((it) => it.key === key)
    return this.#state?.entries.has(key) === true || this.#entries.findLast(writes) !== undefined
  }
}

function readAll(snapshot: Snapshot): TableState {
  const entries = new Map<string, StoredEntry>()
  while (!snapshot.done) for (const entry of snapshot.next(3, 1000)) entries.set(entry.key, entry)
  snapshot.close()
  const { header, lastIncluded, vector, sessions } = snapshot
  return { lastIncluded, entries, vector, sessions, header }
}
