import { performance } from 'node:perf_hooks'
import { withoutContext } from '../../base/async-context.ts'
import { systemClock, type Timer } from '../../base/clock.ts'
import { expectTickAt } from '../../base/process-stall.ts'
import { SLOW_EVENT_LOOP_MS } from './condition-start-times.ts'

const TICK_INTERVAL_MS = 100
/** An idle process is checked less often, because waking up accounts for most of its CPU time. */
const IDLE_TICK_INTERVAL_MS = 2000
/** Blocks are remembered for this long. */
const WINDOW_MS = 60_000
/** A single freeze or a busy startup is not a pattern, which takes this many blocks over this much time. */
const MIN_BLOCKS = 3
const MIN_SPAN_MS = 10_000
/** The share of blocked time at which a problem starts, and the lower share at which it clears. */
const BLOCKED_SHARE = { start: 0.2, end: 0.1 }
/** A problem also ends after this long without a block, or after twice its longest gap if that is longer. */
const MIN_QUIET_PERIOD_MS = 5000
/** Longer than the interval between pings, so that the block that delayed the latest ping is included. */
const RECENT_MS = 20_000

/** How much an event loop has been blocked. */
export interface Blocking {
  /** The longest block that is recent or part of the problem. */
  readonly longestMs: number
  /** The share of time that was blocked, from 0 to 1. It is 0 unless there is a problem. */
  readonly share: number
  /** How long the problem has lasted, or undefined if there is none. */
  readonly lastedMs: number | undefined
}

interface Block {
  readonly start: number
  readonly end: number
}

/**
 * Decides whether an event loop is blocked too often. It weighs blocks by their duration: in a percentile of timer
 * delays, a block of any length is a single sample.
 */
export class BlockHistory {
  /** Oldest first. */
  #blocks: Block[] = []
  #since: number | undefined

  /** Records that a timer that was due at `start` ran at `end`. */
  add(start: number, end: number): void {
    if (end - start <= SLOW_EVENT_LOOP_MS) return
    // Evaluating before and after each block keeps the start time right, however rarely it is read.
    this.read(start)
    this.#blocks.push({ start, end })
    this.read(end)
  }

  read(now: number): Blocking {
    this.#blocks = this.#blocks.filter(({ end }) => now - end < WINDOW_MS)
    const pattern = this.#findPattern(now)
    this.#since = pattern === undefined ? undefined : (this.#since ?? pattern.start)

    const from = Math.min(now - RECENT_MS, pattern?.start ?? now)
    const durations = this.#blocks.filter(({ end }) => end > from).map(({ end, start }) => end - start)
    return {
      longestMs: Math.round(Math.max(0, ...durations)),
      share: pattern?.share ?? 0,
      lastedMs: this.#since === undefined ? undefined : now - this.#since,
    }
  }

  /**
   * Finds the latest stretch of time that is blocked enough. It is measured from the end of a block, because a stretch
   * that both starts and ends with a block would overstate the share.
   */
  #findPattern(now: number): { readonly start: number; readonly share: number } | undefined {
    const blocks = this.#blocks
    const minShare = this.#since === undefined ? BLOCKED_SHARE.start : BLOCKED_SHARE.end
    const quietMs = now - (blocks.at(-1)?.end ?? now)
    const durations: number[] = []
    let longestGapMs = 0

    for (let i = blocks.length - 2; i >= 0; i--) {
      const [first, next] = [blocks[i] as Block, blocks[i + 1] as Block]
      durations.push(next.end - next.start)
      longestGapMs = Math.max(longestGapMs, next.start - first.end)
      if (blocks.length - i < MIN_BLOCKS || now - quietMs - first.end < MIN_SPAN_MS) continue

      const blockedMs = durations.reduce((sum, ms) => sum + ms)
      // One freeze among small hiccups is not a pattern, so the longest block counts only as much as the next longest.
      const [longest = 0, runnerUp = 0] = durations.sort((a, b) => b - a)
      const spanMs = now - first.end
      const isBlocked = (blockedMs - longest + runnerUp) / spanMs >= minShare
      const isOngoing = quietMs < Math.max(MIN_QUIET_PERIOD_MS, 2 * longestGapMs)
      return isOngoing && isBlocked ? { start: first.start, share: Math.min(1, blockedMs / spanMs) } : undefined
    }
    return undefined
  }
}

// All nodes of a process share its event loop, and therefore one timer, which runs on real time.
let history = new BlockHistory()
let timer: Timer | undefined
let dueAt = 0
let openMeterCount = 0
let intervalMs = TICK_INTERVAL_MS
/** When the event loop was last busy or blocked. */
let busyAt = 0
/** The event loop's total active time at the last tick. */
let activeMs = 0
/** A moving average of the active time per idle interval. */
let recentWorkMs = 0

function tick(): void {
  const now = systemClock.now()
  const workMs = performance.eventLoopUtilization().active - activeMs
  activeMs += workMs
  recentWorkMs = recentWorkMs * (1 - intervalMs / IDLE_TICK_INTERVAL_MS) + workMs
  // A block can fit between two idle ticks without delaying either, so all work between them is treated as one block.
  const blockedMs = Math.max(now - dueAt, intervalMs === IDLE_TICK_INTERVAL_MS ? workMs : 0)
  history.add(now - blockedMs, now)
  if (Math.max(blockedMs, recentWorkMs) > SLOW_EVENT_LOOP_MS) busyAt = now

  intervalMs = now - busyAt < RECENT_MS ? TICK_INTERVAL_MS : IDLE_TICK_INTERVAL_MS
  dueAt = now + intervalMs
  expectTickAt(dueAt)
  timer?.cancel()
  timer = systemClock.after(intervalMs, tick)
}

/** Watches the event loop of this process for blocks until it is closed. */
export class BlockMeter {
  #isOpen = true

  constructor() {
    if (openMeterCount++ > 0) return
    history = new BlockHistory()
    dueAt = systemClock.now()
    busyAt = dueAt
    intervalMs = TICK_INTERVAL_MS
    withoutContext(tick)
  }

  read(): Blocking {
    // A request that waited for a block can be handled before the overdue timer.
    if (this.#isOpen) withoutContext(tick)
    return history.read(systemClock.now())
  }

  /** Idempotent. */
  close(): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    if (--openMeterCount > 0) return
    timer?.cancel()
    expectTickAt(Number.POSITIVE_INFINITY)
  }
}
