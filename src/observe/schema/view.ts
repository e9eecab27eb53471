/**
 * The sections of an observatory, as sent to the dashboard's page and printed by `tsunagi top`. Types only; all values
 * are JSON.
 *
 * Units: timestamps (`at`, `since`, `…At`) are milliseconds since 1970 on the clock of the node that runs the
 * observatory; timestamps reported by other nodes are corrected for clock differences. Durations are in milliseconds,
 * sizes in bytes, rates per second, and ratios from 0 to 1. Unknown values are null. Apart from {@link Overview.at}, no
 * value changes merely because time passes.
 *
 * **Treat all text from the cluster (names, terms, topics, keys, errors) as untrusted.** Its length is limited, but it
 * can contain any character: render it as text, never as HTML.
 */
import type { ActorsView } from './actors-view.ts'
import type { Busiest } from './busiest-view.ts'
import type { CallsView } from './calls-view.ts'
import type { ProblemKind } from './problem-kinds.ts'
import type {
  eventFields,
  linkErrorFields,
  linkFields,
  linkTlsFields,
  loopDelayFields,
  METRICS,
  osFields,
  processesFields,
  processFields,
  queueFields,
  roleFields,
  rttFields,
  storeCountFields,
  storeStatusFields,
  supplyFields,
  topologyFields,
  trafficFields,
} from './report.ts'
import type { topicViewFields } from './requests.ts'
import type { Fields } from './shape.ts'

export type { ActorClassView, ActorHostView, ActorLoad, ActorsView, SlowActorView } from './actors-view.ts'
export type { Busiest } from './busiest-view.ts'
export type { CallLoad, CallsView, ModuleView, ResponseView } from './calls-view.ts'
export type { ProblemKind } from './problem-kinds.ts'

/**
 * All sections by name. The dashboard serves them, and the rest of the observatory, over HTTP:
 *
 * - `GET /api/<name>` returns one section as JSON.
 * - `GET /api/events` streams each section as a server-sent event, and again when it changes.
 *   `?sections=overview,timeline` selects sections, and `Last-Event-ID` or `?since=` resumes the timeline. `charts` is
 *   sent once, followed by `column` events. Slow clients skip outdated versions.
 * - `GET /api/page?list=…` pages through `processes`, `names` or `supervisors` (with `node`), `keys` or `roles` (with
 *   `store`), `topics` (with `pubsub`) or `search` results. It accepts `filter`, `order`, `limit` and `after`.
 * - `GET /api/tail?pubsub=…&topic=…` streams a topic's messages as server-sent events.
 * - `POST /api/actions` performs an action, such as `{"action":"refresh","topology":"app"}`, if `actions` is enabled.
 *
 * Errors have the form `{ "error": { "code", "message" } }`.
 */
export interface View {
  readonly overview: Overview
  readonly nodes: NodesView
  readonly links: LinksView
  readonly matrix: MatrixView
  readonly discovery: DiscoveryView
  readonly processes: ProcessesView
  readonly pubsub: PubSubsView
  readonly store: StoresView
  readonly actors: ActorsView
  readonly calls: CallsView
  readonly charts: ChartsView
  readonly timeline: TimelineView
}

/** The name of a section, as passed to `Observatory.section`. */
export type SectionName = keyof View

/**
 * `good`: the cluster is healthy. `warning`: something needs attention. `alarm`: part of the cluster is not working.
 */
export type Level = 'good' | 'warning' | 'alarm'

/** The state of the whole cluster in one sentence. */
export interface Verdict {
  readonly level: Level
  /** The full sentence: `5 nodes, fully connected, stable for 3 h`; `c does not see b since 12:03:10`. */
  readonly sentence: string
  /** The sentence without times: `5 nodes, fully connected`. */
  readonly text: string
  /** When the cluster entered this state. */
  readonly since: number
  /**
   * The problems, most severe first, except that a lost quorum leads and causes precede their symptoms; at most 20. The
   * sentence describes the first one.
   */
  readonly problems: readonly Problem[]
  /** Observations that may be harmless, oldest first; at most 10. They do not affect `level`. */
  readonly notices: readonly Notice[]
  /** False until the connections have been tested, and while a suspected problem is too recent to be reported. */
  readonly settled: boolean
}

