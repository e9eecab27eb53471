import { randomBytes } from 'node:crypto'
import { arch, availableParallelism, hostname, platform, release } from 'node:os'
import { resolve } from 'node:path'
import { cpuUsage, pid, versions } from 'node:process'
import type { Timer } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import { readMemoryUsage } from '../../base/heap.ts'
import { isCliNode, isOnThisMachine } from '../../base/node-name.ts'
import { queueCounters } from '../../base/queue-counts.ts'
import { wallClock as systemWallClock } from '../../base/timers.ts'
import { version } from '../../base/version.ts'
import type { Topology } from '../../cluster/topology.ts'
import { isInDeployGrace } from '../../cluster/topology-reports.ts'
import type { PeerInfo } from '../../erlang/peers/peers.ts'
import type { ProcessInfo } from '../../erlang/process/process-info.ts'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LinkInfo } from '../../node/local-node.ts'
import type { PubSub } from '../../pubsub/pubsub.ts'
import type { Store } from '../../store/store.ts'
import {
  type FailureReport,
  type LinkReport,
  MAX_EXPLANATION_LENGTH,
  type NodeReport,
  type ProcessesReport,
  type PubSubReport,
  REPORT_LIMITS,
  REPORT_VERSION,
  type Report,
  type StoreReport,
  type TopologyReport,
  truncateReason,
  type VitalsReport,
} from '../schema/report.ts'
import type { ReportRequest } from '../schema/requests.ts'
import { truncate } from '../schema/shape.ts'
import type { ProcessView, TopicView } from '../schema/view.ts'
import { getAbsenceTracker } from './absences.ts'
import { findBacklogs, formatPid, isInternalProcess, mailboxReports, shownNames } from './backlogs.ts'
import { BusyMeter } from './busy-meter.ts'
import { conditionReports } from './condition-reports.ts'
import { HIGH_LATENCY_MS } from './condition-start-times.ts'
import { runGuarded } from './guard.ts'
import { Journal, JournalWriter } from './journal.ts'
import {
  EventLoopMeter,
  mapTraffic,
  RoundTripMeter,
  SAMPLE_INTERVAL_MS,
  SampleRecorder,
  TrafficMeter,
  WallTime,
} from './meters.ts'
import type { ObservedNode } from './observed-node.ts'
import type { ResourceUsage } from './resource-usage.ts'
import { getVitals, isUnhealthyStore } from './vitals.ts'

/** The node stops recording samples when no report has been requested for this long. */
const SAMPLING_IDLE_TIMEOUT_MS = 15 * 60_000
/** The node stops measuring calls and topics when it has not been watched for this long. */
const BUSY_METER_IDLE_TIMEOUT_MS = 20_000
/** A timer that fires at least this late is recorded as a process stall. */
const STALL_THRESHOLD_MS = 1000
/** The interval between round-trip measurements. */
const ROUND_TRIP_INTERVAL_MS = { watched: 2000, unwatched: 3 * SAMPLE_INTERVAL_MS }

/** One reporter per node, shared by all observatories and peers that request reports. */
const reporters = new WeakMap<ObservedNode, Reporter>()

/** Returns the node's reporter, which is created on first use and closed with the node. */
export function getReporter(node: ObservedNode, wallClock: () => number = systemWallClock): Reporter {
  let reporter = reporters.get(node)
  if (reporter === undefined) {
    reporter = new Reporter(node, wallClock)
    reporters.set(node, reporter)
  }
  return reporter
}

/**
 * Creates the reports of a node: its current state, the events in its journal, and its metrics of the last ten minutes.
 */
