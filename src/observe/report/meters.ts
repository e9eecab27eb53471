import { type IntervalHistogram, monitorEventLoopDelay } from 'node:perf_hooks'
import type { Clock } from '../../base/clock.ts'
import { getOrAdd } from '../../base/maps.ts'
import { monotonicNow } from '../../base/timers.ts'
import { atom, tuple } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import { type LinkReport, type NodeReport, REPORT_LIMITS, type Sample } from '../schema/report.ts'
import type { Rtt, Traffic } from '../schema/view.ts'

/** The interval between metric samples. */
export const SAMPLE_INTERVAL_MS = 5000

/** The counters and gauges of a node at one moment. */
export interface Reading {
  /** Milliseconds since 1970. */
  readonly at: number
  readonly node: Pick<NodeReport, 'cpuTime' | 'busyTime' | 'idleTime' | 'loopDelay' | 'memory' | 'processes'>
  /** Totals of all links, including closed ones. */
  readonly traffic: Traffic
  /** Bytes waiting to be sent. */
  readonly queued: number
}

const ZERO_TRAFFIC: Traffic = { bytesIn: 0, bytesOut: 0, messagesIn: 0, messagesOut: 0 }

/** Builds a {@link Traffic} object by computing each of its four counters. */
export function mapTraffic(value: (key: keyof Traffic) => number): Traffic {
  return {
    bytesIn: value('bytesIn'),
    bytesOut: value('bytesOut'),
    messagesIn: value('messagesIn'),
    messagesOut: value('messagesOut'),
  }
}

/** A connection's counters, which reset on every reconnect. `ups` is the number of times it has been established. */
type CountedLink = Pick<LinkReport, 'to' | 'ups' | 'totals'>

/**
 * Accumulates the traffic on all of a node's connections. Traffic between a connection's last reading and its close is
 * not counted.
 */
export class TrafficMeter {
  #links: ReadonlyMap<string, CountedLink> = new Map()
  /** Includes links that have closed, so it never decreases. */
  total = ZERO_TRAFFIC

  /** Returns the traffic on each connection since the previous call. */
  add(links: readonly CountedLink[]): ReadonlyMap<string, Traffic> {
    const deltas = new Map<string, Traffic>()
    for (const { to, totals, ups } of links) {
      if (totals === null) continue
      const before = this.#links.get(to)
      const since = (before?.ups === ups ? before.totals : null) ?? ZERO_TRAFFIC
      const { total } = this
      const traffic = mapTraffic((key) => Math.max(0, totals[key] - since[key]))
      this.total = mapTraffic((key) => total[key] + traffic[key])
      deltas.set(to, traffic)
    }

    this.#links = new Map(links.map((link) => [link.to, link]))
    return deltas
  }
}

/** Computes rates and ratios between two readings. Gauges take their value from the later reading. */
export function computeSample(before: Reading, now: Reading): Sample {
  const seconds = Math.max(0.001, (now.at - before.at) / 1000)
  const rate = (key: keyof Traffic): number => rounded(Math.max(0, now.traffic[key] - before.traffic[key]) / seconds)
  const busy = now.node.busyTime - before.node.busyTime
  const idle = now.node.idleTime - before.node.idleTime
  const { loopDelay, memory, processes } = now.node

  return {
    at: now.at,
    values: {
      ...mapTraffic(rate),
      ...(loopDelay === null ? {} : { loopDelay: loopDelay.p99 }),
      utilisation: busy + idle <= 0 ? 0 : rounded(Math.min(1, Math.max(0, busy / (busy + idle)))),
      cpu: rounded(Math.max(0, now.node.cpuTime - before.node.cpuTime) / (seconds * 1000)),
      memory: memory.rss,
      heap: memory.heapUsed,
      processes: processes.count,
      ...(processes.mailbox === null ? {} : { mailbox: processes.mailbox }),
      queued: now.queued,
    },
  }
}

function rounded(value: number): number {
  return Math.round(value * 1000) / 1000
}

/** Returns the nearest-rank percentile for a fraction between 0 and 1, or 0 if there are no values. */
export function percentile(sorted: readonly number[], fraction: number): number {
  return sorted[Math.ceil(sorted.length * fraction) - 1] ?? 0
}

