import { compareNames, isCliNode } from '../../base/node-name.ts'
import { computeSample, mapTraffic, perSecond, type Reading, TrafficMeter } from '../report/meters.ts'
import type {
  DepartureReport,
  FailureReport,
  LinkReport,
  MailboxReport,
  PubSubReport,
  RefusalReport,
  Report,
  Sample,
  ServerReport,
  StoreReport,
  TopicRateReport,
  VitalsReport,
} from '../schema/report.ts'
import type {
  CertificateView,
  LinkView,
  NodeAnswer,
  NodeProcesses,
  NodeView,
  PubSubNode,
  Rtt,
  TopicView,
  TopologyView,
  Traffic,
} from '../schema/view.ts'
import type { BeamIdentity, BeamState } from './beam-node.ts'
import { KnownActors } from './known-actors.ts'
import { KnownCalls } from './known-calls.ts'

/**
 * The part of a {@link NodeView} that the node itself reports. `visibility` is null for BEAM nodes, which don't report
 * theirs.
 */
export type NodeFacts = Omit<NodeView, 'name' | 'self' | 'state' | 'since' | 'left' | 'answer' | 'seenBy'>

const UNKNOWN_FACTS: NodeFacts = {
  runtime: 'unknown',
  version: null,
  versions: {},
  visibility: null,
  startedAt: null,
  creation: null,
  eventLoop: null,
  memory: null,
  cpu: null,
  processes: null,
  os: null,
  supplies: [],
  listening: null,
  servesEpmd: null,
  certificates: [],
  traffic: null,
  actions: false,
}

/** A pub/sub on one node. */
export interface KnownPubSub {
  readonly name: string
  readonly engine: string
  readonly counts: PubSubNode
  readonly top: readonly Omit<TopicView, 'nodes'>[]
}

/** Changes in a node's clock offset that are smaller than this are ignored. */
const CLOCK_TOLERANCE_MS = 1000

/**
 * A cluster node as seen from the local node. Reports from Tsunagi nodes and responses from BEAM nodes are converted to
 * view types once, on arrival, after which all times are on the local clock.
 */
export class KnownNode {
  readonly name: string
  readonly isSelf: boolean
  state: NodeView['state'] = 'down'
  since: number
  answer: NodeAnswer = { state: 'waiting', at: null, reason: null }
  /** When the node last responded. */
  answeredAt = 0
  /** Whether the node has responded since it last connected. Until then, its name may belong to a different node. */
  confirmed = false
  facts: NodeFacts = UNKNOWN_FACTS
  /** Sorted by `to`. Outdated while {@link sees} is undefined. */
  links: readonly LinkView[] = []
  /** The nodes it reports being connected to; undefined if there is no current report. */
  sees: ReadonlySet<string> | undefined
  /** The peers that the node knows to be Tsunagi nodes. */
  tsunagiPeers: ReadonlySet<string> = new Set()
  topologies: readonly TopologyView[] = []
  processes: NodeProcesses | undefined
  pubsubs: readonly KnownPubSub[] = []
  readonly actors = new KnownActors()
  readonly calls = new KnownCalls()
  stores: readonly StoreReport[] = []
  /** When the node last reported its stores. */
  storesAt = 0
  /** Undefined before the first report, and for nodes that do not report vitals. */
  vitals: VitalsReport | undefined
  /**
   * Bounds on how far the node's clock is ahead of the local clock, in milliseconds. The range reflects the request's
   * round-trip time.
   */
  ahead: { readonly least: number; readonly most: number } = { least: 0, most: 0 }
  /** The offset subtracted from the timestamps that the node reports, in milliseconds. */
  correction = 0
  /** Disconnected peers and failures, from the node's last report. */
  departures: readonly DepartureReport[] = []
  refusals: readonly RefusalReport[] = []
  failures: readonly FailureReport[] = []
  servers: readonly ServerReport[] = []
  topicRates: readonly TopicRateReport[] = []
  /**
   * Processes with unread messages, longest mailbox first. `grows` is true if it has grown since the previous report.
   */
  mailboxes: readonly (MailboxReport & { readonly grows: boolean })[] = []
  /** Round-trip time from this node. */
  rtt: Rtt | undefined
  /** The static properties of a BEAM node. */
  identity: BeamIdentity | undefined
  /** Whether a request to the node is in flight. */
  isRequestPending = false
  /** When the node was last polled, on the monotonic clock. */
  requestedAt = Number.NEGATIVE_INFINITY
  /** The last journal event received from the node, and the run that the event belongs to. */
  lastEvent: { run: string | null; revision: number } = { run: null, revision: 0 }
  #report: Report | undefined
  #previousPubSubs: { readonly at: number; readonly pubsubs: readonly PubSubReport[] } | undefined
  #traffic = new TrafficMeter()
  /** The node's latest counters, and the rates computed from them and the previous counters. */
  #reading: Reading | undefined
  #sample: Sample['values'] | undefined
  #linkRates: ReadonlyMap<string, Traffic> = new Map()
  /** The reading from which its last chart column was computed. */
  #column: Reading | undefined

