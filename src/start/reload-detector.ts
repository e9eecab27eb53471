/*
 * A development server runs a module again after an edit. If that module calls `startNode`, the process gets a second
 * node, on which `replace: true` has nothing to replace. The first node keeps answering with the old code.
 *
 * Several nodes in one process are also legitimate, so a warning needs all the signs of a reload: both nodes have
 * generated names and the same cluster, both have passed `replace: true` for one name, and their code differs.
 */
import { sharedAcrossCopies } from '../base/package-copies.ts'
import type { NodeInternals } from '../node/node-internals.ts'

/** The functions that implement a module or an actor class. Running their source file again creates new ones. */
type Code = readonly unknown[]

interface ReloadableNode {
  readonly name: string
  readonly cluster: string | undefined
  /** What the node provides with `replace: true`, by a description such as `the module pricing`. */
  readonly provided: Map<string, Code>
  isLeaving(): boolean
}

/** Warns if a node provides new code while another node of this process still runs the old code. */
export class ReloadDetector {
  readonly #nodes = sharedAcrossCopies('reloadable-nodes.1', () => new Set<ReloadableNode>())
  readonly #own: ReloadableNode
  readonly #internals: NodeInternals

  constructor(name: string, cluster: string | undefined, internals: NodeInternals) {
    this.#internals = internals
    this.#own = { name, cluster, provided: new Map(), isLeaving: () => internals.shutdown.hasReached('intake') }
    this.#nodes.add(this.#own)
    internals.closeFirst(() => void this.#nodes.delete(this.#own))
  }

  /** Notes code that was passed with `replace: true`, until it is replaced or the returned function is called. */
  add(description: string, code: Code): () => void {
    const { provided } = this.#own
    const stale = provided.has(description) ? undefined : this.#findStale(description, code)
    if (stale !== undefined) {
      const problem = `replace: true did not replace ${description}, because ${stale.name} in this process still runs the old code`
      const fix = 'Keep one node across hot reloads: await (globalThis.tsunagi ??= startNode(options))'
      this.#internals.logger.warn(
        { node: stale.name },
        `${problem}. ${fix}. If both nodes are intended, give them names`,
      )
    }

    provided.set(description, code)
    return () => {
      if (provided.get(description) === code) provided.delete(description)
    }
  }

  #findStale(description: string, code: Code): ReloadableNode | undefined {
    return [...this.#nodes].find((other) => {
      if (other.cluster !== this.#own.cluster || other.isLeaving()) return false
      return other.provided.get(description)?.some((part) => !code.includes(part))
    })
  }
}
