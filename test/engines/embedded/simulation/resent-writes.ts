import { getOrAdd } from '../../../../src/base/maps.ts'
import type { LogEntry, Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { TableChange, TableConflict } from '../../../../src/engines/embedded/replication/log/table.ts'
import type { SimulatedProcess } from './simulated-process.ts'

/**
 * Checks that the copy of a resent write which a former loader has applied never returns to its writer, once the writer
 * has seen its own copy overwritten or deleted. Conversely, a merge must not drop the values of a batch that the next
 * loader has refused, because the values that they replaced would be lost too. Each value must be written by only one request.
 */
export class ResentWrites {
  readonly #fail: (message: string) => never
  /** The client that has written each value. */
  readonly #writers = new Map<string, string>()
  /** For each value, the origins of the copies that its writer has seen replaced. */
  readonly #replaced = new Map<string, Set<string>>()
  /** The request that has written each value of a batch. */
  readonly #batches = new Map<string, number>()
  /** The key for which each request was refused, by client and request. */
  readonly #refused = new Map<string, string>()
  /** The latest request in which each client has deleted each key. */
  readonly #deletions = new Map<string, number>()

  constructor(fail: (message: string) => never) {
    this.#fail = fail
  }

  applied({ client, request, operation }: LogEntry): void {
    const writes = operation.kind === 'write' ? operation.writes : []
    for (const { key, bytes } of writes) {
      const place = `${client} ${key}`
      if (bytes === undefined) this.#deletions.set(place, Math.max(request, this.#deletions.get(place) ?? 0))
      else this.#writers.set(Buffer.from(bytes).toString(), client)
      if (bytes !== undefined && writes.length > 1) this.#batches.set(Buffer.from(bytes).toString(), request)
    }
  }

  settled({ client }: SimulatedProcess, request: number, { refused }: Outcome): void {
    if (refused !== undefined) this.#refused.set(`${client}/${request}`, refused.key)
  }

  conflict({ replica }: SimulatedProcess, { key, discarded, kept }: TableConflict): void {
    // A joining node reports its conflicts later, when a client may have deleted the value that was kept.
    if (discarded === undefined || kept !== undefined || !replica.acceptsWrites) return
    const value = Buffer.from(discarded.bytes).toString()
    const [client, request = 0] = [this.#writers.get(value), this.#batches.get(value)]
    if ((this.#refused.get(`${client}/${request}`) ?? key) === key) return
    if ((this.#deletions.get(`${client} ${key}`) ?? 0) > request) return
    this.#fail(`a merge deletes ${key}, although the other side has refused the write of ${value}`)
  }

  change({ client }: SimulatedProcess, { key, previous, entry, cause }: TableChange): void {
    const before = previous && Buffer.from(previous.bytes).toString()
    const value = entry && Buffer.from(entry.bytes).toString()
    // A batch that writes a key twice can report its last value twice.
    const isReplaced = before !== undefined && before !== value && (cause === 'put' || cause === 'delete')
    if (isReplaced && this.#writers.get(before) === client) {
      getOrAdd(this.#replaced, before, () => new Set()).add(`${previous?.origin}`)
    }

    if (value === undefined || this.#writers.get(value) !== client) return
    if (this.#replaced.get(value)?.has(`${entry?.origin}`) === false) {
      this.#fail(`the resent write of ${value} to ${key} returns to ${client} after it was replaced (${cause})`)
    }
  }
}
