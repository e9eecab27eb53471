import type { Logger } from '../../../base/logger.ts'
import { wallClock } from '../../../base/timers.ts'

/** Followed by the time at which the hello was sent, in seconds since 1970. */
export const TIME_FEATURE = 'time:'
const MAX_SKEW_MS = 60_000

export function encodeTimeFeature(): string {
  return `${TIME_FEATURE}${Math.floor(wallClock() / 1000)}`
}

/**
 * Warns once if a peer's clock is far ahead. A hello that seems old may only have been delayed, so of two nodes whose
 * clocks differ, only the one that is behind can be sure.
 */
export class ClockWarning {
  readonly #logger: Logger
  #hasWarned = false

  constructor(logger: Logger) {
    this.#logger = logger
  }

  /** @param time the value of the peer's {@link TIME_FEATURE} */
  check(peer: string, time: string | undefined): void {
    const aheadMs = Number(time) * 1000 - wallClock()
    if (this.#hasWarned || !Number.isFinite(aheadMs) || aheadMs <= MAX_SKEW_MS) return
    this.#hasWarned = true
    const problem = `the clock of ${peer} is ${Math.round(aheadMs / 60_000)} min ahead of this machine's`
    this.#logger.warn(
      { node: peer },
      `${problem}, so keys expire and alarms fire at the wrong time. Synchronize the clocks`,
    )
  }
}
