import { LogThrottle } from '../../../base/log-throttle.ts'
import type { NodeCore } from '../../peers/node-core.ts'

const LOG_INTERVAL_MS = 60_000

/** Enforces `limits.spawnedPerPeer`. A refused caller is told only `system_limit`, so the log names the option. */
export class CallLimit {
  readonly #core: NodeCore
  /** By caller. */
  readonly #logThrottle = new LogThrottle()

  constructor(core: NodeCore) {
    this.#core = core
  }

  /** Whether a node that has `running` calls may start another. If not, logs the refusal. */
  admits(caller: string, running: number): boolean {
    const { clock, limits, logger } = this.#core.options
    if (running < limits.spawnedPerPeer) return true

    if (this.#logThrottle.every(LOG_INTERVAL_MS, clock.now(), caller)) {
      const problem = `${caller} has ${running} calls running on this node, so further calls are refused with system_limit`
      logger.warn({ node: caller }, `${problem}. Make fewer calls at once, or raise limits.spawnedPerPeer`)
    }
    return false
  }
}