export class Reporter {
  readonly node: ObservedNode
  readonly journal: Journal
  readonly times: WallTime
  /** Whether peers may run actions on the node. */
  actions = false
  readonly #run = randomBytes(9).toString('base64url')
  readonly #startedAt: number
  readonly #journalWriter: JournalWriter
  readonly #eventLoop = new EventLoopMeter()
  readonly #recorder = new SampleRecorder()
  readonly #roundTrips: RoundTripMeter
  readonly #busy: BusyMeter
  readonly #traffic = new TrafficMeter()
  #timer: Timer | undefined
  #timerDue = 0
  #requestedAt: number
  #watchedAt = Number.NEGATIVE_INFINITY
  #closed = false

  constructor(node: ObservedNode, wallClock: () => number) {
    const { clock } = internalsOf(node)
    this.node = node
    this.times = new WallTime(clock, wallClock)
    this.journal = new Journal(() => this.times.now)
    this.#journalWriter = new JournalWriter(node, this.journal)
    this.#roundTrips = new RoundTripMeter(node)
    this.#busy = new BusyMeter(node)
    this.#startedAt = this.times.ago(node.age) ?? 0
    this.#requestedAt = clock.now()
    internalsOf(node).closeFirst(() => this.close())
    this.#record()
  }

  report({ parts, run, revision, watched }: ReportRequest): Report {
    this.#requestedAt = internalsOf(this.node).clock.now()
    if (this.#timer === undefined && !this.#closed) this.#record()
    this.#journalWriter.followOpenParts()
    if (watched) {
      this.#watchedAt = this.#requestedAt
      this.#busy.start()
    }

    this.#roundTrips.measure(ROUND_TRIP_INTERVAL_MS[watched ? 'watched' : 'unwatched'])
    const { node, times } = this
    const wants = (part: ReportRequest['parts'][number]): boolean => parts.includes(part)
    const top = wants('processes') ? REPORT_LIMITS.processes : REPORT_LIMITS.mailboxes
    const survey = node.survey({ top, scan: REPORT_LIMITS.scan })
    const links = this.#linkReports()

    this.#recordConditions(survey.top)
    const topologies = wants('topologies') ? node.topologies().map((it) => topologyReport(node, it, times)) : null
    return {
      version: REPORT_VERSION,
      at: times.now,
      run: this.#run,
      node: this.#nodeReport(survey.whole ? survey.messages : null),
      links: links.slice(0, REPORT_LIMITS.links),
      linkCount: links.length,
      topologies: topologies && keepProblems(topologies, REPORT_LIMITS.topologies, (it) => it.errors.length > 0),
      processes: wants('processes') ? processesReport(node, survey.top, times) : null,
      pubsubs: wants('pubsubs') ? node.pubsubs().slice(0, REPORT_LIMITS.pubsubs).map(pubsubReport) : null,
      stores: wants('stores')
        ? keepProblems(node.stores(), REPORT_LIMITS.stores, isUnhealthyStore).map(storeReport)
        : null,
      events: this.journal.since(run === this.#run ? revision : 0, REPORT_LIMITS.events),
      ...absenceReport(node, times),
      failures: failureReports(node, times),
      mailboxes: mailboxReports(survey.top),
      servers: this.#busy.servers(REPORT_LIMITS.busiest),
      topicRates: this.#busy.topics(REPORT_LIMITS.busiest),
      samples: wants('samples') ? [...this.#recorder.samples] : null,
      vitals: vitalsReport(node, times),
      actors: node.actors(),
      calls: wants('calls') ? internalsOf(node).calls.stats.report() : null,
      responses: getVitals(node).responses.report(),
    }
  }

  /** Idempotent. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#timer?.cancel()
    this.#journalWriter.close()
    this.#eventLoop.close()
    this.#busy.stop()
  }

  /** @param mailbox messages in all mailboxes; null if there are too many processes to count them */
  #nodeReport(mailbox: number | null): NodeReport {
    const { node } = this
    const { user, system } = cpuUsage()
    const { rss, heapUsed, heapTotal, external } = readMemoryUsage()
    const { busy, idle } = this.#eventLoop.times
    const { processes, names } = node.counts
    const certificates = node.certificates()

    return {
      name: node.name,
      versions: { tsunagi: version, node: versions.node, v8: versions.v8, openssl: versions.openssl ?? '' },
      visible: node.visible,
      startedAt: this.#startedAt,
      creation: node.creation,
      cpuTime: (user + system) / 1000,
      busyTime: busy,
      idleTime: idle,
      loopDelay: this.#eventLoop.delay ?? null,
      memory: { rss, heapUsed, heapTotal, external },
      processes: { count: processes, names, mailbox },
      os: OS_INFO,
      listening: node.listening === undefined ? null : { ...node.listening, tls: certificates.length > 0 },
      servesEpmd: node.servesEpmd,
      certificates: certificates
        .slice(0, 10)
        .map(({ subject, validFrom, expires, use }) => ({ subject: truncate(subject, 200), validFrom, expires, use })),
      actions: this.actions,
    }
  }

  #linkReports(): LinkReport[] {
    const { linkHighWater } = internalsOf(this.node).limits
    const links = new Map(this.node.links().map((link) => [link.node, link]))
    const peers = this.node.peers().filter(({ node }) => !internalsOf(this.node).clusters.isForeign(node))

    // Connected peers come first, so that they survive if the list is truncated.
    peers.sort((a, b) => Number(b.state === 'connected') - Number(a.state === 'connected'))
    return peers.map((peer) => {
      const link = links.get(peer.node)
      const ends = internalsOf(this.node).linkTo(atom(peer.node))
      return {
        to: peer.node,
        state: peer.state,
        ours: peer.ours,
        hidden: link === undefined ? null : link.nodeType === 'hidden',
        dialled: peer.dialled ?? null,
        upSince: this.times.ago(peer.upFor),
        address: link?.address ?? null,
        isLocal: ends === undefined ? null : isOnThisMachine(ends),
        wantedBy: peer.wantedBy.slice(0, 20).map((it) => truncate(it, 100)),
        ups: peer.ups,
        retryAt: this.times.in(peer.retryIn),
        error: linkError(peer, this.times),
        totals: link === undefined ? null : mapTraffic((key) => link[key]),
        queuedBytes: link?.queuedBytes ?? null,
        full: link !== undefined && link.queuedBytes > linkHighWater,
        rtt: this.#roundTrips.of(peer.node) ?? null,
        silentSince: this.#silentSince(peer.node),
        verifiedAt: this.times.ago(this.#roundTrips.verifiedAgo(peer.node, peer.upFor)),
        tls: tlsReport(link),
      }
    })
  }

  /** Dates the outage from the last data received, not from the first unanswered ping. */
  #silentSince(peer: string): number | null {
    const silence = this.#roundTrips.silence(peer)
    const heardAt = silence === undefined ? undefined : getVitals(this.node).heardAt(peer)
    return heardAt === undefined ? this.times.ago(silence) : this.times.at(heardAt)
  }

  #takeSample(): void {
    const { messages, top, whole } = this.node.survey({ top: REPORT_LIMITS.mailboxes, scan: REPORT_LIMITS.scan })
    this.#recordConditions(top)

    const ups = new Map(this.node.peers().map((peer) => [peer.node, peer.ups]))
    const links = this.node.links()
    this.#traffic.add(links.map((link) => ({ to: link.node, ups: ups.get(link.node) ?? 0, totals: link })))
    this.#recorder.add({
      at: this.times.now,
      node: this.#nodeReport(whole ? messages : null),
      traffic: this.#traffic.total,
      queued: links.reduce((sum, { queuedBytes }) => sum + queuedBytes, 0),
    })

    this.#journalWriter.followOpenParts()
  }

  /** Records a sample and schedules the next one. */
  #record(): void {
    const { clock } = internalsOf(this.node)
    runGuarded(this.node, () => this.#takeSample())
    this.#timer = undefined
    if (clock.now() - this.#watchedAt > BUSY_METER_IDLE_TIMEOUT_MS) this.#busy.stop()
    if (clock.now() - this.#requestedAt > SAMPLING_IDLE_TIMEOUT_MS) return

    this.#timerDue = clock.now() + SAMPLE_INTERVAL_MS
    this.#timer = clock.after(SAMPLE_INTERVAL_MS, () => {
      runGuarded(this.node, () => this.#checkForStall(clock.now() - this.#timerDue))
      this.#record()
    })
  }

  #recordConditions(top: readonly ProcessInfo[]): void {
    const { clock } = internalsOf(this.node)
    const conditions = [...findBacklogs(this.node, top)]
    for (const { node } of this.node.links()) {
      if ((this.#roundTrips.of(node)?.last ?? 0) > HIGH_LATENCY_MS) conditions.push(`distant ${node}`)
    }
    getVitals(this.node).onsets.note(conditions, clock.now())
  }

  #checkForStall(delayMs: number): void {
    if (delayMs < STALL_THRESHOLD_MS) return
    const { name } = this.node
    const reason = `a timer fired ${(delayMs / 1000).toFixed(1)} s late`
    this.journal.add({ kind: 'standstill', severity: 'warning', peer: name, text: `${name} was unresponsive`, reason })
  }
}