/** A cluster problem. The dashboard, `tsunagi status`, the metrics and the alerts all use the same list. */
export interface Problem {
  /** An ID, such as `lost c@10.0.0.7`, that is stable while the problem lasts and is the same on all nodes. */
  readonly id: string
  readonly kind: ProblemKind
  readonly level: 'warning' | 'alarm'
  /** The description and its cause, such as `payments on b gave up: "no database", 4 crashes in 2 s`. */
  readonly text: string
  /** The two parts of `text`. The reason is null if it is unknown. */
  readonly what: string
  readonly reason: string | null
  /** The recommended fix. */
  readonly advice: string
  /** A shell command for the advice, such as `tsunagi status --dismiss c@10.0.0.7`. Null if there is none. */
  readonly command: string | null
  /** When the problem started, which may be earlier than when it was detected. */
  readonly since: number
  /** The condition that resolves the problem, such as `when it reconnects or the loss is dismissed`. */
  readonly clears: string
  /**
   * The latest time at which the problem clears automatically; null if it lasts until the `clears` condition is met.
   */
  readonly clearsAt: number | null
  /** The affected nodes, which may differ from the nodes that reported the problem. */
  readonly nodes: readonly string[]
  /** The affected connections, listed once per affected direction. Empty if the problem is not about connections. */
  readonly links: readonly { readonly from: string; readonly to: string }[]
  /**
   * The process, store, disk, topology or supervisor on the first of `nodes`; null if the problem is about a whole node
   * or a link.
   */
  readonly item: string | null
  /** The number of problems collapsed into this entry. */
  readonly count: number
  /** What can be passed to the `dismiss` action: lost nodes, or a kind of data loss such as `discarded-writes`. */
  readonly dismissible: readonly string[]
}

/** Something that may or may not need attention, such as a growing backlog behind busy workers. */
export type Notice = Pick<Problem, 'id' | 'text' | 'advice' | 'since' | 'nodes'>

/** The `overview` section: the cluster's health, size and hot spots. */
export interface Overview {
  /** When this section was computed. A new `at` alone is not treated as a change. */
  readonly at: number
  /** A random ID that changes each time the observatory starts. */
  readonly instance: string
  /** The node that runs the observatory. */
  readonly self: string
  readonly verdict: Verdict
  readonly versions: { readonly tsunagi: string; readonly node: string }
  /** When the node that runs the observatory started. */
  readonly startedAt: number
  /** Whether viewers may use `Observatory.act`. */
  readonly actions: boolean
  /** Whether viewers may use `Observatory.tail`. */
  readonly tail: boolean
  /** Set on a dashboard without a token, which has placeholders for error messages and for names that may hold data. */
  readonly redacted?: true
  readonly counts: {
    /** Nodes that are up, including this one. */
    readonly nodes: number
    readonly typescript: number
    readonly beam: number
    /** Nodes that should be connected and are not. */
    readonly missing: number
    /** Established links, each counted once. */
    readonly links: number
    /** Live actors; null if no node hosts actors. */
    readonly actors: number | null
  }
  /** The total traffic on all of this node's connections. */
  readonly traffic: Traffic
  /** The cluster's current hot spots. */
  readonly busiest: Busiest
  /** The current polling interval in milliseconds. */
  readonly interval: number
}

/** The language that a node runs. All Tsunagi nodes are `typescript`. */
export type Runtime = 'typescript' | 'erlang' | 'elixir' | 'gleam' | 'unknown'

