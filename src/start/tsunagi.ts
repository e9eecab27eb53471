import { startTracked } from './named-nodes.ts'
import type { StartOptions } from './start-options.ts'
import type { TsunagiNode } from './tsunagi-node.ts'

/**
 * Starts a node. It registers its name with the host's EPMD (or runs one), listens, and stays connected to the nodes in
 * `connectTo` and to those that its topologies find.
 *
 * @throws OptionError (`ERR_INVALID_OPTION`) that names the option and its value
 * @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_LISTEN`, `ERR_COOKIE_FILE`, `ERR_EPMD_…`
 *
 * @example
 * const node = await startNode({ name: 'node1@127.0.0.1', cookie: 'hello', connectTo: ['node2@127.0.0.1'] })
 * node.on('nodeup', (name) => console.log(name))
 */
export async function startNode(options: StartOptions = {}): Promise<TsunagiNode> {
  return await startTracked(options, 'application')
}
