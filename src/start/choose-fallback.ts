import { isLoopbackHost } from '../base/node-name.ts'
import type { NamedCluster } from '../cluster/named-cluster.ts'
import { isBuildStep, isTestRun } from '../cluster/test-run.ts'
import { DEFAULT_EPMD_PORT } from '../erlang/epmd/options.ts'
import type { ResolvedNodeOptions } from '../erlang/peers/node-options.ts'
import { StateDirectory } from '../store/state-directory.ts'
import type { StoreFallback } from '../store/store-fallback.ts'

/** What `startNode` knows about a node's stores, besides the node's own options. */
export interface FallbackFacts {
  readonly cluster: NamedCluster | undefined
  readonly hasTopologies: boolean
  /** Whether `stores` or `TSUNAGI_STORE` is `memory:`. */
  readonly choseMemory: boolean
  readonly isVisitor: boolean
}

/** Decides where a node keeps the stores that have neither a directory nor a server. */
export function chooseFallback(node: ResolvedNodeOptions, facts: FallbackFacts): StoreFallback {
  const { cluster, hasTopologies, choseMemory, isVisitor } = facts
  if (isVisitor) return 'visitor'

  const isSingleHost = !hasTopologies && !cluster?.peers.length && node.peerHosts.every(isLoopbackHost)
  // Only `startCluster` has its own network.
  const isTemporary = node.network !== undefined || cluster?.apart === true || isTestRun(isSingleHost) || isBuildStep()
  if (choseMemory || isTemporary) return 'memory'
  if (cluster === undefined && node.hasRandomName) return 'guest'

  const port = node.resolvedEpmd?.port
  const epmdPort = port === DEFAULT_EPMD_PORT ? undefined : port
  return new StateDirectory({ name: cluster?.name ?? node.name.alive, isCluster: cluster !== undefined, epmdPort })
}