/** The `nodes` section: all known nodes, including those that recently went down. */
export interface NodesView {
  /** This node first, then by name; at most 500. */
  readonly nodes: readonly NodeView[]
  /** The number of nodes before the limit is applied. */
  readonly total: number
}

/** A node's connection state, versions and resource usage. */
export interface NodeView {
  readonly name: string
  /** Whether this is the node that runs the observatory. */
  readonly self: boolean
  /**
   * `connected`: this node has a link to it. `remote`: other nodes have a link to it, this node has none. `connecting`:
   * it should be connected, and an attempt is in progress or scheduled. `down`: no node has a link to it.
   * `barred`: it was disconnected manually.
   */
  readonly state: 'self' | 'connected' | 'remote' | 'connecting' | 'barred' | 'down'
  /** When the node entered this state. */
  readonly since: number
  /** Whether it is disconnected because it shut down gracefully or its loss was dismissed. */
  readonly left: boolean
  readonly runtime: Runtime
  /** The primary version, such as `0.1.0` for Tsunagi, `1.17.3` for Elixir or `27` for OTP. */
  readonly version: string | null
  /** All known versions by name: `tsunagi`, `node`, `v8`, `openssl`, `otp`, `erts`, `elixir`. */
  readonly versions: Readonly<Record<string, string>>
  readonly visibility: 'visible' | 'hidden' | null
  readonly answer: NodeAnswer
  readonly startedAt: number | null
  /** Distinguishes two incarnations of a node with the same name. */
  readonly creation: number | null
  /** TypeScript nodes only. */
  readonly eventLoop: EventLoop | null
  readonly memory: NodeMemory | null
  /** CPU usage in cores: 1.5 is one and a half cores. */
  readonly cpu: number | null
  readonly processes: {
    /** Running processes. */
    readonly count: number
    /** Registered names. */
    readonly names: number
    /** Messages in all mailboxes together; null on BEAM nodes. */
    readonly mailbox: number | null
    /** BEAM nodes: processes that are ready to run. */
    readonly runQueue: number | null
  } | null
  readonly os: Fields<typeof osFields> | null
  /** Memory and disk usage. Empty for BEAM nodes, and for a few seconds after startup. */
  readonly supplies: readonly SupplyView[]
  /** The addresses it listens on; empty if it makes only outgoing connections, null if unknown. */
  readonly listening: readonly { readonly host: string; readonly port: number; readonly tls: boolean }[] | null
  /** Whether the node runs its host's EPMD. */
  readonly servesEpmd: boolean | null
  /** The node's own certificates and the certificates that its peers presented. */
  readonly certificates: readonly CertificateView[]
  /** The peers that report a connection to the node. */
  readonly seenBy: readonly string[]
  /** The total traffic on all its connections, as it reports it; null if it does not. */
  readonly traffic: Traffic | null
  /** Whether it accepts actions from this node: connect, disconnect and topology actions. */
  readonly actions: boolean
}

/** The usage and limit of a node's memory or disk, in bytes. */
export interface SupplyView extends Fields<typeof supplyFields> {}

/** Whether a node responds to the observatory's requests. */
export interface NodeAnswer {
  /**
   * `answers`. `waiting`: no answer yet. `late`: the last request timed out. `refused`: it does not report
   * (`observable: false`) or rejected the request. `invalid`: its response is malformed. `none`: it is not connected.
   */
  readonly state: 'answers' | 'waiting' | 'late' | 'refused' | 'invalid' | 'none'
  /** When the node last responded. */
  readonly at: number | null
  /** The reason it is not responding. */
  readonly reason: string | null
}

/** The delay and utilization of a node's event loop. */
export interface EventLoop extends Fields<typeof loopDelayFields> {
  /** The fraction of time the event loop was busy. */
  readonly utilisation: number
}