  constructor(name: string, isSelf: boolean, now: number) {
    this.name = name
    this.isSelf = isSelf
    this.since = now
  }

  get isTsunagi(): boolean {
    return this.facts.runtime === 'typescript'
  }

  get isBeam(): boolean {
    return !this.isTsunagi && this.facts.runtime !== 'unknown'
  }

  setState(state: NodeView['state'], now: number): void {
    if (this.state === state) return
    this.state = state
    this.since = now
  }

  /** Marks the node as a Tsunagi node based on a peer's information, even if it sends no reports itself. */
  markAsTsunagi(): void {
    if (!this.isTsunagi) this.facts = { ...UNKNOWN_FACTS, runtime: 'typescript' }
  }

  /**
   * Estimates the node's clock offset, and returns the correction to apply to the timestamps in its report.
   *
   * @param askedAt when the report was requested
   */
  compareClocks({ at, run }: Pick<Report, 'at' | 'run'>, now: number, askedAt = now): number {
    const [least, most] = [at - now, at - askedAt]
    this.ahead = { least, most }
    // Use the smallest plausible offset, so that network latency does not shift the timestamps in every report.
    const ahead = least > 0 ? least : Math.min(0, most)
    if (run !== this.#report?.run || Math.abs(ahead - this.correction) > CLOCK_TOLERANCE_MS) this.correction = ahead
    return this.correction
  }

  /**
   * Applies a Tsunagi node's report, whose times must be on the local clock. Omitted parts keep their previous values.
   */
  applyReport(report: Report, now: number): void {
    const isNewRun = this.#report?.run !== report.run
    if (isNewRun) this.#resetCounters()
    this.#report = report
    if (this.#reading === undefined || report.at > this.#reading.at) this.#measure(report)

    const revision = isNewRun ? 0 : this.lastEvent.revision
    this.lastEvent = { run: report.run, revision: Math.max(revision, ...report.events.map((event) => event.revision)) }
    this.facts = this.#toFacts(report)
    this.links = report.links.map((link) => this.#toLinkView(link)).sort(byPeer)
    this.tsunagiPeers = new Set(report.links.filter((link) => link.ours).map((link) => link.to))
    this.#applyParts(report, now)
    this.#applyHealth(report)
    this.actors.apply(report)
    this.calls.apply(report)
    this.#markResponded(now)
  }

  /** Returns when a condition started according to the node, or undefined if unknown. See `ConditionStartTimes`. */
  conditionStart(condition: string): number | undefined {
    return Object.hasOwn(this.vitals?.onsets ?? {}, condition) ? this.vitals?.onsets[condition] : undefined
  }

  /** Whether one of the node's connections has neither answered a ping since the given time nor been found silent. */
  hasUnverifiedLink(since: number): boolean {
    if (!this.isTsunagi || this.answer.state !== 'answers') return false
    return (this.#report?.links ?? []).some(
      ({ silentSince, to, verifiedAt }) => !isCliNode(to) && silentSince === null && (verifiedAt ?? since) < since,
    )
  }

  /** Applies the state read from a BEAM node. */
  applyBeamState(identity: BeamIdentity, state: BeamState, now: number): void {
    const { hidden, memory, nameCount, names, processes, runQueue, visible } = state
    const { os, runtime, startedAt, versions } = identity
    const memoryOf = (kind: string): number | null => memory[kind] ?? null
    this.identity = identity

    this.facts = {
      ...UNKNOWN_FACTS,
      runtime,
      version: (runtime === 'elixir' ? versions.elixir : versions.otp) ?? null,
      versions,
      startedAt,
      memory: {
        total: memory.total ?? 0,
        heapUsed: null,
        heapTotal: null,
        external: null,
        processes: memoryOf('processes'),
        binary: memoryOf('binary'),
        ets: memoryOf('ets'),
        atom: memoryOf('atom'),
        code: memoryOf('code'),
      },
      processes: { count: processes, names: nameCount, mailbox: null, runQueue },
      os,
    }

    this.links = [
      ...visible.map((to) => beamLink(this.name, to, 'visible')),
      ...hidden.map((to) => beamLink(this.name, to, 'hidden')),
    ].sort(byPeer)

    this.processes = { node: this.name, count: processes, names, nameCount, top: [] }
    this.#markResponded(now)
  }

  /**
   * Records a failed request. The last known facts are kept, but its connections become stale unless it only timed out.
   */
  fail(state: NodeAnswer['state'], reason: string): void {
    this.answer = { state, at: this.answer.at, reason }
    if (state !== 'late') this.sees = undefined
  }

  /** Records a disconnect. The last known facts are shown until a node with this name responds again. */
  disconnected(): void {
    this.sees = undefined
    this.rtt = undefined
    this.confirmed = false
    this.facts = { ...this.facts, traffic: null, cpu: null }
    this.#previousPubSubs = undefined
    this.#resetCounters()
  }

  /**
   * Returns the node's values for the next chart column, or undefined if it has not responded since the last column.
   */
  column(): Sample['values'] | undefined {
    const rtt = this.rtt === undefined ? {} : { rtt: this.rtt.last }
    if (this.isBeam) {
      const { memory, processes } = this.facts
      return { memory: memory?.total ?? 0, processes: processes?.count ?? 0, ...rtt }
    }
    const [before, reading] = [this.#column, this.#reading]
    if (reading === undefined || this.sees === undefined) return undefined
    this.#column = reading
    if (before === undefined || reading.at <= before.at) return undefined
    return { ...computeSample(before, reading).values, ...rtt }
  }

  #markResponded(now: number): void {
    this.sees = new Set(this.links.filter((link) => link.state === 'connected').map((link) => link.to))
    this.confirmed = true
    this.answeredAt = now
    this.answer = { state: 'answers', at: now, reason: null }
  }

  #toFacts({ links, node, vitals }: Report): NodeFacts {
    const { actions, creation, listening, loopDelay, memory, os, processes, servesEpmd, versions, visible } = node
    const { rss: total, ...heap } = memory
    const own = node.certificates.map(
      ({ subject, validFrom, expires }): CertificateView => ({ subject, validFrom, expires, of: 'own' }),
    )
    const presented = links.slice(0, 100).flatMap(({ tls, to }): CertificateView[] => {
      return tls?.subject == null || tls.expires === null
        ? []
        : [{ subject: tls.subject, expires: tls.expires, of: to }]
    })

    return {
      runtime: 'typescript',
      version: versions.tsunagi ?? null,
      versions,
      visibility: visible ? 'visible' : 'hidden',
      startedAt: node.startedAt,
      creation,
      eventLoop: loopDelay === null ? null : { ...loopDelay, utilisation: this.#sample?.utilisation ?? 0 },
      memory: { total, ...heap, processes: null, binary: null, ets: null, atom: null, code: null },
      cpu: this.#sample?.cpu ?? null,
      processes: { ...processes, runQueue: null },
      os,
      supplies: vitals?.supplies ?? [],
      listening: listening === null ? [] : [listening],
      servesEpmd,
      certificates: [...own, ...presented],
      traffic: this.#sample === undefined ? null : mapTraffic((key) => rounded(this.#sample?.[key] ?? 0)),
      actions,
    }
  }

  #toLinkView(link: LinkReport): LinkView {
    const { dialled, hidden, ours: _, tls, ups, verifiedAt: _verifiedAt, ...same } = link
    return {
      ...same,
      from: this.name,
      nodeType: hidden === null ? null : hidden ? 'hidden' : 'visible',
      dialledBy: dialled === null ? null : dialled ? this.name : same.to,
      traffic: this.#linkRates.get(same.to) ?? null,
      reconnects: Math.max(0, ups - 1),
      tls: tls === null ? null : { protocol: tls.protocol, cipher: tls.cipher, names: tls.names, expires: tls.expires },
    }
  }

  #applyParts({ at, node, processes, pubsubs, stores, topologies }: Report, now: number): void {
    if (topologies !== null) {
      const views = topologies.map((topology) => ({ ...topology, node: this.name, actions: node.actions }))
      this.topologies = views.sort((a, b) => (a.name < b.name ? -1 : 1))
    }

    if (processes !== null) this.processes = { ...processes, node: this.name }
    if (stores !== null) {
      this.stores = stores
      this.storesAt = now
    }

    if (pubsubs !== null && at !== this.#previousPubSubs?.at) {
      this.pubsubs = pubsubs.map((pubsub) => this.#toKnownPubSub(pubsub, at))
      this.#previousPubSubs = { at, pubsubs }
    }
  }

  #applyHealth({ departures, failures, mailboxes, refusals, servers, topicRates, vitals }: Report): void {
    const before = new Map(this.mailboxes.map(({ messages, process }) => [process, messages]))
    this.mailboxes = mailboxes.map((it) => ({ ...it, grows: it.messages > (before.get(it.process) ?? 0) }))
    this.departures = departures
    this.refusals = refusals
    this.failures = failures
    this.servers = servers
    this.topicRates = topicRates
    this.vitals = vitals ?? undefined
  }

  #toKnownPubSub(pubsub: PubSubReport, at: number): KnownPubSub {
    const { droppedBy, engine, name, retained, subscriptions, top, topics } = pubsub
    const before = this.#previousPubSubs?.pubsubs.find((it) => it.name === name)
    const seconds = (at - (this.#previousPubSubs?.at ?? at)) / 1000
    const rate = (count: 'published' | 'received' | 'delivered'): number => {
      return before === undefined ? 0 : perSecond(pubsub[count] - before[count], seconds)
    }

    const counts: PubSubNode = {
      node: this.name,
      subscriptions,
      topics,
      published: rate('published'),
      received: rate('received'),
      delivered: rate('delivered'),
      dropped: Object.values(droppedBy).reduce((sum, count) => sum + count, 0),
      droppedBy,
      retained,
    }

    return { name, engine, counts, top }
  }

  #resetCounters(): void {
    this.#traffic = new TrafficMeter()
    this.#reading = undefined
    this.#column = undefined
  }

  /** Computes rates from this report and the previous report. */
  #measure({ at, links, node }: Report): void {
    const deltas = this.#traffic.add(links)
    const queued = links.reduce((sum, { queuedBytes }) => sum + (queuedBytes ?? 0), 0)
    const before = this.#reading
    const reading = { at, node, traffic: this.#traffic.total, queued }
    this.#reading = reading
    this.#column ??= reading
    this.#sample = before === undefined ? undefined : computeSample(before, reading).values
    const seconds = before === undefined ? 0 : (at - before.at) / 1000
    this.#linkRates = new Map(
      seconds === 0 ? [] : Array.from(deltas, ([to, all]) => [to, mapTraffic((key) => perSecond(all[key], seconds))]),
    )
  }
}

function rounded(rate: number): number {
  return Math.round(rate * 10) / 10
}

function byPeer(a: LinkView, b: LinkView): number {
  return compareNames(a.to, b.to)
}

/** BEAM nodes report only which nodes they are connected to. */
function beamLink(from: string, to: string, nodeType: 'visible' | 'hidden'): LinkView {
  return {
    from,
    to,
    state: 'connected',
    upSince: null,
    nodeType,
    dialledBy: null,
    address: null,
    wantedBy: [],
    traffic: null,
    totals: null,
    queuedBytes: null,
    full: false,
    rtt: null,
    silentSince: null,
    reconnects: 0,
    retryAt: null,
    error: null,
    tls: null,
  }
}
