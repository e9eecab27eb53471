import { describe, errorMessage, TsunagiError } from '../base/errors.ts'
import { splitNodeName } from '../base/node-name.ts'
import { syncResult } from '../base/promise-like.ts'
import { parsePeer } from '../erlang/peers/node-options.ts'
import type { FoundNode } from './strategy.ts'
import type { ResolvedTopologyOptions } from './topology-options.ts'
import type { RejectedName } from './topology-reports.ts'

/** The usable part of a strategy's answer. */
export interface SelectedNodes {
  /** The nodes to connect to, by name. */
  readonly nodes: ReadonlyMap<string, FoundNode>
  /** Entries that are not valid node names. At most 100. */
  readonly rejected: readonly RejectedName[]
  /** Errors that explain why parts of the answer are missing. */
  readonly errors: readonly unknown[]
  /** Whether the answer is complete, so that any node missing from it can be considered gone. */
  readonly whole: boolean
  /** Whether the strategy knows no node at all, not even this one or one that is skipped. */
  readonly isEmpty: boolean
}

/** The options that select and name the nodes of an answer. */
export interface SelectionOptions extends Pick<ResolvedTopologyOptions, 'filter' | 'mapName' | 'hidden'> {
  /** This node's own name, which is skipped. */
  readonly self: string
}

const MAX_REJECTED = 100

/** A strategy's last complete answer, plus the nodes that partial answers have added since. */
export class DiscoveredNodes {
  readonly #maxNames: number
  /** Nodes under the names the strategy gave them, before `mapName` and `filter` are applied. */
  #found: ReadonlyMap<string, FoundNode> = new Map()

  constructor(maxNames: number) {
    this.#maxNames = maxNames
  }

  /**
   * Validates an answer and selects its nodes. If two entries have the same name, the first one wins.
   *
   * @throws TypeError if `answer` has the wrong shape; TsunagiError `ERR_DISCOVERY` if none of its entries is usable;
   *   or any error thrown by its iterator. In all these cases, the previous answer stays in effect
   */
  take(answer: unknown, options: SelectionOptions): SelectedNodes {
    const { items, errors, partial } = unwrapAnswer(answer)
    const found = new Map<string, FoundNode>()
    const rejected = new RejectedNames()
    const incomplete = [...errors]
    let count = 0

    for (const item of items) {
      if (++count > this.#maxNames) {
        const text = `the answer has more than ${this.#maxNames} nodes; the others are ignored`
        incomplete.push(new TsunagiError('ERR_LIMIT', text))
        break
      }
      try {
        const node = typeof item === 'string' ? parseFoundNode(item) : fromObject(item)
        if (!found.has(node.name)) found.set(node.name, node)
      } catch (error) {
        rejected.add(item, error)
      }
    }

    if (found.size === 0) rejected.throwIfAny()

    const whole = !partial && count <= this.#maxNames
    const known = whole ? found : this.#mergePartial(found)
    const nodes = select(known.values(), options, rejected)
    this.#found = known
    return { nodes, rejected: rejected.list, errors: incomplete, whole, isEmpty: known.size === 0 }
  }

