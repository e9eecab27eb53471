import type { Clock } from '../../../base/clock.ts'
import type { SqlRows } from '../../../cluster/strategies/postgres-client.ts'
import { isConnectionLimit } from './failures.ts'

/** How long the pool stays small before it tries to grow again. */
const LIMIT_TTL_MS = 5000

/**
 * Keeps a pool of version 3 of the client working at the server's connection limit, as version 4 does by itself. Version
 * 3 opens a connection whenever none is idle, and fails the statement if the server refuses. So after a refusal, only as
 * many statements run at once as there are open connections, and the refused statement waits its turn.
 */
export class ConnectionLimit {
  readonly #clock: Clock
  readonly #onRefused: (error: Error) => void
  /** The connections that have answered. None ever leaves, because the whole pool is replaced when one closes. */
  readonly #connections = new Set<unknown>()
  /** Each is called when it may run a statement. */
  readonly #waiting: (() => void)[] = []
  #running = 0
  #limitedUntil = Number.NEGATIVE_INFINITY
  #closingConnections = 0

  /** @param first the reply to a statement that the pool has already run */
  constructor(first: SqlRows, clock: Clock, onRefused: (error: Error) => void) {
    this.#connections.add(first.state)
    this.#clock = clock
    this.#onRefused = onRefused
  }

  async run(send: () => Promise<SqlRows>): Promise<SqlRows> {
    for (;;) {
      if (this.#waiting.length === 0 && this.#hasRoom()) this.#running++
      else await new Promise<void>((resolve) => this.#waiting.push(resolve))

      try {
        const rows = await send()
        this.#connections.add(rows.state)
        return rows
      } catch (error) {
        if (!isConnectionLimit(error as Error)) throw error
        this.#closingConnections++
        this.#limitedUntil = this.#clock.now() + LIMIT_TTL_MS
        this.#onRefused(error as Error)
      } finally {
        this.#running--
        for (; this.#waiting.length > 0 && this.#hasRoom(); this.#running++) this.#waiting.shift()?.()
      }
    }
  }

  /** Whether a connection that has just closed is one that the server refused. The client does not say which it is. */
  wasRefused(): boolean {
    if (this.#closingConnections === 0) return false
    this.#closingConnections--
    return true
  }

  #hasRoom(): boolean {
    return this.#running < this.#connections.size || this.#clock.now() >= this.#limitedUntil
  }
}
