import type { Term } from '../../../erlang/term/index.ts'
import { ActorCall } from '../actor-call.ts'

/** The `(onMessage)` calls of one socket. */
export interface MessageSequence {
  /** The latest call, until it has settled. */
  last: MessageCall | undefined
  /** A call has failed, so no further message may be sent. */
  isBroken: boolean
}

/**
 * A call that carries a socket's message. If it fails, so do the socket's later calls, and the actor therefore handles
 * a prefix of the messages.
 *
 * A host runs a call only after the calls that its node was still waiting for when it sent the attempt. A later message
 * can thus pass a failed one only in a new attempt. The router may start that attempt as soon as the failed call has
 * settled, so the later calls must fail first, and cannot wait for the rejection.
 */
export class MessageCall extends ActorCall {
  #sequence: MessageSequence | undefined
  #next: MessageCall | undefined

  startIn(sequence: MessageSequence): Promise<unknown> {
    if (sequence.last !== undefined) sequence.last.#next = this
    sequence.last = this
    this.#sequence = sequence
    return this.start()
  }

  override fail(error: unknown, description?: Term): void {
    if (this.isSettled) return
    if (this.#sequence !== undefined) this.#sequence.isBroken = true
    this.#next?.fail(error)
    super.fail(error, description)
  }

  protected override settled(): void {
    if (this.#sequence?.last === this) this.#sequence.last = undefined
    super.settled()
  }
}
