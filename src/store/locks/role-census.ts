import { setLatest } from '../../base/maps.ts'

const MAX_REMEMBERED_NODES = 1000

/** Counts each node's candidates in a store, to tell a node that has lost all of them from one that never had any. */
export class RoleCensus {
  readonly #counts = new Map<string, number>()
  readonly #emptied = new Map<string, true>()

  /** The number of nodes that have candidates. */
  get size(): number {
    return this.#counts.size
  }

  added(node: string): void {
    this.#counts.set(node, (this.#counts.get(node) ?? 0) + 1)
  }

  removed(node: string): void {
    const count = (this.#counts.get(node) ?? 0) - 1
    if (count > 0) return void this.#counts.set(node, count)

    this.#counts.delete(node)
    setLatest(this.#emptied, node, true, MAX_REMEMBERED_NODES)
  }

  /** Whether a node has had candidates, and has none now. */
  isAbsent(node: string): boolean {
    return !this.#counts.has(node) && this.#emptied.has(node)
  }
}