const OS_INFO = {
  host: hostname(),
  platform: platform(),
  release: release(),
  arch: arch(),
  cpus: availableParallelism(),
  pid,
}

/** Truncates a list for a report. Healthy items are dropped first, so that the limit hides no problem. */
function keepProblems<T>(items: readonly T[], limit: number, isProblem: (item: T) => boolean): readonly T[] {
  if (items.length <= limit) return items
  return [...items.filter(isProblem), ...items.filter((it) => !isProblem(it))].slice(0, limit)
}

function absenceReport(node: ObservedNode, times: WallTime): Pick<Report, 'departures' | 'refusals'> {
  const { departures, refusals } = getAbsenceTracker(node)
  const wallTime = (at: number): number => times.at(at)
  return {
    departures: keepProblems(departures, REPORT_LIMITS.departures, ({ left }) => !left).map((it) => {
      const heardAt = getVitals(node).heardAt(it.node)
      return { ...it, at: wallTime(it.at), heardAt: heardAt === undefined ? null : wallTime(heardAt) }
    }),
    refusals: refusals.map(({ at, node, reason }) => ({ node, at: wallTime(at), reason: truncateReason(reason) })),
  }
}

function vitalsReport(node: ObservedNode, times: WallTime): VitalsReport {
  const { blocking, clockSetAt, losses, onsets, relapses, shortages, supplies } = getVitals(node)
  const { lastedMs, longestMs, share } = blocking
  const path = (it: ResourceUsage): string => truncate(it.path, 300)
  const period = (it: { readonly firstAt: number; readonly lastAt: number }) => {
    return { firstAt: times.at(it.firstAt), lastAt: times.at(it.lastAt) }
  }

  return {
    clockSetAt: times.at(clockSetAt),
    onsets: Object.fromEntries(Array.from(onsets.all, ([condition, at]) => [truncate(condition, 320), times.at(at)])),
    supplies: supplies.slice(0, REPORT_LIMITS.supplies).map((it) => ({ ...it, path: path(it) })),
    shortages: shortages.slice(0, REPORT_LIMITS.supplies).map((it) => {
      const fullAt = it.fullAt === undefined ? null : times.at(it.fullAt)
      return { ...it, path: path(it), since: times.at(it.since), fullAt }
    }),
    losses: losses.slice(0, REPORT_LIMITS.losses).map((it) => {
      return { ...it, ...period(it), topic: it.topic === null ? null : truncateReason(it.topic) }
    }),
    relapses: relapses.slice(0, REPORT_LIMITS.relapses).map((it) => {
      return { ...it, ...period(it), subject: truncate(it.subject, 300), until: times.at(it.until) }
    }),
    conditions: conditionReports(node.conditions.list(), times),
    notices: conditionReports(node.conditions.notices(), times),
    blocking: { longestMs, share, since: times.ago(lastedMs) },
  }
}

