import type { ActorsReport } from '../../actors/host/report.ts'
import { isCliNode } from '../../base/node-name.ts'
import { computeSample, mapTraffic, perSecond, type Reading, TrafficMeter } from '../report/meters.ts'
import type { ActorLoad } from '../schema/actors-view.ts'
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
import type { CertificateView, LinkView, PubSubNode, TopicView, TopologyView, Traffic } from '../schema/view.ts'
import type { NodeDescription, NodeFacts } from './node-description.ts'

/** A pub/sub on one node. */
export interface KnownPubSub {
  readonly name: string
  readonly engine: string
  readonly counts: PubSubNode
  readonly top: readonly Omit<TopicView, 'nodes'>[]
}

/**
 * What only a Tsunagi node reports about itself. This class owns the latest value of each part of a report, and the
 * earlier counters from which rates are computed. It stays empty for a BEAM node.
 *
 * Invariants:
 *
 * - All times are on the local clock.
 * - A part that was not requested, such as the stores, keeps its previous value, even after a disconnect.
 * - Traffic and CPU rates never span a restart or a disconnect, so they are unknown until the second report after it.
 */
export class KnownReports {
  /** The peers that the node knows to be Tsunagi nodes. */
  tsunagiPeers: ReadonlySet<string> = new Set()
  topologies: readonly TopologyView[] = []
  pubsubs: readonly KnownPubSub[] = []
  readonly actors = new KnownActors()
  /** The calls that the node has served and made recently. */
  calls: Report['calls'] = null
  responses: Report['responses'] | undefined
  stores: readonly StoreReport[] = []
  /** When the node last reported its stores. */
  storesAt = 0
  /** Undefined before the first report. */
  vitals: VitalsReport | undefined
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
  /** The last journal event received from the node, and the run that the event belongs to. */
  lastEvent: { run: string | null; revision: number } = { run: null, revision: 0 }
  readonly #name: string
  #report: Report | undefined
  #previousPubSubs: { readonly at: number; readonly pubsubs: readonly PubSubReport[] } | undefined
  #traffic = new TrafficMeter()
  /** The node's latest counters, and the rates computed from them and the previous counters. */
  #reading: Reading | undefined
  #sample: Sample['values'] | undefined
  #linkRates: ReadonlyMap<string, Traffic> = new Map()
  /** The reading from which its last chart column was computed. */
  #column: Reading | undefined

  constructor(name: string) {
    this.#name = name
  }

