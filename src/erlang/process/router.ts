import type { Atom } from '../term/atom.ts'
import type { Pid, Reference } from '../term/identifiers.ts'
import type { DecodeOptions, Term } from '../term/term.ts'
import type { ExitSource } from './exit-reason.ts'

/** The id of an UNLINK_ID signal, 1 to 2^64 - 1. The acknowledgement contains the same id. */
export type UnlinkId = number | bigint

/** Code that waits for the reply to a message. */
export interface Requester {
  fail(error: unknown): void
}

/**
 * The interface through which processes send signals to other nodes. Signals between local processes bypass it.
 *
 * Every method identifies the peer, by the receiver's `nodeAtom` or by `node`. If there is no connection to the peer,
 * the node connects and queues the signals in order. If the connection is lost or cannot be established, the node calls
 * `ProcessSystem.linkDown` once. That call breaks links, fires monitors and fails calls, so the signal methods never
 * throw because of a missing connection. If a pid's `creation` shows that its node has restarted since, messages to it
 * may be dropped. Links and monitors must still get `noconnection` through `PeerSignals.exit` or
 * `PeerSignals.monitorExit`.
 *
 * Methods that send messages return true, or false if the connection is over its high-water mark. They throw
 * `ERR_LINK_FULL` over the hard limit and `ERR_ENCODE` for a value that cannot be encoded, and queue nothing in these
 * cases. `link`, `monitor` and `exit2` can also open a connection, and throw `ERR_LINK_FULL` if too much is queued
 * while connecting. All other signals are accepted even if the send buffer is full, because links and monitors must
 * fire. `exit`, `exit2` and `monitorExit` throw `ERR_ENCODE` for a reason that cannot be encoded.
 *
 * The numbers in parentheses are the distribution protocol's control message opcodes.
 */
export interface Router {
  /** The name of this node. It never changes. */
  readonly nodeAtom: Atom
  /** The node's incarnation number, part of every pid and reference created here. It never changes. */
  readonly creation: number
  /** Whether a node is connected, and is not a Tsunagi node. */
  isForeign?(node: Atom): boolean

  /**
   * Sends SEND_SENDER (22), or SEND (2) if the peer doesn't support it.
   *
   * @param token trace context for a Tsunagi node. It turns the signal into SEND_SENDER_TT (23).
   * @param requester notified if the message was queued while connecting and later could not be sent
   */
  sendToPid(from: Pid, to: Pid, message: Term, token?: Term, requester?: Requester): boolean
  /** Sends REG_SEND (6), or REG_SEND_TT (16) with a token. */
  sendToName(from: Pid, node: Atom, name: Atom, message: Term, token?: Term, requester?: Requester): boolean
  /**
   * Sends a request that also sets a monitor, which the peer removes when it replies. This single signal replaces
   * MONITOR_P, the request and DEMONITOR_P. Returns false and sends nothing if the peer doesn't support it or there is
   * no connection.
   */
  call(from: Pid, node: Atom, to: Pid | Atom, ref: Reference, message: Term): boolean
  /** Like {@link call}, for a GenServer request. The peer adds the `$gen_call` envelope. */
  bareCall?(from: Pid, node: Atom, to: Pid | Atom, ref: Reference, request: Term): boolean
  /**
   * Sends `{[alias | Alias], Reply}` without its tag. Returns undefined and sends nothing if the peer doesn't support
   * it or there is no connection.
   */
  bareReply?(from: Pid, alias: Reference, reply: Term, caller: Pid): boolean | undefined
  /**
   * Sends ALIAS_SEND (33), or ALTACT_SIG_SEND (37) if the peer supports it. `owner` is the process that created the
   * alias, if known.
   */
  sendToAlias(from: Pid, to: Reference, message: Term, owner?: Pid): boolean

  /** Sends LINK (1). */
  link(from: Pid, to: Pid): void
  /** Sends UNLINK_ID (35). */
  unlink(id: UnlinkId, from: Pid, to: Pid): void
  /** Sends UNLINK_ID_ACK (36), before any later signal to the same pid. */
  unlinkAck(id: UnlinkId, from: Pid, to: Pid): void
  /** Sends PAYLOAD_EXIT (24) or EXIT (3): a link broke. */
  exit(from: Pid, to: Pid, reason: Term): void
  /** Sends PAYLOAD_EXIT2 (26) or EXIT2 (8): `exit(to, reason)`. */
  exit2(from: Pid, to: Pid, reason: Term): void

  /** Sends MONITOR_P (19). `target` is a pid on `node` or a name registered there. */
  monitor(from: Pid, node: Atom, target: Pid | Atom, ref: Reference): void
  /** Sends DEMONITOR_P (20). */
  demonitor(from: Pid, node: Atom, target: Pid | Atom, ref: Reference): void
  /**
   * Sends PAYLOAD_MONITOR_P_EXIT (28) or MONITOR_P_EXIT (21). `from` is the name if the monitor was requested by name.
   * `process` is the monitored process, or undefined if there was none.
   */
  monitorExit(from: Pid | Atom, to: Pid, ref: Reference, reason: Term, process?: Pid): void
}

/** The receiver of a message. It is looked up before the message is decoded, because it determines how to decode it. */
export interface MessageReceiver {
  /** Decoding options for this receiver's messages. Undefined selects the node's defaults. */
  readonly terms: DecodeOptions | undefined
  /**
   * Receives a message. Must not throw.
   *
   * @param bytes size of the message on the wire; 0 for local messages
   * @param peer the node that sent it; undefined for local messages
   * @param as decodes the message again with other options. Works only until this method returns.
   * @param token the trace token that came with the message
   */
  deliver(message: Term, bytes: number, peer?: Atom, as?: (terms: DecodeOptions) => Term, token?: Term): void
  /** Receives an exit signal. */
  receiveExit(source: ExitSource, from: Pid, reason: Term, bytes?: number): void
}