function failureReports(node: ObservedNode, times: WallTime): FailureReport[] {
  const { clock, processes } = internalsOf(node)
  const failures = processes.failures.current(clock.now())
  return keepProblems(failures, REPORT_LIMITS.failures, ({ gaveUp }) => gaveUp).map((it) => ({
    ...it,
    reason: truncateReason(it.reason),
    firstAt: times.at(it.firstAt),
    lastAt: times.at(it.lastAt),
  }))
}

function tlsReport(link: LinkInfo | undefined): LinkReport['tls'] {
  if (link?.tls === undefined) return null
  const { cipher, peer, protocol } = link.tls
  return {
    protocol,
    cipher,
    subject: peer === undefined ? null : truncate(peer.subject, 200),
    names: (peer?.names ?? []).slice(0, 20).map((name) => truncate(name, 200)),
    expires: peer?.expires ?? null,
  }
}

/** The last failed connection attempt, or else the reason the last link was lost. */
function linkError({ error, lost }: PeerInfo, times: WallTime): LinkReport['error'] {
  const at = times.ago(lost?.ago)
  if (error !== undefined) return { code: error.code, reason: truncateReason(error.reason), at }
  if (lost === undefined) return null
  return { code: lost.reason, reason: `the connection was lost: ${lost.reason}`, at }
}