  /**
   * Reapplies the selection to the previous answer, using new options.
   *
   * @throws TsunagiError `ERR_DISCOVERY`, like {@link take}
   */
  selectAgain(options: SelectionOptions): SelectedNodes {
    const rejected = new RejectedNames()
    const nodes = select(this.#found.values(), options, rejected)
    return { nodes, rejected: rejected.list, errors: [], whole: false, isEmpty: this.#found.size === 0 }
  }

  /** Whether the strategy has found this node, selected or not. */
  has(name: string): boolean {
    return this.#found.has(name)
  }

  /** The name under which a known node is dialed. Undefined if it is skipped. */
  selectedName(name: string, options: SelectionOptions): string | undefined {
    const found = this.#found.get(name)
    try {
      return found && applyOptions(found, options)?.name
    } catch {
      // The refresh has already reported the node as rejected.
      return undefined
    }
  }

  /** Merges in a partial answer, keeping the nodes it omits. At the size limit, new names never evict known ones. */
  #mergePartial(found: ReadonlyMap<string, FoundNode>): ReadonlyMap<string, FoundNode> {
    const known = new Map(this.#found)
    for (const [name, node] of found) {
      if (known.size < this.#maxNames || known.has(name)) known.set(name, node)
    }
    return known
  }
}

class RejectedNames {
  readonly list: RejectedName[] = []
  #count = 0

  add(value: unknown, error: unknown): void {
    this.#count++
    if (this.list.length < MAX_REJECTED) this.list.push({ value: describe(value), reason: errorMessage(error) })
  }

  /** @throws TsunagiError */
  throwIfAny(): void {
    const [first] = this.list
    if (first === undefined) return
    const entries = this.#count === 1 ? 'the only entry cannot' : `none of the ${this.#count} entries can`
    throw new TsunagiError('ERR_DISCOVERY', `${entries} be used: ${first.value}: ${first.reason}`)
  }
}

function unwrapAnswer(answer: unknown): { items: Iterable<unknown>; errors: readonly unknown[]; partial: boolean } {
  if (isIterable(answer)) return { items: answer, errors: [], partial: false }
  if (typeof answer === 'object' && answer !== null && 'nodes' in answer && isIterable(answer.nodes)) {
    const { errors: given, whole } = answer as { errors?: unknown; whole?: unknown }
    const errors = Array.isArray(given) ? given : []
    return { items: answer.nodes, errors, partial: typeof whole === 'boolean' ? !whole : errors.length > 0 }
  }
  throw new TypeError(`expected a list of node names, got ${isStrategy(answer) ? STRATEGY_HINT : describe(answer)}`)
}

const STRATEGY_HINT = 'a strategy: did you mean localEpmd() instead of localEpmd?'

function isStrategy(value: unknown): boolean {
  return typeof value === 'object' && value !== null && ('discover' in value || 'watch' in value)
}

/** A string is iterable too, but it's never meant as a list. */
function isIterable(value: unknown): value is Iterable<unknown> {
  return typeof value === 'object' && value !== null && Symbol.iterator in value
}

/** Applies `mapName`, `hidden` and `filter`. @throws TsunagiError `ERR_DISCOVERY` if they fail for every node */
function select(
  found: Iterable<FoundNode>,
  options: SelectionOptions,
  rejected: RejectedNames,
): Map<string, FoundNode> {
  const nodes = new Map<string, FoundNode>()
  let usable = 0
  let refused = 0

  for (const given of found) {
    try {
      const node = applyOptions(given, options)
      usable++
      if (node !== undefined && !nodes.has(node.name)) nodes.set(node.name, node)
    } catch (error) {
      refused++
      rejected.add(given.name, error)
    }
  }

  if (usable === 0 && refused > 0) rejected.throwIfAny()
  return nodes
}

/** Returns the node to connect to, or undefined to skip it. */
function applyOptions(found: FoundNode, { self, hidden, filter, mapName }: SelectionOptions): FoundNode | undefined {
  const name =
    mapName === undefined ? found.name : checkName(syncResult(mapName(found.name, found)), 'mapName returned')
  const node = name === found.name ? found : { ...found, name }
  if (name === self || (node.hidden === true && !hidden)) return undefined
  if (filter === undefined) return node
  const verdict: unknown = syncResult(filter(name, node))
  // A promise is always truthy, so an async filter would silently accept every node.
  if (typeof verdict !== 'boolean') throw new TypeError(`filter returned ${describe(verdict)} instead of true or false`)
  return verdict ? node : undefined
}

/** Whether `filter` accepts a node that this topology did not discover itself. A filter that throws rejects it. */
export function passesFilter(name: string, filter: SelectionOptions['filter']): boolean {
  try {
    return filter === undefined || syncResult(filter(name, { name })) === true
  } catch {
    return false
  }
}

/** Parses `b@host` or `b@host:9100`. @throws OptionError */
export function parseFoundNode(text: unknown, option = 'name'): FoundNode {
  const { name, port } = parsePeer(text, option)
  return port === undefined ? { name } : { name, port }
}

function fromObject(item: unknown): FoundNode {
  if (typeof item !== 'object' || item === null) throw new TypeError('expected a node name')
  const { name, port, hidden } = item as { [key in keyof FoundNode]: unknown }
  const node = { name: checkName(name, 'name is'), ...(hidden === true ? { hidden } : {}) }
  if (port === undefined) return node
  if (!Number.isInteger(port) || (port as number) < 1 || (port as number) > 65535) {
    throw new TypeError(`port is ${describe(port)} instead of a number from 1 to 65535`)
  }
  return { ...node, port: port as number }
}

function checkName(value: unknown, what: string): string {
  if (typeof value !== 'string' || splitNodeName(value) === undefined) {
    throw new TypeError(`${what} ${describe(value)} instead of a node name such as "app@127.0.0.1"`)
  }
  return value
}
