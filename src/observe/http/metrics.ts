import { Counter, collectDefaultMetrics, Gauge, Registry } from 'prom-client'
import { addListeners } from '../../base/events.ts'
import { groupBy } from '../../base/maps.ts'
import { wallClock } from '../../base/timers.ts'
import { CALL_RESULTS } from '../../calls/protocol/call-stats.ts'
import type { LocalNodeEvents, NodeDownReason } from '../../erlang/peers/node-reports.ts'
import { CALL_OUTCOMES } from '../../erlang/process/response-times.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LinkInfo } from '../../node/local-node.ts'
import { redactTarget } from '../model/redaction.ts'
import { measureQuorum } from '../problems/quorum-margin.ts'
import type { ObservedNode } from '../report/observed-node.ts'
import type { Observatory } from '../schema/observatory.ts'
import type { LinkView, QuorumView, Traffic } from '../schema/view.ts'
import { methodLabels, registerHistograms, targetLabels, wasCalled } from './call-metrics.ts'
import type { Viewers } from './feed.ts'
import { errorResponse, type RejectionCounter } from './responses.ts'

/** The maximum number of mailboxes to read for one scrape. */
const MAX_PROCESSES = 20_000
/** The maximum number of peer certificates to report. */
const MAX_CERTIFICATES = 200

/** Shared by all nodes in the process and created on first use, because prom-client's collectors cannot be stopped. */
let processRegistry: Registry | undefined

function getProcessRegistry(): Registry {
  if (processRegistry === undefined) {
    processRegistry = new Registry()
    collectDefaultMetrics({ register: processRegistry, eventLoopMonitoringPrecision: 20 })
  }
  return processRegistry
}

export interface MetricsOptions {
  /** Requests need no token, so names that may come from data are hidden. */
  readonly isOpen: boolean
  readonly node: ObservedNode
  readonly observatory: Observatory
  readonly viewers: Viewers
  readonly refusals: RejectionCounter
  readonly readyNodes: number
  readonly processMetrics: boolean
}

/** Serves the metrics of a node to Prometheus. Values are read during the scrape. */
export class Metrics {
  readonly #options: MetricsOptions
  readonly #events: EventCounts
  readonly #links = new MeasuredLinks()
  readonly #registry = new Registry()
  #measurement: Measurement | undefined
  /** Set by the first scrape, so that a node that nobody scrapes does not time every call. */
  #stopTimingCalls: readonly (() => void)[] | undefined
  #closed = false