function topologyReport(node: ObservedNode, topology: Topology, times: WallTime): TopologyReport {
  const { lastError, lastResult, name, schedule, state } = topology
  const up = new Set(node.nodes())
  const found = topology.nodes().filter((it) => !internalsOf(node).clusters.isForeign(it))
  const connected = found.filter((it) => up.has(it))
  const missing = found.filter((it) => !up.has(it))
  const errors = lastError === undefined ? (lastResult?.errors ?? []) : [lastError.cause ?? lastError]
  // A node without peers may be cut off, so it gets no grace period.
  const isExcused = isInDeployGrace(topology) && ![...up].every(isCliNode)

  return {
    name: truncate(name, 200),
    strategy: truncate(schedule.strategy, 100),
    mode: schedule.mode,
    state: state === 'paused' ? 'paused' : 'running',
    interval: Number.isFinite(schedule.interval) ? schedule.interval : null,
    refreshedAt: times.ago(schedule.refreshedAgo),
    nextAt: times.in(schedule.nextIn),
    found: found.slice(0, REPORT_LIMITS.names),
    connected: connected.slice(0, REPORT_LIMITS.names),
    missing: missing.slice(0, REPORT_LIMITS.names).map((it) => {
      const error = node.lastError(it)
      return { node: it, reason: error === undefined ? null : truncateReason(error.reason) }
    }),
    counts: { found: found.length, connected: connected.length, missing: missing.length },
    errors: isExcused ? [] : errors.slice(0, 10).map((error) => truncateReason(errorMessage(error))),
    rejected: (lastResult?.rejected ?? []).slice(0, 10).map(({ value, reason }) => ({
      value: truncate(value, 200),
      reason: truncateReason(reason),
    })),
  }
}

function processesReport(node: ObservedNode, top: readonly ProcessInfo[], times: WallTime): ProcessesReport {
  const names = shownNames(node)
  return {
    count: node.counts.processes,
    names: names.slice(0, REPORT_LIMITS.registered),
    nameCount: names.length,
    top: top.filter((info) => !isInternalProcess(info)).map((info) => processReport(info, times)),
  }
}

