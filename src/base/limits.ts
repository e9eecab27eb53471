import { type Check, type Optional, plainObject, rejectUnknownOptions } from './options.ts'

const KiB = 1024
const MiB = 1024 * KiB

const defaults = {
  /** The maximum frame size on an established connection. Larger messages arrive in fragments. Default 128 MiB. */
  frameBytes: 128 * MiB,
  /** The maximum size of a handshake message. Default 4 KiB. */
  handshakeBytes: 4 * KiB,
  /** The maximum nesting depth of a decoded term. Default 2,000. */
  termDepth: 2_000,
  /** The maximum number of terms in one message. Default 16 million. */
  termCount: 16_000_000,
  /** The maximum decompressed size of a compressed term. Default 64 MiB. */
  inflatedBytes: 64 * MiB,
  /**
   * The maximum size of a message, and of all incomplete fragmented messages on one connection combined. A Tsunagi
   * sender throws `ERR_LIMIT`. A larger message from another sender is discarded, and its caller gets the reason.
   * Buffers grow as data arrives: an announced message takes at most 2 MiB, and all incomplete messages at most twice
   * this limit. Default 256 MiB.
   */
  fragmentedBytes: 256 * MiB,
  /** The maximum number of incomplete fragmented messages on one connection. Default 256. */
  fragmentSequences: 256,
  /** The maximum number of concurrent incoming handshakes. Default 128. */
  pendingHandshakes: 128,
  /**
   * The maximum number of failed handshakes per minute from one address (for IPv6, one /64). Beyond that, new
   * connections from the address are closed until the next attempt is allowed. Connections that send nothing are not
   * counted. Default 100.
   */
  failedHandshakes: 100,
  /**
   * The maximum number of messages in a mailbox. Beyond that, the process exits with `mailbox_overflow`, or drops
   * messages if it has `overflow: 'drop'`. Default 1 million.
   */
  mailboxMessages: 1_000_000,
  /**
   * The maximum size of a mailbox, measured in bytes on the wire. It also bounds the buffers of all of the node's
   * iterators together, and the pending output of remote functions. Default 256 MiB.
   */
  mailboxBytes: 256 * MiB,
  /** The maximum number of links and monitors between one peer's processes and local processes. Default 1 million. */
  peerTies: 1_000_000,
  /** `send` returns false while more bytes than this are queued on a connection. Default 1 MiB. */
  linkHighWater: MiB,
  /**
   * `send` throws `ERR_LINK_FULL` while more bytes than this are queued on a connection. Replies to links, monitors and
   * spawn requests are always queued. Instead, this node stops reading from a peer whose queue exceeds this limit plus
   * `fragmentedBytes`, until the queue is below this limit again. Default 256 MiB.
   */
  linkMax: 256 * MiB,
  /** The maximum number of concurrent calls, of open streams, and of output requests, per peer. Default 10,000. */
  spawnedPerPeer: 10_000,
  /** The maximum encoded size of a typed call's `meta`. Default 16 KiB. */
  callMetaBytes: 16 * KiB,
  /** The maximum number of messages queued for a node while connecting to it. Default 10,000. */
  dialQueue: 10_000,
  /** The maximum number of nodes that a topology accepts from one result of its strategy. Default 10,000. */
  topologyNames: 10_000,
  /** The maximum number of open connections to an embedded EPMD. Default 1,000. */
  epmdConnections: 1_000,
  /**
   * The maximum number of atoms that this node introduces to one BEAM peer as keys of plain objects. Default 10,000.
   */
  keyAtoms: 10_000,
  /** The maximum number of atoms that this node introduces to one BEAM peer in total. Default 100,000. */
  peerAtoms: 100_000,
  /**
   * The maximum number of global names and locks. Additional names are ignored and locks are denied. Default 1 million.
   */
  globalEntries: 1_000_000,
  /**
   * The maximum number of process group memberships that one peer can have in a scope on this node. A long group name
   * counts more than once. Default 1 million.
   */
  pgMembers: 1_000_000,
  /** The maximum size of a distributed function's source code, in UTF-8 bytes. Default 256 KiB. */
  functionBytes: 256 * KiB,
  /**
   * The maximum number of writes by one node that a store's loader has ordered but not yet applied. A node delays
   * further writes once it reaches half of its local limit. Default 250,000.
   */
  storeRequests: 250_000,
  /** The maximum total size of the keys and values in the writes counted by `storeRequests`. Default 256 MiB. */
  storeRequestBytes: 256 * MiB,
  /** The maximum number of leases on a store's keys that one node can hold or wait for. Default 100,000. */
  storeLeases: 100_000,
  /** The maximum number of live actors on this node. Further actors start on other hosts. Default 250,000. */
  actors: 250_000,
  /** The maximum number of calls queued for one actor. Default 5,000. */
  actorMailbox: 5_000,
  /** The maximum size of an actor's encoded state. Default 1 MiB. */
  actorStateBytes: MiB,
  /** The maximum size of one turn's writes to an actor's storage. Each key counts 512 bytes extra. Default 8 MiB. */
  actorWriteBytes: 8 * MiB,
  actorBackgroundTasks: 32,
  /** The maximum size of a message from a WebSocket to an actor. Default 1 MiB. */
  connectionMessageBytes: MiB,
  /**
   * The maximum size of a socket's messages queued for its actor. Each counts as at least 1 KiB, or 64 bytes while
   * the socket is paused, which happens at half of the limit. Default 4 MiB.
   */
  connectionReceiveBytes: 4 * MiB,
  /** The maximum size of a message from an actor to a socket, and of a socket's unsent messages. Default 16 MiB. */
  connectionSendBytes: 16 * MiB,
  /** The maximum encoded size of an actor's connection, including its `data`. Default 16 KiB. */
  connectionDataBytes: 16 * KiB,
}

/**
 * All limits on the resources that a peer can use, in one place. `docs/reference/limits.md` explains each limit. Set them with
 * `startNode({ limits })`. Sizes are in bytes, times in milliseconds.
 */
export type Limits = { readonly [Name in keyof typeof defaults as Exclude<Name, 'actorBackgroundTasks'>]: number } & {
  /**
   * The maximum number of background tasks that one actor runs at a time. Others wait. Default 32. It is optional, so
   * that a program that lists all other limits still compiles.
   */
  readonly actorBackgroundTasks?: number
}

/** The limits that apply unless `startNode({ limits })` overrides them. */
export const defaultLimits: Required<Limits> = Object.freeze(defaults)

/** The maximum size of a stored value, and of the values and deleted keys in one write to a store. */
export const MAX_WRITE_BYTES = 64 * MiB

const LIMIT_NAMES = Object.keys(defaults)

/** Validates a `limits` option with `check`, and fills in the defaults. @throws OptionError */
export function resolveLimits(value: unknown, check: Check<number>): Limits {
  const given = plainObject<Optional<Limits>>(value, 'limits', 'an object of limits')
  rejectUnknownOptions(given, LIMIT_NAMES, 'limits.')
  const limits: Record<string, number> = { ...defaults }
  for (const [name, limit] of Object.entries(given))
    if (limit !== undefined) limits[name] = check(limit, `limits.${name}`)
  return limits as Limits
}
