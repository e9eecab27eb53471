import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import { toFencingToken } from '../../../../store/engine/version.ts'
import { isEphemeralWrite, type LogEntry, type Origin, type Write } from '../log/log.ts'
import { refusedBy, type Table } from '../log/table.ts'

/** The last unapplied log entry that changes a key. `write` is undefined if it removes the key. */
interface UnappliedWrite extends Pick<LogEntry, 'version' | 'at'> {
  readonly write: Write | undefined
}

/**
 * The leader's table as it will be once the whole log is applied. This lets the leader evaluate a request without
 * waiting for earlier writes to commit: an increment adds to the latest value in the log, and a fenced write is
 * appended only if the lock is still held at that point.
 */
export class SpeculativeTable {
  readonly #table: Table
  readonly #unapplied = new Map<string, UnappliedWrite>()
  /** The keys of ephemeral values, by fencing token. */
  readonly #fences = new Map<number, string>()
  /** Requests that earlier leaders appended, and that were still unapplied when this node became the leader. */
  readonly #inherited = new Set<string>()

  constructor(table: Table) {
    this.#table = table
  }

  /** Called when this node becomes the leader. */
  lead(unapplied: readonly LogEntry[]): void {
    for (const entry of this.#table.ephemeral.values()) this.changed(undefined, entry)
    for (const entry of unapplied) {
      // An earlier leader may have appended a request twice, in which case the second entry has no effect.
      if (this.has(entry)) continue
      this.appended(entry)
      if (entry.client !== '') this.#inherited.add(`${entry.client} ${entry.request}`)
    }
  }

  read(key: string): StoredEntry | undefined {
    const pending = this.#unapplied.get(key)
    if (pending === undefined) return this.#table.read(key)
    return pending.write && this.#table.createEntry(pending.write, pending)
  }

  /** Whether a value with this fence exists. */
  hasFence(fence: number): boolean {
    const key = this.#fences.get(fence)
    const version = key === undefined ? undefined : this.read(key)?.version
    return version !== undefined && toFencingToken(version) === fence
  }

  /** Whether an earlier leader appended this request, and it is not applied yet. */
  has({ client, request }: Origin): boolean {
    return this.#inherited.size > 0 && this.#inherited.has(`${client} ${request}`)
  }

  appended({ at, client, operation, request, version }: LogEntry): void {
    if (client !== '' && this.#table.isOver(client, request)) return
    const read = (key: string): StoredEntry | undefined => this.read(key)
    if (operation.kind === 'write' && refusedBy(operation.writes, read, at) === undefined) {
      for (const write of operation.writes) {
        this.#unapplied.set(write.key, { version, at, write: write.bytes && write })
        if (isEphemeralWrite(write)) this.#fences.set(toFencingToken(version), write.key)
      }
    } else if (operation.kind === 'expire') {
      for (const { key, version: expected } of operation.expired) {
        if (expected.equals(this.read(key)?.version)) this.#unapplied.set(key, { version, at, write: undefined })
      }
    }
  }

  /** The table has applied an entry. */
  applied({ client, operation, request, version }: LogEntry): void {
    if (this.#inherited.size > 0) this.#inherited.delete(`${client} ${request}`)
    const keys = operation.kind === 'write' ? operation.writes : operation.kind === 'expire' ? operation.expired : []
    for (const { key } of keys) if (version.equals(this.#unapplied.get(key)?.version)) this.#unapplied.delete(key)
  }

  /** A value of the table has changed. */
  changed(previous: StoredEntry | undefined, entry: StoredEntry | undefined): void {
    if (previous?.owner !== undefined) this.#fences.delete(toFencingToken(previous.version))
    if (entry?.owner !== undefined) this.#fences.set(toFencingToken(entry.version), entry.key)
  }
}
