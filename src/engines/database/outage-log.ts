import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logger.ts'

/** Logs one line when a node loses a server or a shard, and one when all its stores there work again. */
export class OutageLog {
  readonly server: string
  readonly #clock: Clock
  readonly #logger: Logger
  /** The sessions of the stores that have not recovered yet. */
  readonly #failed = new Set<number>()
  #outage: { readonly since: number; hasEndedLeases: boolean } | undefined

  constructor(server: string, clock: Clock, logger: Logger) {
    this.server = server
    this.#clock = clock
    this.#logger = logger
  }

  get isOngoing(): boolean {
    return this.#outage !== undefined
  }

  /** An attempt to connect has failed. */
  begin(error: Error): void {
    if (this.#outage !== undefined) return
    this.#outage = { since: this.#clock.now(), hasEndedLeases: false }
    const effect = 'Calls wait until their timeout, and locks are lost if this outlasts the lease'
    this.#logger.warn({ server: this.server, err: error }, `${error.message}. ${effect}`)
  }

  leaseLapsed(): void {
    if (this.#outage !== undefined) this.#outage.hasEndedLeases = true
  }

  /** A store has no valid lease because of `error`. */
  storeFailed(sessionId: number, error: Error): void {
    this.begin(error)
    this.#failed.add(sessionId)
  }

  /** A store has recovered or closed, or fails for another reason. */
  forgetStore(sessionId: number): void {
    this.#failed.delete(sessionId)
  }

  /**
   * The server has answered a request. The line is a warning, because the default logger prints nothing less.
   *
   * @param server differs from this log's if another primary has taken over its shard
   */
  answered(server = this.server): void {
    if (this.#outage === undefined || this.#failed.size > 0) return
    const { since, hasEndedLeases } = this.#outage
    this.#outage = undefined

    const seconds = Math.ceil((this.#clock.now() - since) / 1000)
    const effect = hasEndedLeases
      ? '. This node has lost its locks, so its singletons, services and actors restart'
      : ''
    this.#logger.warn({ server }, `${server} is available again after ${seconds} s${effect}`)
  }
}
