import type { PgScope, TsunagiNode } from '../../index.ts'
import { SERVICE_SCOPE } from './predecessors.ts'
import type { QueueReply } from './server.ts'

const RETRY_INTERVAL_MS = 100
/** Covers the time between the end of one server and the arrival of its changes at the other. */
const SETTLE_MS = 2000
/** Bounds the wait for a second server that is frozen, and therefore never stops. */
const MAX_WAIT_MS = 60_000

/**
 * Retries a worker's requests that are rejected while a partition heals.
 *
 * From the moment that the sides reconnect until their queues are merged, a request can reach a server that does not
 * have the worker's job yet. BullMQ would treat the rejection as an error of the processor, and mark the job as failed.
 * A rejection is therefore final only if there is one server, and that server has nothing left to merge. Retrying is
 * safe, because a rejected request changes nothing. The same goes for a request that succeeds without its job, such as a
 * read of its children's results.
 */
export class MergeWatch {
  readonly #node: TsunagiNode
  readonly #service: string
  readonly #scope: PgScope
  /** When the last of two concurrent servers stopped. */
  #contestedAt = Number.NEGATIVE_INFINITY

  constructor(node: TsunagiNode, service: string) {
    this.#node = node
    this.#service = service
    this.#scope = node.pg(SERVICE_SCOPE)

    let count = this.#serverCount
    const update = (): void => {
      if (count > 1) this.#contestedAt = node.clock.now()
      count = this.#serverCount
    }
    this.#scope.on('join', update).on('leave', update)
  }

  /** Calls `submit` until its reply is final. */
  async send(submit: () => Promise<QueueReply>): Promise<QueueReply> {
    const { clock } = this.#node
    for (let deadline: number | undefined; ; ) {
      const sentAt = clock.now()
      const reply = await submit()
      if (!this.#isProvisional(reply, sentAt)) return reply

      deadline ??= clock.now() + MAX_WAIT_MS
      if (clock.now() >= deadline) return reply
      await new Promise<void>((resolve) => clock.after(RETRY_INTERVAL_MS, resolve))
    }
  }

  #isProvisional([, , code, isMerging]: QueueReply, sentAt: number): boolean {
    if (typeof code !== 'number' || this.#node.closed) return false
    return isMerging === true || this.#serverCount > 1 || sentAt < this.#contestedAt + SETTLE_MS
  }

  get #serverCount(): number {
    return this.#node.closed ? 0 : this.#scope.members(this.#service).length
  }
}
