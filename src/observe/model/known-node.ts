import { compareNames } from '../../base/node-name.ts'
import type { Report, Sample } from '../schema/report.ts'
import type { LinkView, NodeAnswer, NodeProcesses, NodeView, Rtt } from '../schema/view.ts'
import { KnownReports } from './known-reports.ts'
import { type NodeDescription, type NodeFacts, UNKNOWN_FACTS } from './node-description.ts'

/** Changes in a node's clock offset that are smaller than this are ignored. */
const CLOCK_TOLERANCE_MS = 1000

/**
 * A cluster node as seen from the local node. This class owns what is known about nodes of any runtime: whether the
 * node is up and responds, its facts and its links. Responses are converted to view types once, on arrival, by
 * {@link KnownReports} for a Tsunagi node and by `describeBeam` for a BEAM node. All times are then on the local clock.
 */
export class KnownNode {
  readonly name: string
  readonly isSelf: boolean
  readonly reports: KnownReports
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
  processes: NodeProcesses | undefined
  /**
   * Bounds on how far the node's clock is ahead of the local clock, in milliseconds. The range reflects the request's
   * round-trip time.
   */
  ahead: { readonly least: number; readonly most: number } = { least: 0, most: 0 }
  /** The offset subtracted from the timestamps that the node reports, in milliseconds. */
  correction = 0
  /** Round-trip time from this node. */
  rtt: Rtt | undefined

  constructor(name: string, isSelf: boolean, now: number) {
    this.name = name
    this.isSelf = isSelf
    this.reports = new KnownReports(name)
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
    const isNewRun = run !== this.reports.lastEvent.run
    if (isNewRun || Math.abs(ahead - this.correction) > CLOCK_TOLERANCE_MS) this.correction = ahead
    return this.correction
  }

  /**
   * Applies a Tsunagi node's report, whose times must be on the local clock. Omitted parts keep their previous values.
   */
  applyReport(report: Report, now: number): void {
    this.responded(this.reports.apply(report, now), now)
  }

  responded({ facts, links, processes }: NodeDescription, now: number): void {
    this.facts = { ...UNKNOWN_FACTS, ...facts }
    this.links = links.toSorted((a, b) => compareNames(a.to, b.to))
    this.processes = processes ?? this.processes
    this.sees = new Set(this.links.filter((link) => link.state === 'connected').map((link) => link.to))
    this.confirmed = true
    this.answeredAt = now
    this.answer = { state: 'answers', at: now, reason: null }
  }

  /** See {@link KnownReports.hasUnverifiedLink}. False unless the node's report is current. */
  hasUnverifiedLink(since: number): boolean {
    return this.isTsunagi && this.answer.state === 'answers' && this.reports.hasUnverifiedLink(since)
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
    this.reports.disconnected()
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
    const values = this.sees === undefined ? undefined : this.reports.column()
    return values === undefined ? undefined : { ...values, ...rtt }
  }
}
