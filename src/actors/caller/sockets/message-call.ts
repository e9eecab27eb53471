import type { ActorCall } from '../actor-call.ts'

/** The `(onMessage)` calls of one socket. */
export interface MessageSequence {
  /** The latest call, until it has settled. */
  last: ActorCall['outgoing'] | undefined
  /** A call has failed, so no further message may be sent. */
  isBroken: boolean
}

/**
 * Starts a call that carries a socket's message. If it fails, so do the socket's later calls, and the actor therefore handles
 * a prefix of the messages.
 *
 * A host runs a call only after the calls that its node was still waiting for when it sent the attempt. A later message
 * can thus pass a failed one only in a new attempt. The router may start that attempt as soon as the failed call has
 * settled, so the later calls must fail first, and cannot wait for the rejection.
 */
export function startInSequence({ outgoing: call }: ActorCall, sequence: MessageSequence): Promise<unknown> {
  call.onFailing = () => {
    sequence.isBroken = true
  }
  if (sequence.last !== undefined)
    sequence.last.onFailing = (error) => {
      sequence.isBroken = true
      call.fail(error)
    }
  sequence.last = call
  call.onEnd(() => {
    if (sequence.last === call) sequence.last = undefined
  })
  return call.start()
}