  /** Records a report, and returns the part of it that BEAM nodes have too. */
  apply(report: Report, now: number): NodeDescription {
    const isNewRun = this.#report?.run !== report.run
    if (isNewRun) this.#resetCounters()
    this.#report = report
    if (this.#reading === undefined || report.at > this.#reading.at) this.#measure(report)

    const revision = isNewRun ? 0 : this.lastEvent.revision
    this.lastEvent = { run: report.run, revision: Math.max(revision, ...report.events.map((event) => event.revision)) }
    this.tsunagiPeers = new Set(report.links.filter((link) => link.ours).map((link) => link.to))
    this.#applyParts(report, now)
    this.#applyHealth(report)
    this.actors.apply(report)
    if (isNewRun || report.calls !== null) this.calls = report.calls
    this.responses = report.responses

    const links = report.links.map((link) => this.#toLinkView(link))
    const processes = report.processes === null ? undefined : { ...report.processes, node: this.#name }
    return { facts: this.#toFacts(report), links, processes }
  }

  /** Returns when a condition started according to the node, or undefined if unknown. See `ConditionStartTimes`. */
  conditionStart(condition: string): number | undefined {
    return Object.hasOwn(this.vitals?.onsets ?? {}, condition) ? this.vitals?.onsets[condition] : undefined
  }

  /** Whether one of the node's connections has neither answered a ping since the given time nor been found silent. */
  hasUnverifiedLink(since: number): boolean {
    return (this.#report?.links ?? []).some(
      ({ silentSince, to, verifiedAt }) => !isCliNode(to) && silentSince === null && (verifiedAt ?? since) < since,
    )
  }

  disconnected(): void {
    this.#previousPubSubs = undefined
    this.#resetCounters()
  }

  /** Returns the values since the last chart column, or undefined if no report has arrived since. */
  column(): Sample['values'] | undefined {
    const [before, reading] = [this.#column, this.#reading]
    this.#column = reading
    if (before === undefined || reading === undefined || reading.at <= before.at) return undefined
    return computeSample(before, reading).values
  }

  #toFacts({ links, node, vitals }: Report): NodeFacts {
    const { actions, creation, listening, loopDelay, memory, os, processes, servesEpmd, versions, visible } = node
    const { rss: total, ...heap } = memory
    const own = node.certificates.map(({ use: _, ...it }): CertificateView => ({ ...it, of: 'own' }))
    const presented = links
      .slice(0, 100)
      .flatMap(({ tls, to }): CertificateView[] =>
        tls?.subject == null || tls.expires === null ? [] : [{ subject: tls.subject, expires: tls.expires, of: to }],
      )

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
      supplies: vitals.supplies,
      listening: listening === null ? [] : [listening],
      servesEpmd,
      certificates: [...own, ...presented],
      traffic: this.#sample === undefined ? null : mapTraffic((key) => rounded(this.#sample?.[key] ?? 0)),
      actions,
    }
  }

  #toLinkView(link: LinkReport): LinkView {
    const { dialled, hidden, isLocal, ours: _, tls, ups, verifiedAt: _verifiedAt, ...same } = link
    return {
      ...same,
      from: this.#name,
      nodeType: hidden === null ? null : hidden ? 'hidden' : 'visible',
      protection: tls !== null ? 'encrypted' : isLocal === null ? null : isLocal ? 'local' : 'plain',
      dialledBy: dialled === null ? null : dialled ? this.#name : same.to,
      traffic: this.#linkRates.get(same.to) ?? null,
      reconnects: Math.max(0, ups - 1),
      tls: tls === null ? null : { protocol: tls.protocol, cipher: tls.cipher, names: tls.names, expires: tls.expires },
    }
  }

  #applyParts({ at, node, pubsubs, stores, topologies }: Report, now: number): void {
    if (topologies !== null) {
      const views = topologies.map((topology) => ({ ...topology, node: this.#name, actions: node.actions }))
      this.topologies = views.sort((a, b) => (a.name < b.name ? -1 : 1))
    }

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
    this.vitals = vitals
  }

  #toKnownPubSub(pubsub: PubSubReport, at: number): KnownPubSub {
    const { droppedBy, engine, name, retained, subscriptions, top, topics } = pubsub
    const before = this.#previousPubSubs?.pubsubs.find((it) => it.name === name)
    const seconds = (at - (this.#previousPubSubs?.at ?? at)) / 1000
    const rate = (count: 'published' | 'received' | 'delivered'): number => {
      return before === undefined ? 0 : perSecond(pubsub[count] - before[count], seconds)
    }

    const counts: PubSubNode = {
      node: this.#name,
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

/** The actors of one node, with rates computed from its consecutive reports. */
class KnownActors {
  classes: readonly (ActorLoad & { readonly name: string })[] = []
  slowest: ActorsReport['slowest'] = []
  #previous: { readonly at: number; readonly turns: ReadonlyMap<string, number> } | undefined

  apply({ actors, at }: Pick<Report, 'actors' | 'at'>): void {
    const previous = this.#previous
    if (at === previous?.at) return

    const { classes } = actors
    const seconds = (at - (previous?.at ?? at)) / 1000
    this.classes = classes.map((it) => ({
      ...it,
      turns: perSecond(it.turns - (previous?.turns.get(it.name) ?? 0), seconds),
    }))
    this.slowest = actors.slowest
    this.#previous = { at, turns: new Map(classes.map(({ name, turns }) => [name, turns])) }
  }
}

function rounded(rate: number): number {
  return Math.round(rate * 10) / 10
}
