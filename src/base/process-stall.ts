// The latest time that this process stood still. A timeout that expired meanwhile must not blame a store or a peer.
import { systemClock } from './clock.ts'

/** Shorter stalls are common under load, and rarely use up a timeout. */
const MIN_STALL_MS = 2000
/** Some timeouts are checked only once per heartbeat. */
const CHECK_DELAY_MS = 1000

const NO_STALL = { durationMs: 0, endedAt: Number.NEGATIVE_INFINITY }

let latest = NO_STALL
/** When the timer that watches the event loop is due. Infinite while there is none. */
let dueAt = Number.POSITIVE_INFINITY

/** Called by the timer that watches the event loop, each time it runs or stops. */
export function expectTickAt(time: number): void {
  noteOverdueTick()
  dueAt = time
}

/** Returns the reason for a timeout that has just expired, if this process stood still for most of it. */
export function explainStall(timeoutMs: number): string | undefined {
  // After a stall, the overdue timers can run in any order.
  noteOverdueTick()
  const { durationMs, endedAt } = latest
  if (durationMs < timeoutMs / 2 || systemClock.now() - endedAt > timeoutMs + CHECK_DELAY_MS) return undefined
  return `this process was paused, or its event loop was blocked, for about ${Math.round(durationMs / 1000)} s`
}

/** For tests that share a process, so that one test's stall does not explain the next one's timeout. */
export function forgetStall(): void {
  latest = NO_STALL
}

function noteOverdueTick(): void {
  const now = systemClock.now()
  if (now - dueAt >= MIN_STALL_MS) latest = { durationMs: now - dueAt, endedAt: now }
}