/** In bytes. */
export interface NodeMemory {
  /** TypeScript nodes: resident set size. BEAM nodes: everything the emulator has allocated. */
  readonly total: number
  /** TypeScript nodes: V8's heap, and memory outside it. */
  readonly heapUsed: number | null
  readonly heapTotal: number | null
  readonly external: number | null
  /** BEAM nodes: from `erlang:memory/0`. */
  readonly processes: number | null
  readonly binary: number | null
  readonly ets: number | null
  readonly atom: number | null
  readonly code: number | null
}

/** A TLS certificate and its expiry time. */
export interface CertificateView {
  readonly subject: string
  /** Known only for a node's own certificates. */
  readonly validFrom?: number | null | undefined
  readonly expires: number
  /** `own`, or the peer that presented it. */
  readonly of: string
}

/** Per second, except in {@link LinkView.totals}. `in` and `out` are relative to the node that reports the link. */
export interface Traffic extends Fields<typeof trafficFields> {}

/** The `links` section: the connections that each node reports. */
export interface LinksView {
  /** Links of this node first, then by `from` and `to`; at most 2,000. */
  readonly links: readonly LinkView[]
  readonly total: number
}

/** A link as reported by one of its two ends. A connection appears twice if both ends report it. */
export interface LinkView extends Fields<typeof linkFields> {
  /** The node that reports the link. */
  readonly from: string
  readonly nodeType: 'visible' | 'hidden' | null
  /**
   * `encrypted`: it uses TLS. `local`: it does not, but both ends are on one machine. `plain`: it crosses the network
   * unencrypted. Null if the link is down, or if `from` does not say, as is the case for BEAM nodes.
   */
  readonly protection: 'encrypted' | 'local' | 'plain' | null
  /** The end that initiated the connection; null if unknown. */
  readonly dialledBy: string | null
  /** Rates over the last interval; null if the reporting node does not count traffic, as is the case for BEAM nodes. */
  readonly traffic: Traffic | null
  /** Totals since the link was established. */
  readonly totals: Traffic | null
  /** Round-trip time measured by `from`. */
  readonly rtt: Rtt | null
  /** Why the last attempt failed or the last link was lost; null if there is no error. */
  readonly error: LinkError | null
  /** How often the link was re-established. */
  readonly reconnects: number
  readonly tls: LinkTls | null
}

/** Why a connection attempt failed or a link was lost. */
export interface LinkError extends Fields<typeof linkErrorFields> {}

/** A link's TLS parameters and the peer's certificate. */
export interface LinkTls extends Fields<typeof linkTlsFields> {}

/** Round-trip time in milliseconds. */
export interface Rtt extends Fields<typeof rttFields> {}

/** Which node is connected to which, by each node's own report. */
export interface MatrixView {
  /** The rows and columns; at most 100. */
  readonly nodes: readonly string[]
  /** One for each of `nodes`, in the same order. */
  readonly rows: readonly MatrixRow[]
  /** Pairs of running nodes with an inconsistent or missing connection; at most 100. */
  readonly odd: readonly OddPair[]
  readonly total: number
}

/** One node's connections to the other nodes in a {@link MatrixView}. */
export interface MatrixRow {
  readonly node: string
  /** Whether the node reports its links. If not, its cells are derived from the reports of other nodes. */
  readonly tells: boolean
  /** One for each of `nodes`; null on the diagonal. */
  readonly cells: readonly (MatrixCell | null)[]
}

/** The connection from one node to another in a {@link MatrixView}. */
export interface MatrixCell {
  /** Whether the row's node has a link to the column's node; null if unknown. */
  readonly sees: boolean | null
  /** Whether the pair is listed as an {@link OddPair}. */
  readonly odd: boolean
  readonly rtt: Rtt | null
}

/**
 * `asymmetric`: only one of the two nodes reports the link. `missing`: the nodes should be connected, and neither
 * reports a link.
 */
export interface OddPair {
  readonly kind: 'asymmetric' | 'missing'
  /** The node that does not see the other. */
  readonly from: string
  readonly to: string
  readonly since: number
}

