import { FAILURE_BURST_GAP_MS } from '../../base/conditions.ts'
import { errorMessage, hasCode } from '../../base/errors.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import type { EngineContext } from './engine.ts'

const FAILING_WRITES = 'failing-writes'
const LOG_INTERVAL_MS = 60_000
/** The other errors are about one write, or come from the caller. */
const OUTAGE_CODES = ['ERR_STORE_REFUSED', 'ERR_NO_LOADER', 'ERR_NO_QUORUM', 'ERR_TIMEOUT'] as const

/**
 * Reports a store whose server fails every write, although it may be connected and answer heartbeats.
 *
 * Pass it only the writes that store data, because a full server still accepts locks and deletions.
 */
export class WriteFailures {
  /** While this is false, a success need not be reported. */
  isFailing = false
  readonly #context: EngineContext
  readonly #logThrottle = new LogThrottle()

  constructor(context: EngineContext) {
    this.#context = context
  }

  /** @param isLogged whether the log already has the cause */
  failed(error: unknown, isLogged = false): void {
    if (!OUTAGE_CODES.some((code) => hasCode(error, code))) return
    const { clock, host, logger, name } = this.#context
    const isRefused = hasCode(error, 'ERR_STORE_REFUSED')
    const message = `writes to store ${name} keep failing`
    const reason = errorMessage(error)
    const advice = isRefused
      ? "Check the server's free memory and disk space, its quotas, and this user's permissions."
      : "Check the server's log, its load and the network."

    this.isFailing = true
    host.conditions.reportFailure({
      kind: FAILING_WRITES,
      subject: name,
      message,
      error,
      advice,
      ttl: FAILURE_BURST_GAP_MS,
    })

    if (isLogged || !host.conditions.isReported(FAILING_WRITES, name)) return
    if (!this.#logThrottle.every(LOG_INTERVAL_MS, clock.now())) return
    logger.error({ store: name }, `${message}: ${reason.replace(/\.$/, '')}. ${advice}`)
  }

  /** Call it on a success, and when the store closes. */
  end(): void {
    this.isFailing = false
    this.#context.host.conditions.clear(FAILING_WRITES, this.#context.name)
  }
}
