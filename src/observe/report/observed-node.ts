import type { ActorsReport } from '../../actors/host/report.ts'
import type { Topology } from '../../cluster/topology.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { PubSub } from '../../pubsub/pubsub.ts'
import type { Store } from '../../store/store.ts'

/** A node that an observatory or a dashboard can be opened on, as returned by `startNode`. */
export type ObservedNode = LocalNode & {
  topologies(): Topology[]
  pubsubs(): PubSub[]
  stores(): Store[]
  actors(): ActorsReport
}
