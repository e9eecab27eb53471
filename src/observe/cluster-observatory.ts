import { randomBytes } from 'node:crypto'
import { withoutContext } from '../base/async-context.ts'
import type { Timer } from '../base/clock.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { callSafely } from '../base/events.ts'
import { withNode } from '../base/node-argument.ts'
import { boolean, fn, rejectUnknownOptions } from '../base/options.ts'
import { isPromiseLike } from '../base/promise-like.ts'
import { wallClock as systemWallClock } from '../base/timers.ts'
import { internalsOf } from '../node/internals.ts'
import { ClusterModel, OddPairDetector } from './model/cluster-model.ts'
import type { KnownNode } from './model/known-node.ts'
import { NodePoller } from './model/node-poller.ts'
import { redactActionResult, redactPage, redactReport, tokenNeededError } from './model/redaction.ts'
import { RequestRouter } from './model/request-router.ts'
import { createNameFormatter } from './problems/finding.ts'
import { hasUnhealthyStore } from './problems/store-problems.ts'
import { VerdictWriter } from './problems/verdict.ts'
import { runGuarded } from './report/guard.ts'
import { UNRESPONSIVE_AFTER_MS } from './report/meters.ts'
import type { ObservedNode } from './report/observed-node.ts'
import { getReporter, type Reporter } from './report/reporter.ts'
import type {
  Action,
  ActionResult,
  Observatory,
  Page,
  PageOf,
  PageQuery,
  TailMessage,
  Update,
} from './schema/observatory.ts'
import { PROBLEM_DEFINITIONS } from './schema/problem-kinds.ts'
import type { Report, Sample } from './schema/report.ts'
import type { Part } from './schema/requests.ts'
import type { ChartColumn, SectionName, TimelineEvent, Verdict, View } from './schema/view.ts'
import { CHART_STEP_MS, Charts } from './sections/charts.ts'
import { SECTIONS, Sections } from './sections/sections.ts'
import { Timeline } from './sections/timeline.ts'

/** Options of {@link openObservatory}. */
export interface ObservatoryOptions {
  /**
   * Allows viewers to ping, connect and disconnect nodes, and to refresh, pause and resume topologies. Default false.
   */
  readonly actions?: boolean | undefined
  /** Allows viewers to read the messages of topics. Default true. */
  readonly tail?: boolean | undefined
  /** Returns milliseconds since 1970. Default: `Date.now`. */
  readonly wallClock?: (() => number) | undefined
}

/** The polling interval, with and without listeners. */
const POLL_INTERVAL_MS = { watched: 1000, unwatched: 5000 }
/** In larger clusters the polling interval grows proportionally, because each node reports a link to every peer. */
const MAX_NODES_AT_FULL_RATE = 40
/** The polling interval for BEAM nodes. */
const BEAM_POLL_INTERVAL_MS = { watched: 2000, unwatched: 10_000 }
/** The interval between polls that request every part of the report, including parts that no listener needs. */
const FULL_REPORT_INTERVAL_MS = { watched: 10_000, unwatched: 30_000 }
/** Listeners get an update once all nodes have responded, or after this timeout. */
const ROUND_TIMEOUT_MS = 400
/** The delay before a local event is published, or before an out-of-schedule polling round starts. */
const DEBOUNCE_MS = 100

const ALL_PARTS: readonly Part[] = ['topologies', 'processes', 'pubsubs', 'stores', 'calls']

/** The optional report part that each section needs, if any. */
const PART_BY_SECTION: Readonly<Partial<Record<SectionName, Part>>> = {
  discovery: 'topologies',
  processes: 'processes',
  pubsub: 'pubsubs',
  store: 'stores',
  calls: 'calls',
}

/**
 * Observes the whole cluster from a node: every second while the observatory has listeners, otherwise every five
 * seconds. Tsunagi nodes report their own state, unless started with `observable: false`; BEAM nodes are queried by
 * `rpc`. The observatory closes with the node.
 *
 * @param node the node returned by `startNode`. If you pass a promise, the result is also a promise
 * @throws OptionError; TsunagiError `ERR_CLOSED`
 * @example
 * const observatory = openObservatory(node)
 * console.log(observatory.section('overview').verdict.sentence)
 */
