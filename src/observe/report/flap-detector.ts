import { ScanResistantMap } from '../../base/scan-resistant-map.ts'
import type { AutoNamedProcess } from '../../erlang/peers/auto-named-process.ts'

/** Disconnects that are less than this far apart belong to the same series. */
const MAX_SERIES_GAP_MS = 10 * 60_000
/** A series is resolved after this long without a disconnect, or after twice its longest gap if that is longer. */
const MIN_QUIET_PERIOD_MS = 10_000
/** The minimum number of disconnects needed to report a crash loop or a flapping connection. */
const MIN_DISCONNECTS = 3
const MAX_SERIES = 200

/** A crash loop or a flapping connection. Times are on the local monotonic clock. */
export interface FlapSeries {
  /** `restarts`: the process exited each time. `flaps`: the process kept running and only the connection dropped. */
  readonly kind: 'restarts' | 'flaps'
  /** The node name, or the application name if the node gets a new name on every start. */
  readonly subject: string
  /** The node that disconnected most recently. */
  readonly node: string
  readonly times: number
  readonly firstAt: number
  readonly lastAt: number
  /** When the series will be resolved if there is no further disconnect. */
  readonly until: number
}

interface Run {
  readonly creation: number
  readonly since: number
}

interface EndedRun extends Run {
  readonly endedAt: number
  /** For an auto-named node, the application's series in which this disconnect was counted as a crash. */
  readonly counted: Series | undefined
  readonly isAutoNamed: boolean
}

interface Series {
  times: number
  firstAt: number
  lastAt: number
  longest: number
  node: string
}

/** Detects crash loops and flapping connections, and distinguishes both from a one-off failure. */
export class FlapDetector {
  readonly #running = new Map<string, Run>()
  readonly #ended = new ScanResistantMap<string, EndedRun>(MAX_SERIES, ({ endedAt }) => this.#isOld(endedAt))
  readonly #series = {
    restarts: new ScanResistantMap<string, Series>(MAX_SERIES, ({ lastAt }) => this.#isOld(lastAt)),
    flaps: new ScanResistantMap<string, Series>(MAX_SERIES, ({ lastAt }) => this.#isOld(lastAt)),
  }
  #lastDownAt = 0

  /** @param creation distinguishes two processes with the same name */
  up(node: string, creation: number, now: number): void {
    const before = this.#ended.get(node)
    this.#ended.delete(node)
    this.#running.set(node, { creation, since: now })
    if (before === undefined) return
    const { counted, endedAt, isAutoNamed, since } = before
    if (before.creation === creation) {
      // The same incarnation reconnected, so the disconnect was not a crash.
      if (counted !== undefined) counted.times--
      this.#count('flaps', node, node, since, endedAt)
    } else if (!isAutoNamed) this.#count('restarts', node, node, since, endedAt)
  }

  /** @param process identifies the node's process if the node gets a new name on every start */
  down(node: string, isGraceful: boolean, process: AutoNamedProcess | undefined, now: number): void {
    const run = this.#running.get(node)
    this.#running.delete(node)
    if (run === undefined || isGraceful) return
    this.#lastDownAt = now
    const counted = process && this.#count('restarts', process.program, node, process.startedAt, now)
    this.#ended.set(node, { ...run, endedAt: now, counted, isAutoNamed: process !== undefined })
  }

  current(now: number): FlapSeries[] {
    const found: FlapSeries[] = []
    for (const kind of ['restarts', 'flaps'] as const) {
      for (const [subject, { firstAt, lastAt, longest, node, times }] of this.#series[kind]) {
        const until = lastAt + Math.max(MIN_QUIET_PERIOD_MS, 2 * longest)
        if (now >= until && now - lastAt >= MAX_SERIES_GAP_MS) this.#series[kind].delete(subject)
        else if (times >= MIN_DISCONNECTS && now < until)
          found.push({ kind, subject, node, times, firstAt, lastAt, until })
      }
    }
    return found
  }

  /**
   * Adds a disconnect to a series. It extends the series only if its run started after the previous disconnect, so
   * several processes crashing at the same time are not mistaken for a crash loop.
   */
  #count(
    kind: FlapSeries['kind'],
    subject: string,
    node: string,
    startedAt: number,
    endedAt: number,
  ): Series | undefined {
    const series = this.#series[kind]
    const before = series.get(subject)
    if (before !== undefined && endedAt - before.lastAt < MAX_SERIES_GAP_MS) {
      if (startedAt < before.lastAt) return undefined
      before.longest = Math.max(before.longest, endedAt - before.lastAt)
      series.set(subject, before)
      return Object.assign(before, { times: before.times + 1, lastAt: endedAt, node })
    }

    const created = { times: 1, firstAt: endedAt, lastAt: endedAt, longest: 0, node }
    series.set(subject, created)
    return created
  }

  #isOld(at: number): boolean {
    return this.#lastDownAt - at >= MAX_SERIES_GAP_MS
  }
}
