import { isDeepStrictEqual } from 'node:util'
import { OptionError } from '../../base/errors.ts'
import { withNode } from '../../base/node-argument.ts'
import { checkNodeName } from '../../base/node-name.ts'
import { boolean, type Check, listOf, oneOf, plainObject, resolveOptions, string } from '../../base/options.ts'
import type { StartOptions, TsunagiNode } from '../../index.ts'
import { clusterNameIn, findApplicationNode, startTracked } from '../../start/named-nodes.ts'
import { QueueClient, type QueueStoreOptions } from './queue-client.ts'

/** A node that the application starts and stops, plus the storage options for the queues. */
export interface QueuesConnection extends QueueStoreOptions {
  /** Returned by `startNode`, with or without `await`. */
  readonly node: TsunagiNode | Promise<TsunagiNode>
}

/**
 * Uses the node that the process has started in this cluster. If there is none, the backend starts its own with these
 * `startNode` options. All queues and workers of the process share that node, and it leaves when the last one closes.
 */
export interface ClusterConnection extends QueueStoreOptions, StartOptions {
  readonly cluster: NonNullable<StartOptions['cluster']>
}

/** The `connection` option of BullMQ's classes. */
export type TsunagiConnection = TsunagiNode | Promise<TsunagiNode> | QueuesConnection | ClusterConnection

/** A backend's handle on a node. */
export interface Connection {
  readonly client: Promise<QueueClient>
  /** Present if the backend owns the node. Call it once. */
  readonly release?: () => Promise<void>
}

const EXPECTED = 'a node, as `startNode()` returns it, { node, directory } or { cluster, directory }'
const nodeName: Check<string> = (value, option) => checkNodeName(value, option).full
const RULES = {
  directory: [string],
  members: [listOf(nodeName, 'node names')],
  serve: [boolean],
  standby: [oneOf('warm', 'cold')],
} as const

/** @throws OptionError */
export function connect(given: TsunagiConnection): Connection {
  const connection = plainObject<TsunagiConnection>(given, 'connection', EXPECTED)
  if ('isReady' in connection || 'then' in connection) return { client: opener({})(connection) }

  if ('node' in connection || !('cluster' in connection)) {
    const { node, ...options } = connection as QueuesConnection
    return { client: opener(options)(node) }
  }

  const { directory, members, serve, standby, ...startOptions } = connection
  const open = opener({ directory, members, serve, standby })
  const running = findApplicationNode(startOptions)
  if (running !== undefined) return { client: open(running) }

  const { node, release } = borrowNode(startOptions)
  return { client: open(node), release }
}

/** Checks the options first, so that invalid ones start no node. */
function opener(options: QueueStoreOptions): (node: QueuesConnection['node']) => Promise<QueueClient> {
  const resolved = resolveOptions(options, EXPECTED, RULES, 'connection.')
  return (node) => withNode(node, (started) => QueueClient.of(started, resolved))
}

interface OwnedNode {
  readonly options: StartOptions
  readonly node: Promise<TsunagiNode>
  users: number
  /** Set when the last user has released the node. Never rejects. */
  left?: Promise<unknown>
}

/** The nodes started by backends, by cluster name. */
const ownedNodes = new Map<unknown, OwnedNode>()

function borrowNode(options: StartOptions): { node: Promise<TsunagiNode>; release: () => Promise<void> } {
  const name = clusterNameIn(options)
  if (name === undefined) throw new OptionError('connection.cluster', options.cluster, 'the name of a cluster')

  const known = ownedNodes.get(name)
  const isShared = known !== undefined && known.left === undefined
  if (isShared && Object.keys(options).length > 1 && !isDeepStrictEqual(options, known.options)) {
    // The options can contain the cookie, so the error names only the cluster.
    throw new OptionError('connection', name, 'the same options as for the other queues of this cluster')
  }

  // A node that is still leaving holds its name and directory.
  const owned = isShared ? known : { options, node: startTracked(options, 'bullmq', known?.left), users: 0 }
  ownedNodes.set(name, owned)
  owned.users++
  return { node: owned.node, release: () => releaseNode(name, owned) }
}

async function releaseNode(name: unknown, owned: OwnedNode): Promise<void> {
  if (--owned.users > 0) return

  // A failed start has already been reported to every backend.
  const leaving = owned.node.then(
    (node) => node.leave(),
    () => {},
  )
  owned.left = Promise.allSettled([leaving])
  try {
    await leaving
  } finally {
    if (ownedNodes.get(name) === owned) ownedNodes.delete(name)
  }
}