/** The `discovery` section: the topologies of all nodes. */
export interface DiscoveryView {
  /** The topologies of all nodes that report, by node and name; at most 200. */
  readonly topologies: readonly TopologyView[]
  readonly total: number
}

/** A topology on one node, and the result of its last lookup. */
export interface TopologyView extends Fields<typeof topologyFields> {
  readonly node: string
  /** Whether this observatory may refresh, pause and resume it. */
  readonly actions: boolean
}

/** The `processes` section: a summary of the processes on each node. */
export interface ProcessesView {
  /** This node first, then by name; at most 100. `Observatory.page` returns more of each node's processes. */
  readonly nodes: readonly NodeProcesses[]
  readonly total: number
}

/** The process count, registered names and busiest processes of one node. */
export interface NodeProcesses extends Fields<typeof processesFields> {
  readonly node: string
  /** Processes with the longest mailboxes first, then named ones; at most 20. Empty for BEAM nodes. */
  readonly top: readonly ProcessView[]
}

/** A process, such as a GenServer, and the length of its mailbox. */
export interface ProcessView extends Fields<typeof processFields> {}

/** The `pubsub` section: each pub/sub that is open on any node. */
export interface PubSubsView {
  /** By name; at most 50. */
  readonly pubsubs: readonly PubSubView[]
  readonly total: number
}

/** A pub/sub, with its nodes and topics across the cluster. */
export interface PubSubView {
  readonly name: string
  /** `mesh` or `nats`, as this node reports it, or else the first node that does. */
  readonly engine: string
  /** Whether the pub/sub is open on this node, which is required for tailing its messages. */
  readonly here: boolean
  readonly nodes: readonly PubSubNode[]
  /** Topics with the most subscribers first; at most 100. `Observatory.page` returns more. */
  readonly topics: readonly TopicView[]
  /**
   * The number of topics across all nodes. A topic that exists on several nodes is counted once if it is in the top 100
   * on each of them.
   */
  readonly topicCount: number
}

/** A pub/sub's subscriptions and message rates on one node. */
export interface PubSubNode {
  readonly node: string
  readonly subscriptions: number
  readonly topics: number
  /** Messages per second. */
  readonly published: number
  readonly received: number
  readonly delivered: number
  /** Messages dropped since the pub/sub was opened, in total and by cause. */
  readonly dropped: number
  readonly droppedBy: Readonly<Record<string, number>>
  /** Values retained for late subscribers. */
  readonly retained: { readonly topics: number; readonly bytes: number }
}

/** A topic or pattern, and its subscriber count on each node. */
export interface TopicView extends Fields<typeof topicViewFields> {}

/** The `store` section: each store that is open on any node. */
export interface StoresView {
  /** By name; at most 50. */
  readonly stores: readonly StoreView[]
  readonly total: number
}

/** A store, with its nodes, functions and locks across the cluster. */
export interface StoreView {
  readonly name: string
  readonly engine: string
  /** The address of the server that holds the data, without credentials. Null for the mesh. */
  readonly server: string | null
  /** Whether the values are only in the server (`keep: 'none'`), in which case `size` is 0. */
  readonly remote: boolean
  /** Whether the store is open on this node. */
  readonly here: boolean
  /** The loader that most responding nodes report; null if none is known. */
  readonly loader: string | null
  readonly epoch: number
  /** The configured voters; empty if none are configured. */
  readonly members: readonly string[]
  /** Null if a server holds the data, or if no node that has the store open knows its voters. */
  readonly quorum: QuorumView | null
  /** Why the store rejects writes on some or all nodes, and what to do. Null if it accepts them. */
  readonly outage: Pick<Problem, 'advice' | 'command' | 'text'> | null
  /**
   * The number of keys that have a value. `Observatory.page` lists the keys outside namespaces; values are never shown.
   */
  readonly size: number
  /** The keys that hold the state of services, such as queues. `size` leaves them out. */
  readonly serviceKeys: number
  /** The responding nodes that have the store open. */
  readonly nodes: readonly StoreNode[]
  /** By name; at most 100. */
  readonly functions: readonly FunctionView[]
  readonly functionCount: number
  /** Leaders and singletons come before locks; at most 100. */
  readonly roles: readonly RoleView[]
  readonly roleCount: number
  /** The BullMQ queues in the store, longest first; at most 100. */
  readonly queues: readonly QueueView[]
}