export function openObservatory(node: Promise<ObservedNode>, options?: ObservatoryOptions): Promise<Observatory>
/** Observes the whole cluster from a node that has already started. The observatory closes with the node. */
export function openObservatory(node: ObservedNode, options?: ObservatoryOptions): Observatory
export function openObservatory(
  node: ObservedNode | Promise<ObservedNode>,
  options: ObservatoryOptions = {},
): Observatory | Promise<Observatory> {
  if (isPromiseLike(node)) return withNode(node, (node) => openObservatory(node, options))
  rejectUnknownOptions(options, ['actions', 'tail', 'wallClock'])
  if (options.wallClock !== undefined) fn(options.wallClock, 'wallClock')
  return createObservatory(node, options, false)
}

/** @param isRedacted whether to hide what only a dashboard with a token shows; see `model/redaction.ts` */
export function createObservatory(node: ObservedNode, options: ObservatoryOptions, isRedacted: boolean): Observatory {
  if (node.closed) throw new TsunagiError('ERR_CLOSED', `the node ${node.name} is closed`)
  return withoutContext(() => new ClusterObservatory(node, options, isRedacted))
}

/**
 * In each polling round, the {@link NodePoller} asks all nodes for reports, which update the {@link ClusterModel}, the
 * timeline and the charts. Followers then get the sections that have changed.
 */
class ClusterObservatory implements Observatory {
  readonly self: string
  readonly actions: boolean
  readonly tails: boolean
  readonly #node: ObservedNode
  readonly #isRedacted: boolean
  readonly #reporter: Reporter
  readonly #model: ClusterModel
  readonly #timeline: Timeline
  readonly #charts: Charts
  readonly #pairs = new OddPairDetector()
  readonly #verdicts = new VerdictWriter()
  readonly #poller: NodePoller
  readonly #requests: RequestRouter
  readonly #sections: Sections
  readonly #followers = new UpdateFollowers()
  readonly #stop: (() => void)[]
  readonly #openedAt: number
  #verdict: Verdict
  #nextRound: Timer | undefined
  #roundTimeout: Timer | undefined
  #pendingUpdate: Timer | undefined
  #nextRoundAt = 0
  #allPartsAt = Number.NEGATIVE_INFINITY
  #columnAt: number
  #closed = false

