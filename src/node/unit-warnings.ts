// Options that are valid, but were probably given in the wrong unit.
import type { Logger } from '../base/logger.ts'
import type { ResolvedNodeOptions } from '../erlang/peers/node-options.ts'

const MIN_PLAUSIBLE_TICK_MS = 1000
/** The years 2001 to 2286. Larger numbers, such as `Number.MAX_SAFE_INTEGER`, are meant as no limit. */
const TIMESTAMPS = { min: 1e12, max: 1e13 }

export function warnOfTickSeconds({ logger, netTickTime }: ResolvedNodeOptions): void {
  if (netTickTime >= MIN_PLAUSIBLE_TICK_MS) return
  const effect = `a peer that is silent for ${netTickTime} ms is disconnected`
  const advice = `For ${netTickTime} seconds, set it to ${netTickTime * 1000}`
  logger.warn({ netTickTime }, `netTickTime is in milliseconds, unlike in Erlang, so ${effect}. ${advice}`)
}

export function warnOfTimestamp(deadline: number | undefined, logger: Logger): void {
  if (deadline === undefined || deadline < TIMESTAMPS.min || deadline >= TIMESTAMPS.max) return
  const advice = 'Pass the number of milliseconds to wait, such as 5000'
  logger.warn({ deadline }, `the deadline of leave() looks like a timestamp, so the shutdown may take weeks. ${advice}`)
}
