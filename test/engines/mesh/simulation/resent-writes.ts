import { getOrAdd } from '../../../../src/base/maps.ts'
import type { LogEntry } from '../../../../src/engines/mesh/replication/log.ts'
import type { TableChange } from '../../../../src/engines/mesh/replication/table.ts'
import type { SimulatedProcess } from './simulated-process.ts'

/**
 * Checks that the copy of a resent write which a former loader has applied never returns to its writer, once the writer
 * has seen its own copy overwritten or deleted. Each value must be written by only one request.
 */
export class ResentWrites {
  readonly #fail: (message: string) => never
  /** The client that has written each value. */
  readonly #writers = new Map<string, string>()
  /** For each value, the origins of the copies that its writer has seen replaced. */
  readonly #replaced = new Map<string, Set<string>>()

  constructor(fail: (message: string) => never) {
    this.#fail = fail
  }

  applied({ client, operation }: LogEntry): void {
    for (const { bytes } of operation.kind === 'write' ? operation.writes : []) {
      if (bytes !== undefined) this.#writers.set(Buffer.from(bytes).toString(), client)
    }
  }

  change({ client }: SimulatedProcess, { key, previous, entry, cause }: TableChange): void {
    const before = previous && Buffer.from(previous.bytes).toString()
    if (before !== undefined && (cause === 'put' || cause === 'delete') && this.#writers.get(before) === client) {
      getOrAdd(this.#replaced, before, () => new Set()).add(`${previous?.origin}`)
    }

    const value = entry && Buffer.from(entry.bytes).toString()
    if (value === undefined || this.#writers.get(value) !== client) return
    if (this.#replaced.get(value)?.has(`${entry?.origin}`) === false) {
      this.#fail(`the resent write of ${value} to ${key} returns to ${client} after it was replaced (${cause})`)
    }
  }
}