  constructor(
    node: ObservedNode,
    { actions = false, tail = true, wallClock = systemWallClock }: ObservatoryOptions,
    isRedacted: boolean,
  ) {
    this.actions = boolean(actions, 'actions')
    this.tails = boolean(tail, 'tail') && !isRedacted
    this.#isRedacted = isRedacted
    this.self = node.name
    this.#node = node
    this.#reporter = getReporter(node, wallClock)

    const now = this.#now
    this.#openedAt = now
    this.#model = new ClusterModel(node.name, now, (name) => internalsOf(node).clusters.isForeign(name))
    this.#timeline = new Timeline(now, 1000, (name) => createNameFormatter(this.#model)(name))
    this.#charts = new Charts(now)
    this.#columnAt = internalsOf(node).clock.now()

    this.#poller = new NodePoller(node, () => this.#now, {
      isRedacted,
      onReport: (known, report) => this.#recordHistory(known, report),
      onPeerChange: (known, peer, isUp) => this.#recordPeerChange(known, peer, isUp),
    })
    this.#requests = new RequestRouter(this.#model, this.#reporter, this.#poller.options)

    this.#reportSelf(ALL_PARTS)
    this.#verdict = this.#verdicts.write(this.#model, this.#pairs.pairs, now)
    const instance = randomBytes(9).toString('base64url')
    this.#sections = new Sections({
      model: this.#model,
      pairs: this.#pairs,
      timeline: this.#timeline,
      charts: this.#charts,
      overview: () => ({
        at: this.#now,
        instance,
        actions: this.actions,
        tail: this.tails,
        ...(isRedacted && { redacted: true }),
        interval: this.#interval,
        verdict: this.#verdict,
      }),
    })

    this.#stop = [
      this.#reporter.journal.follow(() => this.#updateSoon()),
      internalsOf(node).closeFirst(() => this.close()),
    ]

    this.#runRound()
  }

  section<K extends SectionName>(name: K): View[K] {
    return this.#sections.get(name)
  }

  follow(listener: (update: Update) => void, sections?: readonly SectionName[]): () => void {
    const isFirst = this.#followers.size === 0
    const stop = this.#followers.add(listener, sections)
    if (isFirst || this.#followers.parts.length > 0) this.#pollSoon()
    return stop
  }

  since(cursor: number): readonly TimelineEvent[] {
    return this.#timeline.since(cursor)
  }

  page<Q extends PageQuery>(query: Q): Promise<PageOf<Q>> {
    const getPage = (given: PageQuery): Promise<Page<unknown>> => this.#requests.page(given)
    return (this.#isRedacted ? redactPage(query, getPage) : getPage(query)) as Promise<PageOf<Q>>
  }

  async act(action: Action, by = 'dashboard'): Promise<ActionResult> {
    if (!this.actions) throw new TsunagiError('ERR_UNSUPPORTED', 'actions are disabled; see the `actions` option')
    const result = await this.#requests.act(action, by)
    this.#pollSoon()
    return this.#isRedacted ? redactActionResult(result) : result
  }

  tail(pubsub: string, topic: string, listener: (message: TailMessage) => void): () => void {
    if (this.#isRedacted) throw tokenNeededError()
    if (!this.tails) throw new TsunagiError('ERR_UNSUPPORTED', 'tails are disabled; see the `tail` option')
    if (this.#closed) throw new TsunagiError('ERR_CLOSED', 'the observatory is closed')
    return this.#requests.tail(pubsub, topic, listener)
  }

  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    for (const timer of [this.#nextRound, this.#roundTimeout, this.#pendingUpdate]) timer?.cancel()
    for (const stop of this.#stop) stop()
    this.#poller.close()
    this.#requests.close()
    this.#followers.clear()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  get #now(): number {
    return this.#reporter.times.now
  }

  get #pollMode(): 'watched' | 'unwatched' {
    return this.#followers.size > 0 ? 'watched' : 'unwatched'
  }

  get #interval(): number {
    return Math.round(POLL_INTERVAL_MS[this.#pollMode] * Math.max(1, this.#model.size / MAX_NODES_AT_FULL_RATE))
  }

  /** Asks all nodes for reports and schedules the next round. */
  #runRound(): void {
    if (this.#closed) return
    runGuarded(this.#node, () => this.#pollNodes())
    this.#schedule(this.#interval)
  }

  #pollNodes(): void {
    const { clock } = internalsOf(this.#node)
    const now = clock.now()
    const pollMode = this.#pollMode

    // Rounds can come slightly early.
    const wantsAll = now - this.#allPartsAt >= FULL_REPORT_INTERVAL_MS[pollMode] * 0.9
    if (wantsAll) this.#allPartsAt = now

    const parts = wantsAll ? ALL_PARTS : [...new Set([...this.#followers.parts, ...this.#partsWithProblems()])]
    runGuarded(this.#node, () => this.#reportSelf(parts))
    const poll = { parts, watched: pollMode === 'watched', beamInterval: BEAM_POLL_INTERVAL_MS[pollMode] }
    const polls = Array.from(this.#model.nodes, (known) => this.#poller.poll(known, poll))
    void Promise.all(polls).then(() => this.#update())
    this.#roundTimeout?.cancel()
    this.#roundTimeout = clock.after(ROUND_TIMEOUT_MS, () => this.#update())
  }

  /**
   * Returns the report parts that show a problem. They are polled every round to confirm it and to clear it promptly.
   */
  #partsWithProblems(): Part[] {
    const nodes = [...this.#model.nodes]
    const parts: Part[] = nodes.some(hasUnhealthyStore) ? ['stores'] : []
    if (nodes.some(({ reports }) => reports.topologies.some(({ errors }) => errors.length > 0)))
      parts.push('topologies')
    return parts
  }

  #schedule(ms: number): void {
    const { clock } = internalsOf(this.#node)
    this.#nextRound?.cancel()
    this.#nextRoundAt = clock.now() + ms
    this.#nextRound = clock.after(ms, () => this.#runRound())
  }

  /** Moves the next polling round forward, because a viewer is waiting for data. */
  #pollSoon(): void {
    if (this.#closed || this.#nextRoundAt - internalsOf(this.#node).clock.now() <= DEBOUNCE_MS) return
    this.#schedule(DEBOUNCE_MS)
  }

  /** Publishes an event on this node without waiting for the next round. */
  #updateSoon(): void {
    if (this.#closed || this.#pendingUpdate !== undefined) return
    this.#pendingUpdate = internalsOf(this.#node).clock.after(DEBOUNCE_MS, () => {
      this.#pendingUpdate = undefined
      runGuarded(this.#node, () => this.#reportSelf([]))
      this.#update()
    })
  }

  #reportSelf(parts: readonly Part[]): void {
    const { self } = this.#model
    const question = { parts, ...self.reports.lastEvent, watched: this.#pollMode === 'watched' }
    const whole = this.#reporter.report(question)
    const report = this.#isRedacted ? redactReport(whole) : whole
    self.applyReport(report, this.#now)
    this.#recordHistory(self, report)
    this.#model.update(this.#now)
  }

  /** Adds the events and samples of a report to the timeline and the charts. */
  #recordHistory(known: KnownNode, { events, run, samples }: Report): void {
    for (const event of events) this.#timeline.add(known.name, run, event)
    if (samples !== null) this.#charts.fill(known.name, samples)
  }

  /** BEAM nodes keep no journal, so their events are derived from changes in their connections. */
  #recordPeerChange(known: KnownNode, peer: string, isUp: boolean): void {
    if (internalsOf(this.#node).clusters.isForeign(peer)) return
    const text = isUp ? `${peer} is up` : `${peer} is down`
    const kind = isUp ? 'node-up' : 'node-down'
    this.#timeline.note(known.name, this.#now, { kind, severity: isUp ? 'good' : 'error', peer, text })
  }

  /** Adds new and resolved problems to the timeline, unless the nodes already report them as events. */
  #recordProblems(): void {
    for (const { at, isOver, problem } of this.#verdicts.takeChanges()) {
      const { kind, level, nodes, reason, what } = problem
      if (PROBLEM_DEFINITIONS[kind].inJournal === true) continue
      const severity = isOver ? 'good' : level === 'alarm' ? 'error' : 'warning'
      const details = isOver ? { text: `resolved: ${what}` } : { text: what, reason }
      this.#timeline.note(nodes[0] ?? this.self, at, { kind: 'observe', severity, ...details, peer: nodes[1] ?? null })
    }
  }

  /** Recomputes everything derived from the reports, and sends the changes to followers. */
  #update(): void {
    if (!this.#closed) runGuarded(this.#node, () => this.#recompute())
  }

  #recompute(): void {
    this.#roundTimeout?.cancel()
    this.#roundTimeout = undefined
    const now = this.#now
    this.#model.update(now)
    this.#pairs.update(this.#model, now)

    const verdict = this.#verdicts.write(this.#model, this.#pairs.pairs, now)
    // Nodes ping each other only while they are observed, so at first a connection that carries no data looks healthy.
    const isProbing = [...this.#model.nodes].some((it) => it.hasUnverifiedLink(this.#openedAt - UNRESPONSIVE_AFTER_MS))
    this.#verdict = { ...verdict, settled: verdict.settled && !this.#pairs.isPending && !isProbing }
    this.#recordProblems()
    this.#sections.invalidate()

    const column = this.#addColumn()
    const events = this.#timeline.takeChanges()
    if (this.#followers.size === 0) return
    this.#followers.notify(this.#sections.changed(this.#followers.sections), events, column)
  }

  /** Adds a column to the charts, if one is due. */
  #addColumn(): ChartColumn | null {
    const { clock } = internalsOf(this.#node)
    if (clock.now() - this.#columnAt < CHART_STEP_MS * 0.95) return null
    this.#columnAt = clock.now()
    const values = new Map<string, Sample['values']>()
    for (const known of this.#model.nodes) {
      const value = known.column()
      if (value !== undefined) values.set(known.name, value)
    }
    return this.#charts.add(this.#now, values)
  }
}

interface Follower {
  readonly listener: (update: Update) => void
  readonly sections: ReadonlySet<SectionName>
}

class UpdateFollowers {
  readonly #followers = new Set<Follower>()

  get size(): number {
    return this.#followers.size
  }

  /** The sections that at least one follower wants. */
  get sections(): ReadonlySet<SectionName> {
    return new Set([...this.#followers].flatMap(({ sections }) => [...sections]))
  }

  /** The parts of reports that these sections need. */
  get parts(): readonly Part[] {
    return [...this.sections].flatMap((name) => PART_BY_SECTION[name] ?? [])
  }

  /** @returns a function that removes the follower. @throws OptionError */
  add(listener: (update: Update) => void, sections: readonly SectionName[] = SECTIONS): () => void {
    for (const name of sections) {
      if (!SECTIONS.includes(name)) throw new OptionError('sections', name, `one of ${SECTIONS.join(', ')}`)
    }
    const follower = { listener, sections: new Set(sections) }
    this.#followers.add(follower)
    return () => void this.#followers.delete(follower)
  }

  /** Calls each follower that has changes in its sections. */
  notify(changed: readonly SectionName[], events: readonly TimelineEvent[], column: ChartColumn | null): void {
    for (const { listener, sections } of [...this.#followers]) {
      const update: Update = {
        sections: changed.filter((name) => sections.has(name)),
        events: sections.has('timeline') ? events : [],
        column: sections.has('charts') ? column : null,
      }
      const isEmpty = update.sections.length === 0 && update.events.length === 0 && update.column === null
      if (!isEmpty) callSafely(() => listener(update))
    }
  }

  clear(): void {
    this.#followers.clear()
  }
}
