// BullMQ's `connection: { cluster }` needs a node, and starts one if the application has not. Either way, the queues must
// end up where the application keeps its stores, so this file tracks the process's nodes from the call that starts them.
import { OptionError } from '../base/errors.ts'
import { internalsOf } from '../node/internals.ts'
import type { StartOptions } from './start-options.ts'
import type { TsunagiNode } from './tsunagi-node.ts'

/** A node of this process that is starting or running. */
interface NamedNode {
  readonly starter: 'application' | 'bullmq'
  /** Replaced once the environment's settings have been applied. */
  options: StartOptions
  readonly node: Promise<TsunagiNode>
}

const nodes = new Set<NamedNode>()

/** The name in a `cluster` option, which may not have been validated yet. */
export function clusterNameIn(options: StartOptions | null): string | undefined {
  const cluster = options?.cluster
  return typeof cluster === 'object' ? cluster?.name : cluster
}

/**
 * Starts a node, and tracks it until it closes.
 *
 * @param after delays the start
 * @throws OptionError if BullMQ has started a node of the same cluster with other `stores`
 */
export function startTracked(
  options: StartOptions,
  starter: NamedNode['starter'],
  after?: Promise<unknown>,
): Promise<TsunagiNode> {
  const start = async (): Promise<TsunagiNode> => {
    // Imported lazily to keep importing the package fast.
    const [{ TsunagiNodeImpl }] = await Promise.all([import('./tsunagi-node-impl.ts'), after])
    const { withVariables } = await import('../config/start-variables.ts')
    const applied = await withVariables(options)
    named.options = applied

    const cluster = clusterNameIn(applied)
    const queueNode = starter === 'application' ? find(cluster, 'bullmq') : undefined
    if (queueNode !== undefined && !(await hasStores(queueNode, applied.stores))) {
      const problem = `BullMQ's \`connection: { cluster }\` has already started a node of the cluster ${cluster} with other stores`
      const advice = 'Call startNode before you create a queue or a worker, or set TSUNAGI_STORE instead'
      throw new OptionError('stores', undefined, '', `stores: ${problem}. ${advice}`)
    }
    return await TsunagiNodeImpl.start(applied)
  }

  const named: NamedNode = { starter, options, node: start() }
  const forget = (): void => void nodes.delete(named)
  nodes.add(named)
  named.node.then((node) => internalsOf(node).closeFirst(forget), forget)
  return named.node
}

/**
 * Returns the first node that the application has started in the cluster that `options` name, if there is one. The
 * promise rejects with an OptionError if `options` ask for other `stores` than that node has.
 */
export function findApplicationNode(options: StartOptions): Promise<TsunagiNode> | undefined {
  const named = find(clusterNameIn(options), 'application')
  if (named === undefined || options.stores === undefined) return named?.node

  return named.node.then(async (node) => {
    if (await hasStores(named, options.stores)) return node
    const problem = `this process's node of the cluster ${clusterNameIn(options)} has other stores. Set \`stores\` only in startNode`
    throw new OptionError('connection.stores', undefined, '', `connection.stores: ${problem}`)
  })
}

function find(cluster: string | undefined, starter: NamedNode['starter']): NamedNode | undefined {
  if (cluster === undefined) return undefined
  return [...nodes].find((it) => clusterNameIn(it.options) === cluster && it.starter === starter)
}

async function hasStores(named: NamedNode, stores: StartOptions['stores']): Promise<boolean> {
  const { isSameStoreSetting } = await import('./tsunagi-store-url.ts')
  return await isSameStoreSetting(named.options.stores, stores)
}
