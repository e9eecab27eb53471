import type { TableState } from '../log/snapshot.ts'
import type { Table } from '../log/table.ts'
import { TableEntries } from '../log/table-entries.ts'

/** Smaller tables are not released: holding two copies costs less than the risk of a reload. */
const MIN_RELEASED_BYTES = 8 * 1024 * 1024
const MIN_RELEASED_KEYS = 25_000

/**
 * Frees a table that was read from disk while the leader's snapshot arrives to replace it. Otherwise a process that
 * restarts with an outdated directory would need twice the memory of a running one.
 *
 * Only the entries are released. The replica keeps its log and version vector, and its directory still has everything.
 * If the copy is aborted, the entries are read again. Until then the replica must neither lead nor join a leader,
 * because its vector would make the missing keys look deleted.
 */
export class OutdatedTable {
  /** Starts to read the directory again, and calls {@link restore} when done. Without it, nothing is released. */
  reload: (() => void) | undefined
  readonly #table: Table
  #state: 'loaded' | 'released' | 'reloading' | 'final' = 'loaded'

  constructor(table: Table) {
    this.#table = table
  }

  /** The table lacks the entries that its vector covers. */
  get isReleased(): boolean {
    return this.#state === 'released' || this.#state === 'reloading'
  }

  /** Called when a snapshot starts to arrive while the table still matches the directory exactly. */
  copyStarted(): void {
    const table = this.#table
    if (this.#state !== 'loaded' || this.reload === undefined) return
    if (table.bytes < MIN_RELEASED_BYTES && table.size < MIN_RELEASED_KEYS) return

    this.#state = 'released'
    table.install({ ...table.state(), entries: new TableEntries() })
  }

  copyAborted(): void {
    if (this.#state !== 'released') return
    this.#state = 'reloading'
    this.reload?.()
  }

  copyInstalled(): void {
    this.#state = 'final'
  }

  /**
   * Puts the entries back. They are not released again, so that an unreliable leader cannot cause endless reloads.
   *
   * @param source this node
   * @throws Error if the state is not the one that was released
   */
  restore(state: TableState, source: string): void {
    const table = this.#table
    if (!state.lastIncluded.equals(table.lastApplied)) throw new Error('its contents have changed')

    this.#state = 'final'
    table.source = source
    table.install(state)
  }
}