/** Keeps the samples of the last ten minutes. */
export class SampleRecorder {
  readonly samples: Sample[] = []
  #before: Reading | undefined

  add(reading: Reading): void {
    if (this.#before !== undefined) this.samples.push(computeSample(this.#before, reading))
    this.#before = reading
    if (this.samples.length > REPORT_LIMITS.samples) this.samples.shift()
  }
}

/** If the offset between the wall clock and the monotonic clock changes by more than this, the wall clock was reset. */
const CLOCK_JUMP_THRESHOLD_MS = 1000

/**
 * Converts monotonic times to wall-clock timestamps. Small drift between the two clocks is ignored, so the same event
 * always gets the same timestamp.
 */
export class WallTime {
  readonly #clock: Clock
  readonly #wallClock: () => number
  #offset: number

  constructor(clock: Clock, wallClock: () => number) {
    this.#clock = clock
    this.#wallClock = wallClock
    this.#offset = wallClock() - clock.now()
  }

  /** Milliseconds since 1970. */
  get now(): number {
    const offset = this.#wallClock() - this.#clock.now()
    if (Math.abs(offset - this.#offset) > CLOCK_JUMP_THRESHOLD_MS) this.#offset = offset
    return Math.round(this.#clock.now() + this.#offset)
  }

  /** Converts a monotonic time to a timestamp. */
  at(time: number): number {
    return Math.round(time + this.#offset)
  }

  /** Returns the timestamp `ms` milliseconds in the past, or null if `ms` is undefined. */
  ago(ms: number | undefined): number | null {
    return ms === undefined ? null : Math.round(this.#clock.now() - ms + this.#offset)
  }

  /** Returns the timestamp `ms` milliseconds in the future, or null if `ms` is undefined. */
  in(ms: number | undefined): number | null {
    return ms === undefined ? null : this.ago(-ms)
  }
}

type LoopDelay = NonNullable<NodeReport['loopDelay']>

/** The histogram's sampling interval. Recorded values include this interval, so it is subtracted from them. */
const HISTOGRAM_RESOLUTION_MS = 50
/** The minimum time between two readings of the event loop delay. */
const LOOP_DELAY_WINDOW_MS = 1000

// All nodes of a process share its event loop, and therefore these histograms. A reset drops the sample in progress,
// and with it a block right before or after a reading. So readings alternate between two histograms, and the one that
// was not reset records the block.
let histograms: IntervalHistogram[] = []
let openMeterCount = 0
let lastDelay: LoopDelay | undefined
let lastDelayAt = 0

/** Measures the event loop of this process until it is closed. */
export class EventLoopMeter {
  #open = true

  constructor() {
    if (openMeterCount++ > 0) return
    histograms = Array.from({ length: 2 }, () => monitorEventLoopDelay({ resolution: HISTOGRAM_RESOLUTION_MS }))
    for (const histogram of histograms) histogram.enable()
    lastDelayAt = monotonicNow()
  }

  /** The delay since the reading before the previous one; undefined during the first second. */
  get delay(): LoopDelay | undefined {
    const now = monotonicNow()
    const [histogram] = histograms
    if (histogram === undefined || now - lastDelayAt < LOOP_DELAY_WINDOW_MS || histogram.count === 0) return lastDelay
    const ms = (ns: number): number => Math.round(Math.max(0, ns / 1e6 - HISTOGRAM_RESOLUTION_MS) * 100) / 100
    lastDelay = { p50: ms(histogram.percentile(50)), p99: ms(histogram.percentile(99)), max: ms(histogram.max) }
    histogram.reset()
    histograms.reverse()
    lastDelayAt = now
    return lastDelay
  }

  /** Idempotent. */
  close(): void {
    if (!this.#open) return
    this.#open = false
    if (--openMeterCount > 0) return
    for (const histogram of histograms.splice(0)) histogram.disable()
    lastDelay = undefined
  }
}

/** The number of recent round trips from which percentiles are computed. */
const RTT_SAMPLE_SIZE = 50
const PING_TIMEOUT_MS = 5000
/** All nodes build their reports at the same time. A ping that is sent right then would mostly measure that work. */
const PING_DELAY_MS = 100

/** A node is reported as unresponsive once a ping has gone unanswered for this long. */
export const UNRESPONSIVE_AFTER_MS = 3000

interface PingedPeer {
  /** Oldest first, in milliseconds. */
  readonly times: number[]
  isWaiting: boolean
  pingedAt: number
  /** When the first unanswered ping was sent, or undefined if the last ping was answered. */
  silentSince?: number | undefined
  repliedAt?: number
}

/**
 * Measures the round-trip time of each connection. It sends the same request as `net_adm:ping/1` (`{is_auth, Node}` to
 * `net_kernel`), which both Tsunagi and BEAM nodes answer immediately.
 */
export class RoundTripMeter {
  readonly #node: LocalNode
  readonly #peers = new Map<string, PingedPeer>()

  constructor(node: LocalNode) {
    this.#node = node
  }

  /** Pings each connected node, except those pinged less than `interval` milliseconds ago. */
  measure(interval: number): void {
    const connected = new Set(this.#node.nodes())
    for (const name of this.#peers.keys()) if (!connected.has(name)) this.#peers.delete(name)
    const now = internalsOf(this.#node).clock.now()
    for (const name of connected) {
      const peer = getOrAdd(this.#peers, name, () => ({
        times: [],
        isWaiting: false,
        pingedAt: Number.NEGATIVE_INFINITY,
      }))
      // This method is called about once per interval, sometimes slightly early.
      if (!peer.isWaiting && now - peer.pingedAt >= interval * 0.9) this.#schedulePing(name, peer)
    }
  }

  /** Returns the round-trip times to a node, or undefined if it has not replied yet. */
  of(name: string): Rtt | undefined {
    const times = this.#peers.get(name)?.times
    const last = times?.at(-1)
    if (times === undefined || last === undefined) return undefined
    const sorted = times.toSorted((a, b) => a - b)
    return { last: rounded(last), p50: rounded(percentile(sorted, 0.5)), p99: rounded(percentile(sorted, 0.99)) }
  }

  /** Returns how long the node has been unresponsive, in milliseconds, or undefined if it is responding. */
  silence(name: string): number | undefined {
    const since = this.#peers.get(name)?.silentSince
    const silence = since === undefined ? 0 : internalsOf(this.#node).clock.now() - since
    return silence < UNRESPONSIVE_AFTER_MS ? undefined : silence
  }

  /**
   * Returns how many milliseconds ago the connection last proved to work, by a ping or by its handshake. Undefined for
   * a node that is not pinged, such as one that is leaving.
   */
  verifiedAgo(name: string, upForMs: number | undefined): number | undefined {
    const peer = this.#peers.get(name)
    if (peer === undefined || upForMs === undefined) return undefined
    return Math.min(upForMs, internalsOf(this.#node).clock.now() - (peer.repliedAt ?? Number.NEGATIVE_INFINITY))
  }

  #schedulePing(name: string, peer: PingedPeer): void {
    const { clock } = internalsOf(this.#node)
    peer.isWaiting = true
    peer.pingedAt = clock.now()

    // The first ping is not delayed, so that a short-lived command gets a result.
    if (peer.times.length === 0) return void this.#ping(name, peer)
    clock.after(PING_DELAY_MS, () => {
      // A ping would reconnect to a node that has left in the meantime.
      if (this.#node.nodes().includes(name)) void this.#ping(name, peer)
      else peer.isWaiting = false
    })
  }

  async #ping(name: string, peer: PingedPeer): Promise<void> {
    const { clock } = internalsOf(this.#node)
    const sentAt = clock.now()
    peer.silentSince ??= sentAt

    try {
      const request = tuple(atom('is_auth'), atom(this.#node.name))
      await this.#node.call({ name: 'net_kernel', node: name }, request, { timeout: PING_TIMEOUT_MS })
      peer.times.push(clock.now() - sentAt)
      peer.silentSince = undefined
      peer.repliedAt = clock.now()
      if (peer.times.length > RTT_SAMPLE_SIZE) peer.times.shift()
    } catch {
      // The link is down or the ping timed out: there is nothing to record.
    } finally {
      peer.isWaiting = false
    }
  }
}

/** Computes a rate per second to one decimal place. Returns 0 if the counter decreased. */
export function perSecond(count: number, seconds: number): number {
  return seconds <= 0 ? 0 : Math.round((Math.max(0, count) / seconds) * 10) / 10
}
