import { TsunagiError } from '../../base/errors.ts'
import { type Atom, atom } from '../term/atom.ts'
import { type DecodeOptions, isTuple, type Term, type TermOptions, tuple } from '../term/term.ts'
import { SHUTDOWN } from './exit-reason.ts'
import { type From, FromImpl } from './from.ts'
import { GEN_CALL, isFromTuple, SYSTEM } from './gen.ts'
import { noReply } from './gen-server.ts'
import { LocalProcess } from './local-process.ts'
import type { ProcessKind } from './process-info.ts'

const NOT_SUPPORTED = tuple(atom('error'), atom('not_supported'))

/**
 * Handles a message to a {@link ServiceProcess}.
 *
 * @param peer the node that sent the message according to the connection, regardless of what the message claims;
 *   undefined for local messages such as `DOWN`
 * @param bytes size of the message on the wire
 * @param as decodes a peer's message again with other options. Works only until the handler returns.
 */
export type ServiceHandler = (
  message: Term,
  peer: Atom | undefined,
  bytes: number,
  as: ((terms: DecodeOptions) => Term) | undefined,
) => void

/** Handles a call to a {@link ServiceProcess}. Returns the reply, or {@link noReply}. */
export type ServiceCallHandler = (request: Term, from: From, peer: Atom | undefined) => Term | typeof noReply

/**
 * An internal process of the node. It has no queue that could overflow: each message is handled synchronously on
 * arrival, and therefore always before the loss of the connection it arrived on is reported. Exit signals are ignored.
 * If the handler throws, the error is logged and only that message is lost.
 */
export class ServiceProcess extends LocalProcess {
  /** Must be set before any message can arrive. */
  handler: ServiceHandler = () => {}
  /** Handles calls. If unset, every call is rejected. */
  callHandler: ServiceCallHandler | undefined
  /** See `SignalReceiver.onDiscarded`. */
  onDiscarded: ((peer: Atom, head: readonly Term[], why: string) => void) | undefined
  about: string | undefined
  /** Whether the process stays in its `pg` groups, and can join others, while the node is leaving. */
  servesWhileLeaving = false

  override deliver(message: Term, bytes: number, peer?: Atom, as?: (terms: DecodeOptions) => Term): void {
    if (this.ended) return
    try {
      if (!this.#tryHandleCall(message, peer)) this.handler(message, peer, bytes, as)
    } catch (error) {
      this.log('error', 'failed to handle a message', { err: error })
    }
  }

  override receiveExit(): void {}

  override end(reason: Term = SHUTDOWN): void {
    super.end(reason)
  }

  /** Internal protocols use raw terms, so the node's value conversion options don't apply. */
  override get valueOptions(): TermOptions {
    return {}
  }

  get sharesMessages(): boolean {
    return true
  }

  override get kind(): ProcessKind {
    return 'service'
  }

  /** Replies to the message if it is a call, and returns whether it was. Unsupported calls are rejected immediately. */
  #tryHandleCall(message: Term, peer: Atom | undefined): boolean {
    if (!isTuple(message) || message.length !== 3) return false
    const [label, from] = message
    if ((label !== GEN_CALL && label !== SYSTEM) || !isFromTuple(from)) return false

    const caller = new FromImpl(this, from)
    const serve = label === GEN_CALL ? this.callHandler : undefined
    const reply = serve === undefined ? NOT_SUPPORTED : serve(message[2], caller, peer)
    try {
      if (reply !== noReply) caller.reply(reply)
    } catch (error) {
      // The caller's tag cannot be encoded, so it could never recognize a reply.
      if (!(error instanceof TsunagiError)) throw error
    }
    return true
  }
}
