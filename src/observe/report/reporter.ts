import { randomBytes } from 'node:crypto'
import { arch, availableParallelism, hostname, platform, release } from 'node:os'
import { resolve } from 'node:path'
import { performance } from 'node:perf_hooks'
import { cpuUsage, pid, versions } from 'node:process'
import type { Timer } from '../../base/clock.ts'
import type { ActiveCondition, ActiveNotice } from '../../base/conditions.ts'
import { errorMessage } from '../../base/errors.ts'
import { readMemoryUsage } from '../../base/heap.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isCliNode, isOnThisMachine } from '../../base/node-name.ts'
import { queueCounters } from '../../base/queue-counts.ts'
import { wallClock as systemWallClock } from '../../base/timers.ts'
import { version } from '../../base/version.ts'
import type { Topology } from '../../cluster/topology.ts'
import { isInDeployGrace } from '../../cluster/topology-reports.ts'
import type { PeerInfo } from '../../erlang/peers/peers.ts'
import type { ProcessInfo } from '../../erlang/process/process-info.ts'
import { CALL_OUTCOMES } from '../../erlang/process/response-times.ts'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { PubSub } from '../../pubsub/pubsub.ts'
import type { Store } from '../../store/store.ts'
import { storeInternals } from '../../store/store-impl.ts'
import {
  type LinkReport,
  type NodeReport,
  type ProcessesReport,
  type PubSubReport,
  REPORT_LIMITS,
  REPORT_VERSION,
  type Report,
  reportShape,
  type StoreReport,
  type TopologyReport,
  type VitalsReport,
} from '../schema/report.ts'
import type { ReportRequest } from '../schema/requests.ts'
import { type Draft, truncate } from '../schema/shape.ts'
import type { ProcessView, TopicView } from '../schema/view.ts'
import { getAbsenceTracker } from './absences.ts'
import { findBacklogs, formatPid, isInternalProcess, mailboxReports, shownNames } from './backlogs.ts'
import { BusyMeter } from './busy-meter.ts'
import { HIGH_LATENCY_MS } from './condition-start-times.ts'
import { runGuarded } from './guard.ts'
import { Journal, JournalWriter } from './journal.ts'
import { EventLoopMeter, RoundTripMeter, SAMPLE_INTERVAL_MS, SampleRecorder, TrafficMeter, WallTime } from './meters.ts'
import type { ObservedNode } from './observed-node.ts'
import { interleaveKinds } from './page-order.ts'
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
  return getOrAdd(reporters, node, () => new Reporter(node, wallClock))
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

  /** The report passes through its own shape, which alone decides how long each string and list may be. */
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
    const { responses, servedCalls } = getVitals(node)
    const { seconds, targets } = responses.report()
    const draft: Draft<Report> = {
      version: REPORT_VERSION,
      at: times.now,
      run: this.#run,
      node: this.#nodeReport(survey.whole ? survey.messages : null),
      links,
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
      samples: wants('samples') ? this.#recorder.samples : null,
      vitals: vitalsReport(node, times),
      actors: node.actors(),
      calls: wants('calls') ? servedCalls.report() : null,
      responses: { seconds, targets: targets.filter((it) => CALL_OUTCOMES.some((outcome) => it[outcome] > 0)) },
    }
    return reportShape(draft, '')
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
    const { active, idle } = performance.eventLoopUtilization()
    const { processes, names } = node.counts
    const certificates = node.certificates()

    return {
      name: node.name,
      versions: { tsunagi: version, node: versions.node, v8: versions.v8, openssl: versions.openssl ?? '' },
      visible: node.visible,
      startedAt: this.#startedAt,
      creation: node.creation,
      cpuTime: (user + system) / 1000,
      busyTime: active,
      idleTime: idle,
      loopDelay: this.#eventLoop.delay ?? null,
      memory: readMemoryUsage(),
      processes: { count: processes, names, mailbox },
      os: OS_INFO,
      listening: node.listening === undefined ? null : { ...node.listening, tls: certificates.length > 0 },
      servesEpmd: node.servesEpmd,
      certificates,
      actions: this.actions,
    }
  }

  #linkReports(): Draft<LinkReport>[] {
    const { linkHighWater } = internalsOf(this.node).limits
    const links = new Map(this.node.links().map((link) => [link.node, link]))
    const peers = this.node.peers().filter(({ node }) => !internalsOf(this.node).clusters.isForeign(node))

    // Connected peers come first, so that they survive if the list is truncated.
    peers.sort((a, b) => Number(b.state === 'connected') - Number(a.state === 'connected'))
    return peers.map((peer) => {
      const link = links.get(peer.node)
      const ends = internalsOf(this.node).linkTo(atom(peer.node))
      return {
        ...peer,
        to: peer.node,
        hidden: link && link.nodeType === 'hidden',
        upSince: this.times.ago(peer.upFor),
        address: link?.address,
        isLocal: ends && isOnThisMachine(ends),
        retryAt: this.times.in(peer.retryIn),
        error: linkError(peer, this.times),
        totals: link,
        queuedBytes: link?.queuedBytes,
        full: link !== undefined && link.queuedBytes > linkHighWater,
        rtt: this.#roundTrips.of(peer.node),
        silentSince: this.#silentSince(peer.node),
        verifiedAt: this.times.ago(this.#roundTrips.verifiedAgo(peer.node, peer.upFor)),
        tls: link?.tls && { names: [], ...link.tls.peer, ...link.tls },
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

    const dueAt = clock.now() + SAMPLE_INTERVAL_MS
    this.#timer = clock.after(SAMPLE_INTERVAL_MS, () => {
      runGuarded(this.node, () => this.#checkForStall(clock.now() - dueAt))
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

function absenceReport(node: ObservedNode, times: WallTime): Draft<Pick<Report, 'departures' | 'refusals'>> {
  const { departures, refusals } = getAbsenceTracker(node)
  return {
    departures: keepProblems(departures, REPORT_LIMITS.departures, ({ left }) => !left).map((it) => {
      const heardAt = getVitals(node).heardAt(it.node)
      return { ...it, at: times.at(it.at), heardAt: heardAt === undefined ? null : times.at(heardAt) }
    }),
    refusals: refusals.map((it) => ({ ...it, at: times.at(it.at) })),
  }
}

function vitalsReport(node: ObservedNode, times: WallTime): Draft<VitalsReport> {
  const { blocking, clockSetAt, losses, onsets, relapses, shortages, supplies } = getVitals(node)
  const convert = (all: readonly (ActiveCondition | ActiveNotice)[]) =>
    interleaveKinds(all).map((it) => ({ ...it, since: times.at(it.since) }))

  return {
    clockSetAt: times.at(clockSetAt),
    onsets: Object.fromEntries(Array.from(onsets.all, ([condition, at]) => [condition, times.at(at)])),
    supplies,
    shortages: shortages.map((it) => {
      return { ...it, since: times.at(it.since), fullAt: it.fullAt === undefined ? null : times.at(it.fullAt) }
    }),
    losses: losses.map((it) => withPeriod(it, times)),
    relapses: relapses.map((it) => ({ ...withPeriod(it, times), until: times.at(it.until) })),
    conditions: convert(node.conditions.list()),
    notices: convert(node.conditions.notices()),
    blocking: { ...blocking, since: times.ago(blocking.lastedMs) },
  }
}

function failureReports(node: ObservedNode, times: WallTime): Report['failures'] {
  const { clock, processes } = internalsOf(node)
  const failures = processes.failures.current(clock.now())
  return keepProblems(failures, REPORT_LIMITS.failures, ({ gaveUp }) => gaveUp).map((it) => withPeriod(it, times))
}

/** Converts the start and the end of a period to timestamps. */
function withPeriod<T extends { readonly firstAt: number; readonly lastAt: number }>(it: T, times: WallTime): T {
  return { ...it, firstAt: times.at(it.firstAt), lastAt: times.at(it.lastAt) }
}

/** The last failed connection attempt, or else the reason the last link was lost. */
function linkError({ error, lost }: PeerInfo, times: WallTime): LinkReport['error'] {
  const at = times.ago(lost?.ago)
  if (error !== undefined) return { code: error.code, reason: error.reason, at }
  if (lost === undefined) return null
  return { code: lost.reason, reason: `the connection was lost: ${lost.reason}`, at }
}

function topologyReport(node: ObservedNode, topology: Topology, times: WallTime): Draft<TopologyReport> {
  const { lastError, lastResult, name, schedule, state } = topology
  const up = new Set(node.nodes())
  const found = topology.nodes().filter((it) => !internalsOf(node).clusters.isForeign(it))
  const connected = found.filter((it) => up.has(it))
  const missing = found.filter((it) => !up.has(it))
  const errors = lastError === undefined ? (lastResult?.errors ?? []) : [lastError.cause ?? lastError]
  // A node without peers may be cut off, so it gets no grace period.
  const isExcused = isInDeployGrace(topology) && ![...up].every(isCliNode)

  return {
    name,
    strategy: schedule.strategy,
    mode: schedule.mode,
    state: state === 'paused' ? 'paused' : 'running',
    interval: Number.isFinite(schedule.interval) ? schedule.interval : null,
    refreshedAt: times.ago(schedule.refreshedAgo),
    nextAt: times.in(schedule.nextIn),
    found,
    connected,
    missing: missing.map((it) => ({ node: it, reason: node.lastError(it)?.reason })),
    counts: { found: found.length, connected: connected.length, missing: missing.length },
    errors: isExcused ? [] : errors.map((error) => errorMessage(error)),
    rejected: lastResult?.rejected ?? [],
  }
}

function processesReport(node: ObservedNode, top: readonly ProcessInfo[], times: WallTime): ProcessesReport {
  const names = shownNames(node)
  const shown = top.filter((info) => !isInternalProcess(info)).map((info) => processReport(info, times))
  return { count: node.counts.processes, names, nameCount: names.length, top: shown }
}

export function processReport({ age, name, pid, ...counts }: ProcessInfo, times: WallTime): ProcessView {
  // `age` is in whole seconds, so the start time is rounded to seconds to be the same in each report.
  const startedAt = Math.round((times.ago(age * 1000) ?? 0) / 1000) * 1000
  return { pid: formatPid(pid), name: name ?? null, ...counts, startedAt }
}

function pubsubReport(pubsub: PubSub): PubSubReport {
  const { engine, name, stats } = pubsub
  return { ...stats, name, engine, droppedBy: { ...stats.dropped }, top: findTopics(pubsub, REPORT_LIMITS.scan) }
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

function storeReport(store: Store): Draft<StoreReport> {
  const { directory = '', engine, keep, members, name, stats, status } = store
  const { excluded = [], failure, server } = status
  const functions = store.functions.list()
  // Locks last, because there can be many.
  const roles = [...store.roles].sort((a, b) => Number(a.kind === 'lock') - Number(b.kind === 'lock'))
  const queues = queueCounters.get(store)?.()
  const { code = '' } = (failure?.cause ?? {}) as NodeJS.ErrnoException
  const internals = storeInternals(store)
  const hiddenKeys = keep === 'none' ? 0 : internals.core.engine.status().size - status.size

  return {
    ...status,
    serviceKeys: Math.max(0, hiddenKeys - internals.roles.size - functions.length),
    name,
    engine,
    server: server?.address,
    keep,
    members,
    counts: stats,
    functions: functions.map((it) => ({ ...it, version: String(it.version ?? ''), error: it.error?.message })),
    functionCount: functions.length,
    isSplit: failure?.code === 'ERR_STORE_SPLIT',
    diskError: failure?.code === 'ERR_STORE_DISK' ? { directory: resolve(directory), code } : null,
    roles,
    roleCount: roles.length,
    queues: queues?.sort((a, b) => b.waiting - a.waiting),
    excluded,
  }
}