/** A store's voters, and how close it is to losing its quorum. */
export interface QuorumView {
  /** By name. */
  readonly voters: readonly { readonly node: string; readonly isConnected: boolean }[]
  /** The number of machines that the connected voters run on. */
  readonly machines: number
  /** Whether most voters would remain after any one of those machines has vanished. */
  readonly survivesMachineLoss: boolean
  /** All of this in words, such as `3 voters on 3 machines, survives losing one machine`. */
  readonly summary: string
}

/** A BullMQ queue and the number of its jobs in each state. Finished jobs count only while they are kept. */
export interface QueueView extends Fields<typeof queueFields> {}

/** A lock, leader or singleton that a node holds. */
export interface RoleView extends Fields<typeof roleFields> {
  /** How many holders this holder of a lock accepts. Null or absent if it holds the lock alone. */
  readonly concurrency?: number | null
}

/** A store's replication state and counters on one node. */
export interface StoreNode extends Fields<typeof storeStatusFields>, Fields<typeof storeCountFields> {
  readonly node: string
}

/** A distributed function, and the nodes that have compiled it. */
export interface FunctionView {
  readonly name: string
  readonly version: string
  /** A hash of the function's source. */
  readonly hash: string
  /** The nodes that have compiled the function. */
  readonly nodes: readonly string[]
  /** The nodes that failed to compile the function or do not allow it. */
  readonly errors: readonly { readonly node: string; readonly reason: string }[]
}

/**
 * `rtt`: from this node, in milliseconds. `loopDelay`: 99th percentile in milliseconds. `mailbox`: messages in all
 * mailboxes.
 */
export type Metric = (typeof METRICS)[number]

/** The last ten minutes. Nodes record them themselves, so the charts have data as soon as an observatory opens. */
export interface ChartsView {
  /** The interval between columns, in milliseconds. */
  readonly step: number
  /** The timestamp of each column, oldest first; at most 120. */
  readonly times: readonly number[]
  /** One for each node seen during that time; at most 100. */
  readonly nodes: readonly ChartNode[]
}

/** The time series of one node in a {@link ChartsView}. */
export interface ChartNode {
  readonly node: string
  /** Each series is as long as `times`, with null where data is missing. Metrics without any data are absent. */
  readonly series: Readonly<Partial<Record<Metric, readonly (number | null)[]>>>
}

/** A new column of the charts, with a value for each node. Sent instead of the whole section. */
export interface ChartColumn {
  readonly at: number
  readonly nodes: Readonly<Record<string, Readonly<Partial<Record<Metric, number>>>>>
}

/** The kind of a timeline event, such as `node-up`. */
export type EventKind = TimelineEvent['kind']

/** The `timeline` section: recent events from all nodes. */
export interface TimelineView {
  /** Oldest first; at most 1,000. */
  readonly events: readonly TimelineEvent[]
}

/** Identical events within a short time are merged into one event, which is then sent again with the same `id`. */
export interface TimelineEvent extends Fields<typeof eventFields> {
  readonly id: number
  /** Increases with each new or changed event, also across restarts of the node. */
  readonly cursor: number
  /** The nodes that reported the event; 1 to 20. */
  readonly nodes: readonly string[]
  /** The nodes that the event is about; at most 20. */
  readonly peers: readonly string[]
}
