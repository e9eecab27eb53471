import type { ConnectError } from './errors.ts'
import { DFLAG } from './flags.ts'
import type { Binding, SameMachine } from './handshake-messages.ts'

/** A node's name and creation. */
export interface Identity {
  readonly name: string
  /** u32, at least 4. 0 until a peer that started with version 5 sends its complement. */
  readonly creation: number
}

interface CommonConfig {
  /** The flags that this node announces; see `ourFlags`. */
  readonly flags: bigint
  /** The cookie shared with a peer. It is used in both directions, as in OTP. */
  readonly cookieFor: (peerName: string) => string
  /** Returns a sentence for errors that says where that cookie came from. */
  readonly describeCookie?: ((peerName: string) => string) | undefined
  /** Creates challenges. Default random numbers from `node:crypto`. */
  readonly challenge?: () => number
  /**
   * Checks whether the peer's certificate allows its name. Returns the reason to reject it, or undefined. Default:
   * allow all.
   */
  readonly refuses?: (peerName: string) => ConnectError | undefined
  /** Set in the first round, if this node can encrypt the connection. */
  readonly negotiation?: Negotiation | undefined
  /** Set in the second round. Returns what the cookie's proofs must cover. */
  readonly binding?: (() => Binding) | undefined
}

/** What a node needs to decide how a new TCP connection is protected. */
export interface Negotiation {
  /** Returns the reason to reject a peer that does not encrypt, or undefined to allow it. */
  readonly refusesPlaintext: (peerName: string) => ConnectError | undefined
  /** Set if this node would skip TLS on this connection. */
  readonly sameMachine?: SameMachine | undefined
}

/** Configuration of a dialing node. */
export interface DialConfig extends CommonConfig {
  readonly role: 'dialler'
  readonly own: Identity
  /** The name of the node to dial. */
  readonly peerName: string
  /** Called when the peer still has a link to this node. Returns whether to replace that link. Default: true. */
  readonly shouldReplace?: () => boolean
}

/** Configuration of an accepting node. */
export interface AcceptConfig extends CommonConfig {
  readonly role: 'acceptor'
  readonly own: Identity
  /**
   * Decides whether `peerName` may connect; see {@link Decision}. Called once per handshake, before the cookie is
   * verified, so it may record that the peer is connecting but must not close a working link.
   */
  readonly decide: (peerName: string) => Decision
  /**
   * Creates a name for a node that requests one, or returns undefined to reject it. Called instead of `decide`.
   * Default: reject.
   */
  readonly nameFor?: (host: string) => Identity | undefined
}

/**
 * An accepting node's decision about a dialing node.
 *
 * - `ok`: the peer may connect.
 * - `ok_simultaneous`: this node was also dialing the peer, and has abandoned its own attempt.
 * - `nok`: this node is also dialing the peer, and its own attempt wins.
 * - `alive`: a link to the peer still exists. The new connection replaces it once the cookie is verified.
 * - `not_allowed`: the peer may not connect.
 */
export type Decision = 'ok' | 'ok_simultaneous' | 'nok' | 'alive' | 'not_allowed'

export type HandshakeConfig = DialConfig | AcceptConfig

/** The peer's identity and flags as received so far. */
export interface HandshakePeer extends Identity {
  /** Includes implied flags; see `withImplied`. */
  readonly flags: bigint
}

/**
 * The status with which the acceptor admitted the dialing node. `ok`: the normal case. `ok_simultaneous`: the acceptor
 * was also dialing, and has abandoned its own attempt. `alive`: the acceptor still had a link to a node of that name,
 * which the new link replaces.
 */
export type AdmissionStatus = 'ok' | 'ok_simultaneous' | 'alive'

/** The result of a complete handshake. */
export interface HandshakeResult {
  readonly peer: HandshakePeer
  /** This node's identity, which the peer may have assigned. */
  readonly own: Identity
  /** The flags that both nodes announced. They apply to both directions. */
  readonly flags: bigint
  /** The status with which the peer admitted this node. Undefined for incoming connections. */
  readonly welcome?: AdmissionStatus
}

/** Whether a node with these flags is hidden: it does not announce PUBLISHED. */
export function isHidden(flags: bigint): boolean {
  return (flags & DFLAG.PUBLISHED) === 0n
}

/**
 * The state of this node's connection to a peer at the moment the peer dials it.
 *
 * - `none`: there is none, although an earlier dial by the peer may still be in its handshake.
 * - `dialling`: this node is dialing the peer.
 * - `up`: there is a link.
 */
export type PeerState = 'none' | 'dialling' | 'up'

/**
 * Decides what to do when a peer dials, by the rule of `accept_pending` in OTP's `net_kernel`: if two nodes dial each
 * other, the dial of the node with the greater name wins. On `ok_simultaneous` the caller drops its own dial. On
 * `alive` it keeps the link until the handshake emits `replace`.
 *
 * One difference from OTP: OTP treats an earlier attempt by the same peer like its own attempt, so a peer that lost
 * connectivity during a handshake may have to wait for that handshake to time out. Here both handshakes continue, and
 * the first to authenticate becomes the link. This is safe because a node never has two concurrent attempts to the same
 * peer, so the earlier one is either dead or from another program.
 */
export function resolveCollision(
  ownName: string,
  peerName: string,
  state: PeerState,
): Exclude<Decision, 'not_allowed'> {
  if (state === 'none') return 'ok'
  if (state === 'up') return 'alive'
  // Atoms are ordered by code points. Within ISO 8859-1, JavaScript compares strings in the same order.
  return ownName > peerName ? 'nok' : 'ok_simultaneous'
}