  constructor(options: MetricsOptions) {
    this.#options = options
    this.#events = new EventCounts(options.node)
    for (const row of METRIC_ROWS) this.#register(row)
    registerHistograms(this.#registry, () => this.#measurement)
  }

  /** Responds in the text format of Prometheus, version 0.0.4. */
  async answer(): Promise<Response> {
    if (this.#closed) return errorResponse(503, 'ERR_CLOSED', 'the dashboard is closed')
    const { outgoing, served } = internalsOf(this.#options.node).calls.core.processes.durations
    this.#stopTimingCalls ??= [outgoing.enable(), served.enable()]
    this.#measurement = measure(this.#options, this.#events, this.#links)
    const texts = [await this.#registry.metrics()]
    if (this.#options.processMetrics) texts.push(await getProcessRegistry().metrics())
    const headers = { 'content-type': this.#registry.contentType, 'cache-control': 'no-store' }
    return new Response(texts.join(''), { headers })
  }

  close(): void {
    this.#closed = true
    for (const stop of this.#stopTimingCalls ?? []) stop()
    this.#events.close()
    this.#registry.clear()
  }

  #register({ name, type, help, labels, samples }: MetricRow): void {
    const values = () => (this.#measurement === undefined ? [] : samples(this.#measurement))
    // Counters are kept elsewhere, so each scrape sets them to their current total.
    const collect = (): void => {
      metric.reset()
      for (const [of, value] of values()) {
        if (metric instanceof Gauge) metric.set(of, value)
        else metric.inc(of, value)
      }
    }
    const options = { name, help, labelNames: labels, registers: [this.#registry], collect }
    const metric: Gauge | Counter = type === 'gauge' ? new Gauge(options) : new Counter(options)
  }
}

/** Reads all values of a scrape at the same moment. */
function measure(options: MetricsOptions, events: EventCounts, measuredLinks: MeasuredLinks) {
  const { node, observatory, readyNodes, refusals, viewers } = options
  const views = observatory.section('links').links.filter(({ from }) => from === observatory.self)
  const { calls } = internalsOf(node)
  const { durations, responseTimes } = calls.core.processes
  const links = node.links()
  const presented = links
    .slice(0, MAX_CERTIFICATES)
    .flatMap(({ node: of, tls }) => (tls?.peer === undefined ? [] : [{ ...tls.peer, of }]))

  const overview = observatory.section('overview')
  const responses = responseTimes.report()

  return {
    overview,
    ready: node.isReady({ nodes: readyNodes }),
    nodes: { visible: node.nodes('visible').length, hidden: node.nodes('hidden').length },
    peers: node.peers(),
    links: measuredLinks.measure(links, views),
    /** The peers whose connections are open, but that do not answer pings. */
    silentPeers: views.flatMap(({ silentSince, to }) => (silentSince === null ? [] : to)),
    events,
    accepted: node.acceptCounts,
    counts: node.counts,
    mailboxMessages: node.survey({ top: 0, scan: MAX_PROCESSES }).messages,
    topologies: node.topologies(),
    pubsubs: node.pubsubs().map(({ name, stats }) => ({ name, ...stats })),
    stores: node.stores().map(({ name, capabilities, stats, status }) => ({ name, capabilities, ...status, ...stats })),
    actors: node.actors(),
    methods: calls.stats.report().filter(wasCalled),
    responses: overview.redacted || options.isOpen ? responses.map(redactTarget) : responses,
    outgoing: durations.outgoing.report(),
    served: durations.served.report(),
    /** `of`: `own`, or the peer that presented it. */
    certificates: [...node.certificates().map((own) => ({ ...own, of: 'own' })), ...presented],
    viewers,
    refusals,
    now: wallClock(),
  }
}

type Measurement = ReturnType<typeof measure>

type Labels = Readonly<Record<string, string>>
/** One value of a metric. */
export type MetricSample = readonly [labels: Labels, value: number]

export interface MetricRow {
  readonly name: string
  readonly type: 'gauge' | 'counter'
  readonly help: string
  readonly labels: readonly string[]
  readonly samples: (from: Measurement) => Iterable<MetricSample>
}

function gauge(name: string, help: string, labels: readonly string[], samples: MetricRow['samples']): MetricRow {
  return { name, type: 'gauge', help, labels, samples }
}

function counter(name: string, help: string, labels: readonly string[], samples: MetricRow['samples']): MetricRow {
  return { name, type: 'counter', help, labels, samples }
}

const one = (value: number): MetricSample[] => [[{}, value]]

function* byKey(label: string, counts: Iterable<readonly [string, number]>, more: Labels = {}): Iterable<MetricSample> {
  for (const [key, count] of counts) yield [{ ...more, [label]: key }, count]
}

/**
 * Defines metrics with one value per item, such as a link or a store, labeled with its name. A metric whose name has
 * the suffix `_total` is a counter.
 */
function metricsPerItem<T extends { readonly name: string }>(
  label: string,
  getItems: (from: Measurement) => readonly T[],
  rows: readonly (readonly [name: string, help: string, value: (item: T) => number])[],
): MetricRow[] {
  return rows.map(([name, help, value]) => {
    const samples = (from: Measurement) =>
      getItems(from).map((item): MetricSample => [{ [label]: item.name }, value(item)])
    return { name, type: name.endsWith('_total') ? 'counter' : 'gauge', help, labels: [label], samples }
  })
}

function* problems({ overview }: Measurement): Iterable<MetricSample> {
  for (const [kind, all] of groupBy(overview.verdict.problems, ({ kind }) => kind)) {
    yield [{ kind, level: all[0].level }, all.reduce((sum, { count }) => sum + count, 0)]
  }
}

/** The node, its links and its processes. */
const NODE_METRICS: readonly MetricRow[] = [
  gauge('tsunagi_node_info', 'Name and version of the node; always 1.', ['node', 'version'], ({ overview }) => [
    [{ node: overview.self, version: overview.versions.tsunagi }, 1],
  ]),
  gauge(
    'tsunagi_problems',
    'Current problems in the whole cluster, as this node sees it.',
    ['kind', 'level'],
    problems,
  ),
  gauge('tsunagi_node_ready', '1 if /ready succeeds, otherwise 0.', [], ({ ready }) => one(ready ? 1 : 0)),
  gauge('tsunagi_connected_nodes', 'Connected nodes.', ['type'], ({ nodes }) => byKey('type', Object.entries(nodes))),
  gauge('tsunagi_missing_nodes', 'Nodes that should be connected but are not.', [], ({ peers }) =>
    one(peers.filter(({ state, wantedBy }) => state !== 'connected' && wantedBy.length > 0).length),
  ),
  counter('tsunagi_links_established_total', 'Links established.', [], ({ events }) => one(events.ups)),
  counter('tsunagi_links_lost_total', 'Links lost.', ['reason'], ({ events }) =>
    byKey('reason', Object.entries(events.downs)),
  ),
  counter('tsunagi_dial_failures_total', 'Failed connection attempts.', ['code'], ({ events }) =>
    byKey('code', events.failures),
  ),
  counter('tsunagi_handshakes_total', 'Handshakes of incoming connections.', ['result'], ({ accepted }) => [
    [{ result: 'ok' }, accepted.established],
    [{ result: 'refused' }, accepted.refused],
    ...byKey('result', Object.entries(accepted.failed)),
  ]),
  counter('tsunagi_unsent_messages_total', 'Messages dropped because their node could not be reached.', [], (from) =>
    one(from.events.unsent),
  ),
  ...metricsPerItem('peer', ({ links }) => links, [
    ['tsunagi_link_received_bytes_total', 'Bytes received over a link.', (it) => it.bytesIn],
    ['tsunagi_link_sent_bytes_total', 'Bytes sent over a link.', (it) => it.bytesOut],
    ['tsunagi_link_received_messages_total', 'Messages received over a link.', (it) => it.messagesIn],
    ['tsunagi_link_sent_messages_total', 'Messages sent over a link.', (it) => it.messagesOut],
    ['tsunagi_link_queued_bytes', 'Bytes waiting to be sent over a link.', (it) => it.queuedBytes],
  ]),
  gauge('tsunagi_link_round_trip_seconds', 'Last measured round-trip time of a link.', ['peer'], ({ links }) =>
    links.flatMap(({ name, rtt }): MetricSample[] => (rtt === undefined ? [] : [[{ peer: name }, rtt]])),
  ),
  gauge(
    'tsunagi_certificate_expiry_timestamp_seconds',
    'When a certificate of this node or of a peer expires, in seconds since 1970.',
    ['subject', 'of'],
    // The earliest comes last, so that its sample replaces others with the same subject.
    ({ certificates }) =>
      certificates
        .toSorted((a, b) => b.expires - a.expires)
        .map(({ subject, of, expires }): MetricSample => [{ subject, of }, expires / 1000]),
  ),
  gauge('tsunagi_processes', 'Running processes.', [], ({ counts }) => one(counts.processes)),
  gauge('tsunagi_registered_names', 'Registered names.', [], ({ counts }) => one(counts.names)),
  gauge('tsunagi_mailbox_messages', 'Messages waiting in the mailboxes of the first 20,000 processes.', [], (from) =>
    one(from.mailboxMessages),
  ),
]

const DISCOVERY_METRICS: readonly MetricRow[] = [
  ...metricsPerItem('topology', ({ topologies }) => topologies, [
    ['tsunagi_discovery_found_nodes', 'Nodes found by a topology.', (it) => it.nodes().length],
    ['tsunagi_discovery_failing', '1 if the last lookup failed, otherwise 0.', (it) => (it.lastError ? 1 : 0)],
  ]),
  gauge('tsunagi_discovery_connected_nodes', 'Nodes found by a topology that are connected.', ['topology'], (from) => {
    const up = new Set(from.peers.filter(({ state }) => state === 'connected').map(({ node }) => node))
    return from.topologies.map((topology): MetricSample => {
      return [{ topology: topology.name }, topology.nodes().filter((node) => up.has(node)).length]
    })
  }),
  gauge(
    'tsunagi_discovery_last_success_timestamp_seconds',
    'When the last successful lookup finished, in seconds since 1970.',
    ['topology'],
    ({ topologies, now }) =>
      topologies.flatMap((topology): MetricSample[] => {
        const ago = topology.schedule.refreshedAgo
        return ago === undefined ? [] : [[{ topology: topology.name }, (now - ago) / 1000]]
      }),
  ),
]

const PUBSUB_METRICS: readonly MetricRow[] = [
  ...metricsPerItem('pubsub', ({ pubsubs }) => pubsubs, [
    ['tsunagi_pubsub_subscriptions', 'Subscriptions on this node.', (it) => it.subscriptions],
    ['tsunagi_pubsub_topics', 'Topics with subscriptions on this node.', (it) => it.topics],
    ['tsunagi_pubsub_published_total', 'Messages broadcast by this node.', (it) => it.published],
    ['tsunagi_pubsub_received_total', 'Messages received from other nodes.', (it) => it.received],
    ['tsunagi_pubsub_delivered_total', 'Messages delivered, counted for each subscription.', (it) => it.delivered],
    ['tsunagi_pubsub_retained_topics', 'Topics with a retained value on this node.', (it) => it.retained.topics],
    ['tsunagi_pubsub_retained_bytes', 'Size of the retained values in bytes.', (it) => it.retained.bytes],
  ]),
  counter('tsunagi_pubsub_dropped_total', 'Messages dropped.', ['pubsub', 'cause'], function* ({ pubsubs }) {
    for (const { dropped, name } of pubsubs) yield* byKey('cause', Object.entries(dropped), { pubsub: name })
  }),
]

const STORE_METRICS: readonly MetricRow[] = [
  ...metricsPerItem('store', ({ stores }) => stores, [
    ['tsunagi_store_keys', 'Keys with a value.', (it) => it.size],
    ['tsunagi_store_nodes', 'Nodes that have the store open, including this one.', (it) => it.nodes.length],
    [
      'tsunagi_store_has_loader',
      '1 if a loader or a server is known, otherwise 0.',
      (it) => (it.loader || (!it.capabilities.loader && it.role === 'follower') ? 1 : 0),
    ],
    ['tsunagi_store_sequence', 'Sequence number of the last write applied on this node.', (it) => it.sequence],
    ['tsunagi_store_hits_total', 'Calls of get that found a value.', (it) => it.hits],
    ['tsunagi_store_misses_total', 'Calls of get that found no value.', (it) => it.misses],
    ['tsunagi_store_stale_hits_total', 'Calls of get that found a stale value.', (it) => it.stale],
    ['tsunagi_store_computations_total', 'Values computed on this node.', (it) => it.computed],
    ['tsunagi_store_failed_computations_total', 'Computations on this node that failed.', (it) => it.failed],
    ['tsunagi_store_evicted_total', 'Values evicted to make room.', (it) => it.evicted],
  ]),
  gauge('tsunagi_store_role', '1 for the current role of this node.', ['store', 'role'], ({ stores }) =>
    stores.map(({ name, role }): MetricSample => [{ store: name, role }, 1]),
  ),
]

/** The embedded stores whose voters this node knows. */
function quorums({ silentPeers, stores }: Measurement): (QuorumView & { readonly name: string })[] {
  return stores.flatMap(({ name, voters = [] }) => {
    const heard = voters.map((it) => ({ ...it, isConnected: it.isConnected && !silentPeers.includes(it.node) }))
    return voters.length === 0 ? [] : { name, ...measureQuorum(heard) }
  })
}

const QUORUM_METRICS: readonly MetricRow[] = metricsPerItem('store', quorums, [
  ['tsunagi_store_voters', 'Voters of an embedded store, including missing ones.', (it) => it.voters.length],
  [
    'tsunagi_store_missing_voters',
    'Voters that this node is not connected to, or that do not respond.',
    (it) => it.voters.filter(({ isConnected }) => !isConnected).length,
  ],
  ['tsunagi_store_voter_machines', 'Machines that the connected voters run on.', (it) => it.machines],
  [
    'tsunagi_store_survives_machine_loss',
    '1 if the store would keep its quorum without any one machine, otherwise 0.',
    (it) => Number(it.survivesMachineLoss),
  ],
])

const METHOD_CALLS = counter(
  'tsunagi_method_calls_total',
  'Calls to the modules and actors of this node.',
  ['kind', 'module', 'method', 'result'],
  ({ methods }) =>
    methods.flatMap((it) => CALL_RESULTS.map((result): MetricSample => [{ ...methodLabels(it), result }, it[result]])),
)

const RESPONSES = counter(
  'tsunagi_responses_total',
  'Calls from this node, by how they ended for the caller.',
  ['kind', 'module', 'method', 'result'],
  ({ responses }) =>
    responses.flatMap((it) =>
      CALL_OUTCOMES.map((result): MetricSample => [{ ...targetLabels(it), result }, it[result]]),
    ),
)

/** An actor's id never becomes a label, because the number of ids is unbounded. */
const ACTOR_METRICS: readonly MetricRow[] = [
  ...metricsPerItem('class', ({ actors }) => actors.classes, [
    ['tsunagi_actors', 'Live actors on this node.', (it) => it.actors],
    ['tsunagi_actor_turns_total', 'Methods, hooks and exclusive functions that have run.', (it) => it.turns],
    ['tsunagi_actor_queued_calls', 'Calls waiting in the mailboxes of actors.', (it) => it.queued],
  ]),
  gauge(
    'tsunagi_actor_slowest_turn_seconds',
    'Longest turn of the last minute among the ten slowest actors.',
    ['class', 'method'],
    // The slowest actor comes last, so that its sample replaces others with the same labels.
    ({ actors }) =>
      actors.slowest
        .toReversed()
        .map((it): MetricSample => [{ class: it.class, method: it.method }, it.durationMs / 1000]),
  ),
]

const DASHBOARD_METRICS: readonly MetricRow[] = [
  gauge('tsunagi_dashboard_viewers', 'Open event streams of dashboard pages and tails.', [], ({ viewers }) =>
    one(viewers.size),
  ),
  counter(
    'tsunagi_dashboard_stalled_viewers_total',
    'Viewers disconnected because they stopped reading.',
    [],
    ({ viewers }) => one(viewers.stalled),
  ),
  counter('tsunagi_dashboard_refusals_total', 'Refused requests.', ['reason'], ({ refusals }) =>
    byKey('reason', refusals.counts),
  ),
]

/** All metrics of a node except the histograms. `docs/reference/metrics.md` lists them. */
export const METRIC_ROWS: readonly MetricRow[] = [
  ...NODE_METRICS,
  ...DISCOVERY_METRICS,
  ...PUBSUB_METRICS,
  ...STORE_METRICS,
  ...QUORUM_METRICS,
  RESPONSES,
  METHOD_CALLS,
  ...ACTOR_METRICS,
  ...DASHBOARD_METRICS,
]

/** The number of peers with their own label. */
const MAX_PEERS = 200
/** The label that all other peers share. */
const OTHER_PEERS_LABEL = 'other'

/** The counters of one link, or of all links to {@link OTHER_PEERS_LABEL}. */
export interface MeasuredLink extends Traffic {
  /** The peer. */
  readonly name: string
  readonly queuedBytes: number
  /** In seconds; undefined if unknown. */
  readonly rtt: number | undefined
}

/** Limits the number of peers with their own label, because Prometheus stores each series for weeks. */
export class MeasuredLinks {
  readonly #named = new Set<string>()

  /** @param views the links of this node as shown by the observatory, which measures their round-trip times */
  measure(links: readonly LinkInfo[], views: readonly LinkView[]): MeasuredLink[] {
    const up = new Set(links.map((link) => link.node))
    for (const peer of this.#named) if (!up.has(peer)) this.#named.delete(peer)
    const rtts = new Map(views.map((view) => [view.to, view.rtt?.last]))
    const measured: MeasuredLink[] = []
    const others = { bytesIn: 0, bytesOut: 0, messagesIn: 0, messagesOut: 0, queuedBytes: 0 }
    let more = false

    for (const link of links) {
      if (this.#named.size < MAX_PEERS) this.#named.add(link.node)
      if (this.#named.has(link.node)) {
        const rtt = rtts.get(link.node)
        measured.push({ ...link, name: link.node, rtt: rtt === undefined ? undefined : rtt / 1000 })
        continue
      }
      more = true
      for (const count of Object.keys(others) as (keyof typeof others)[]) others[count] += link[count]
    }

    return more ? [...measured, { ...others, name: OTHER_PEERS_LABEL, rtt: undefined }] : measured
  }
}

/** Counts the link events of a node. */
class EventCounts {
  /** Links established since the node started. */
  ups: number
  /** Links lost, by reason. They start at 0, because Prometheus does not count a new series as an increase. */
  readonly downs: Record<NodeDownReason, number> = {
    connection_closed: 0,
    disconnect: 0,
    net_tick_timeout: 0,
    protocol_error: 0,
    replaced: 0,
  }
  /** Failed connection attempts, by error code. */
  readonly failures = new Map<string, number>()
  /** Messages dropped because their node could not be reached. */
  unsent = 0
  /** Stops counting. */
  readonly close: () => void

  constructor(node: ObservedNode) {
    this.ups = node.peers().reduce((sum, peer) => sum + peer.ups, 0)
    this.close = addListeners<LocalNodeEvents>(node, {
      nodeup: () => void this.ups++,
      nodedown: (_name, { reason }) => void this.downs[reason]++,
      'connect-failed': (_name, { code }) => void this.failures.set(code, (this.failures.get(code) ?? 0) + 1),
      'send-failed': (_name, dropped) => {
        this.unsent += dropped
      },
    })
  }
}
