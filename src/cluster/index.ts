export type { EpmdDirectory, EpmdEntry } from '../erlang/peers/epmd-directory.ts'
export { type Diagnosis, diagnose } from './diagnose.ts'
export type { Check, Step } from './diagnosis/find.ts'
export { type CustomOptions, custom } from './strategies/custom.ts'
export type { CommonDnsOptions, DnsOptions, DnsQuery, DnsSrvOptions } from './strategies/dns.ts'
export { dns, dnsSrv } from './strategies/dns.ts'
export { type ErlangHostsOptions, epmd, erlangHosts, localEpmd } from './strategies/epmd.ts'
export { type GossipOptions, gossip } from './strategies/gossip.ts'
export { type KubernetesOptions, kubernetes } from './strategies/kubernetes.ts'
export { type PostgresOptions, postgres } from './strategies/postgres.ts'
export { staticNodes } from './strategies/static-nodes.ts'
export type {
  Answer,
  FoundNode,
  FoundNodes,
  PartialAnswer,
  PullStrategy,
  PushStrategy,
  Strategy,
  StrategyContext,
} from './strategy.ts'
export type { Topology } from './topology.ts'
export type { OwnFunctionContext, TopologyChanges, TopologyOptions } from './topology-options.ts'
export {
  type ClusterMessage,
  DiscoveryError,
  type FailedNode,
  type RefreshResult,
  type RejectedName,
  type TopologyEvent,
  type TopologyEvents,
  type TopologySchedule,
} from './topology-reports.ts'
