import { internalsOf } from '../../node/internals.ts'
import type { PubSubImpl } from '../../pubsub/pubsub-impl.ts'
import type { ServerReport, TopicRateReport } from '../schema/report.ts'
import { percentile } from './meters.ts'
import type { ObservedNode } from './observed-node.ts'

/** The number of recently timed calls per server from which the percentile is computed. */
const CALL_SAMPLE_SIZE = 200
const MAX_SERVERS = 200
/** A server that has handled no call for this long is dropped from the report. */
const SERVER_IDLE_TIMEOUT_MS = 60_000

interface Server {
  /** A ring buffer of milliseconds. */
  readonly durations: Float64Array
  calls: number
  /** `calls` at the last reading, and the last reading that was followed by a call. A call does not read the clock. */
  callsRead: number
  activeAt: number
}

/**
 * Measures a node's slowest servers and busiest topics. This adds a little overhead to calls and broadcasts, so it runs
 * only while the node is being watched.
 */
export class BusyMeter {
  readonly #node: ObservedNode
  readonly #servers = new Map<string, Server>()
  /** When each pub/sub's topic counters were last read. */
  readonly #countedAt = new Map<PubSubImpl, number>()
  /** Stops measuring calls. Undefined while the meter is stopped. */
  #stop: (() => void) | undefined
  #readAt = 0

  constructor(node: ObservedNode) {
    this.#node = node
  }

  start(): void {
    if (this.#stop !== undefined) return
    const { calls, clock } = internalsOf(this.#node)
    this.#readAt = clock.now()
    this.#stop = calls.core.processes.durations.served.enable((target, durationMs) => this.#onCall(target, durationMs))
  }

  /** Idempotent. */
  stop(): void {
    if (this.#stop === undefined) return
    this.#stop()
    this.#stop = undefined
    this.#servers.clear()
    for (const pubsub of this.#countedAt.keys()) pubsub.countTopics(false)
    this.#countedAt.clear()
  }

  /** Returns the slowest servers first, excluding Tsunagi's internal servers. */
  servers(limit: number): ServerReport[] {
    const now = internalsOf(this.#node).clock.now()
    const reports: ServerReport[] = []
    for (const [name, server] of this.#servers) {
      if (server.calls > server.callsRead) server.activeAt = this.#readAt
      server.callsRead = server.calls
      if (now - server.activeAt > SERVER_IDLE_TIMEOUT_MS) this.#servers.delete(name)
      else if (!this.#isInternal(name)) {
        const sorted = Array.from(server.durations.slice(0, server.calls).sort())
        reports.push({ server: name, p99: percentile(sorted, 0.99), calls: sorted.length })
      }
    }
    this.#readAt = now
    return reports.sort((a, b) => b.p99 - a.p99).slice(0, limit)
  }

  #isInternal(name: string): boolean {
    const pid = this.#node.whereis(name)
    return pid !== undefined && this.#node.processInfo(pid)?.kind === 'service'
  }

  /** Returns the topics that this node broadcasts to most often, in messages per second since the previous call. */
  topics(limit: number): TopicRateReport[] {
    if (this.#stop === undefined) return []
    const now = internalsOf(this.#node).clock.now()
    const reports = (this.#node.pubsubs() as PubSubImpl[]).flatMap((pubsub) => {
      const seconds = (now - (this.#countedAt.get(pubsub) ?? now)) / 1000
      const counts = pubsub.countTopics(true)
      this.#countedAt.set(pubsub, now)
      if (seconds <= 0) return []
      return Array.from(counts, ([topic, count]) => ({ pubsub: pubsub.name, topic, rate: count / seconds }))
    })
    return reports.sort((a, b) => b.rate - a.rate).slice(0, limit)
  }

  #onCall(target: string, durationMs: number): void {
    let server = this.#servers.get(target)
    if (server === undefined) {
      if (this.#servers.size >= MAX_SERVERS) return
      server = { durations: new Float64Array(CALL_SAMPLE_SIZE), calls: 0, callsRead: 0, activeAt: 0 }
      this.#servers.set(target, server)
    }
    server.durations[server.calls++ % CALL_SAMPLE_SIZE] = durationMs
  }
}
