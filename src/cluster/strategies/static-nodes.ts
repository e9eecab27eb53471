import { OptionError } from '../../base/errors.ts'
import { groupByHost } from '../../node/bootstrap.ts'
import { parseFoundNode } from '../answer.ts'
import type { PullStrategy } from '../strategy.ts'

/**
 * A fixed list of nodes: `'b@host'`, or `'b@host:9100'` to dial a port without EPMD. The list may contain this node, so
 * that all nodes can share one. Source: gen_cluster's `static`, libcluster's `Epmd`, Barnacle's `epmd`.
 *
 * @throws OptionError
 *
 * @example
 * await startNode({ topologies: { app: { strategy: staticNodes(['a@127.0.0.1', 'b@127.0.0.1']) } } })
 */
export function staticNodes(nodes: readonly string[]): PullStrategy {
  if (!Array.isArray(nodes)) throw new OptionError('nodes', nodes, 'a list of node names')
  const found = nodes.map((node: unknown, i) => parseFoundNode(node, `nodes[${i}]`))
  const hosts = groupByHost(found.map(({ name }) => name))
  return {
    name: 'staticNodes',
    source: { kind: 'list' },
    discover({ bootstrap }) {
      bootstrap?.reportHosts(hosts)
      return found
    },
  }
}
