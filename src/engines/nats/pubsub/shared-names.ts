import { LogThrottle } from '../../../base/log-throttle.ts'
import { internalsOf } from '../../../node/internals.ts'
import type { EngineContext } from '../../../pubsub/engine.ts'

const KIND = 'duplicate-name'
const REASON = 'broadcasts work, but presence, direct messages, and Socket.IO and NestJS requests do not'
const ADVICE = 'NATS needs a unique `name` for each node: pass one to startNode.'

/**
 * Reports node names that several live processes use, as identical containers do. Broadcasts work regardless, so a
 * shared name is a problem in `tsunagi status` only once this node has used a feature that addresses nodes by name.
 */
export class SharedNames {
  readonly #context: EngineContext
  readonly #ttlMs: number
  readonly #warnings = new LogThrottle()
  #areNamesUsed = false

  /** @param ttlMs how long a silent process is presumed to be alive */
  constructor(context: EngineContext, ttlMs: number) {
    this.#context = context
    this.#ttlMs = ttlMs
  }

  markNamesAsUsed(): void {
    this.#areNamesUsed = true
  }

  /** Records that a second process with this name is alive. */
  report(node: string): void {
    const { host, logger } = this.#context
    const message = `another node on NATS is also named ${node}`
    if (this.#warnings.once(node)) logger.warn({ node }, `${message}: ${REASON}. ${ADVICE}`)
    if (!this.#areNamesUsed) return

    const condition = { kind: KIND, subject: node, message, reason: REASON, advice: ADVICE } as const
    internalsOf(host).processes.conditions.report({ ...condition, after: 0, ttl: this.#ttlMs })
  }
}
