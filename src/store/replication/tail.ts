import { isOwner, type StoredEntry } from '../stored-entry.ts'
import { fenceOf } from './ephemeral.ts'
import type { LogEntry, Origin, Write } from './log.ts'
import { refusedBy, type Table } from './table.ts'

/** The last entry of the log that writes a key, or removes it: then `write` is undefined. */
interface Ahead extends Pick<LogEntry, 'version' | 'at'> {
  readonly write: Write | undefined
}

/**
 * On the leader: its table as it will be when the whole log is applied. So the leader need not wait for a write to be
 * applied before it decides on the next one: an increment adds to the last number in the log, and a write with a fence
 * is appended only if the lock is still held there. Without members, all of the log is always applied.
 */
export class Tail {
  readonly #table: Table
  readonly #ahead = new Map<string, Ahead>()
  /** The keys of ephemeral values, by their fences. */
  readonly #fences = new Map<number, string>()
  /** The requests in the entries of earlier leaders that were not applied when this node became the leader. */
  readonly #inherited = new Set<string>()

  constructor(table: Table) {
    this.#table = table
  }

  /** This node becomes the leader. */
  lead(unapplied: readonly LogEntry[]): void {
    for (const entry of this.#table.ephemeral.values()) this.changed(undefined, entry)
    for (const entry of unapplied) {
      // An earlier leader may have appended a request twice. Then the second entry has no effect.
      if (this.has(entry)) continue
      this.appended(entry)
      if (entry.client !== '') this.#inherited.add(`${entry.client} ${entry.request}`)
    }
  }

  read(key: string): StoredEntry | undefined {
    const ahead = this.#ahead.get(key)
    if (ahead === undefined) return this.#table.read(key)
    return ahead.write && this.#table.entryOf(ahead.write, ahead)
  }

  /** Whether a value with this fence exists. */
  hasFence(fence: number): boolean {
    const key = this.#fences.get(fence)
    const version = key === undefined ? undefined : this.read(key)?.version
    return version !== undefined && fenceOf(version) === fence
  }

  /** Whether an earlier leader has appended a request that is not applied yet. */
  has({ client, request }: Origin): boolean {
    return this.#inherited.size > 0 && this.#inherited.has(`${client} ${request}`)
  }

  appended({ at, client, operation, request, version }: LogEntry): void {
    if (client !== '' && this.#table.isOver(client, request)) return
    const read = (key: string): StoredEntry | undefined => this.read(key)
    if (operation.kind === 'write' && refusedBy(operation.writes, read, at) === undefined) {
      for (const write of operation.writes) {
        this.#ahead.set(write.key, { version, at, write: write.bytes && write })
        if (isOwner(write.stale)) this.#fences.set(fenceOf(version), write.key)
      }
    } else if (operation.kind === 'expire') {
      for (const { key, version: expected } of operation.expired) {
        if (expected.equals(this.read(key)?.version)) this.#ahead.set(key, { version, at, write: undefined })
      }
    }
  }

  /** The table has applied an entry. */
  applied({ client, operation, request, version }: LogEntry): void {
    if (this.#inherited.size > 0) this.#inherited.delete(`${client} ${request}`)
    const keys = operation.kind === 'write' ? operation.writes : operation.kind === 'expire' ? operation.expired : []
    for (const { key } of keys) if (version.equals(this.#ahead.get(key)?.version)) this.#ahead.delete(key)
  }

  /** A value of the table has changed. */
  changed(previous: StoredEntry | undefined, entry: StoredEntry | undefined): void {
    if (previous?.owner !== undefined) this.#fences.delete(fenceOf(previous.version))
    if (entry?.owner !== undefined) this.#fences.set(fenceOf(entry.version), entry.key)
  }
}