export function processReport(info: ProcessInfo, times: WallTime): ProcessView {
  const { pid, name, age, kind, mailboxLength, mailboxBytes, dropped, links, monitors, monitoredBy, trapExit } = info
  return {
    pid: formatPid(pid),
    name: name ?? null,
    kind,
    mailboxLength,
    mailboxBytes,
    dropped,
    links,
    monitors,
    monitoredBy,
    // `age` is in whole seconds, so the start time is rounded to seconds to be the same in each report.
    startedAt: Math.round((times.ago(age * 1000) ?? 0) / 1000) * 1000,
    trapExit,
  }
}

function pubsubReport(pubsub: PubSub): PubSubReport {
  const { delivered, dropped, published, received, retained, subscriptions, topics } = pubsub.stats
  return {
    name: pubsub.name,
    engine: pubsub.engine,
    subscriptions,
    topics,
    published,
    received,
    delivered,
    droppedBy: { ...dropped },
    retained,
    top: findTopics(pubsub, REPORT_LIMITS.scan).slice(0, REPORT_LIMITS.topics),
  }
}

/** The matches among the first `scan` topics, those with the most subscriptions first. */
export function findTopics(pubsub: PubSub, scan: number, filter?: string): Omit<TopicView, 'nodes'>[] {
  const found: Omit<TopicView, 'nodes'>[] = []
  let scanned = 0
  for (const { topic, pattern, subscriptions } of pubsub.topics()) {
    if (++scanned > scan) break
    if (filter !== undefined && !topic.toLowerCase().includes(filter)) continue
    found.push({ topic: truncate(topic, 300), pattern, subscribers: subscriptions })
  }
  return found.sort((a, b) => b.subscribers - a.subscribers || (a.topic < b.topic ? -1 : 1))
}

function storeReport(store: Store): StoreReport {
  const { role, loader, epoch, excluded = [], failure, missing, sequence, server, size, voters } = store.status
  const functions = store.functions.list()

  // Locks last, because there can be many.
  const roles = [...store.roles].sort((a, b) => Number(a.kind === 'lock') - Number(b.kind === 'lock'))
  return {
    name: store.name,
    engine: store.engine,
    server: server === undefined ? null : truncateReason(server.address),
    keep: store.keep,
    role,
    loader: loader ?? null,
    epoch,
    sequence,
    size,
    members: store.members.slice(0, REPORT_LIMITS.names),
    voters: voters?.slice(0, REPORT_LIMITS.names) ?? null,
    counts: store.stats,
    functions: functions.slice(0, REPORT_LIMITS.functions).map(({ name, version, hash, state, error }) => ({
      name: truncate(name, 255),
      version: version === undefined ? '' : String(version),
      hash,
      state,
      error: error === undefined ? null : truncate(error.message, 300),
    })),
    functionCount: functions.length,
    missing: missing === undefined ? null : truncate(missing, MAX_EXPLANATION_LENGTH),
    isSplit: failure?.code === 'ERR_STORE_SPLIT',
    diskError: diskErrorReport(store),
    roles: roles
      .slice(0, REPORT_LIMITS.roles)
      .map((role) => ({ ...role, name: truncate(role.name, 255), concurrency: role.concurrency ?? null })),
    roleCount: roles.length,
    queues: queueReports(store),
    excluded: excluded.slice(0, 10).map(({ node, reason }) => ({ node, reason: truncateReason(reason) })),
  }
}

/** The queues with the most waiting jobs. */
function queueReports(store: Store): StoreReport['queues'] {
  const queues = queueCounters
    .get(store)?.()
    .sort((a, b) => b.waiting - a.waiting)
  return queues?.slice(0, REPORT_LIMITS.queues).map((it) => ({ ...it, name: truncate(it.name, 255) })) ?? null
}

function diskErrorReport({ directory = '', status: { failure } }: Store): StoreReport['diskError'] {
  if (failure?.code !== 'ERR_STORE_DISK') return null
  const { code = '' } = (failure.cause ?? {}) as NodeJS.ErrnoException
  return { directory: truncateReason(resolve(directory)), code }
}
