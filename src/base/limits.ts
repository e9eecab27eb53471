const KiB = 1024
const MiB = 1024 * KiB

const defaults = {
  /** The longest frame accepted on an established link. Larger messages arrive in fragments. Default 128 MiB. */
  frameBytes: 128 * MiB,
  /** The longest message accepted in the handshake. Default 4 KiB. */
  handshakeBytes: 4 * KiB,
  /** The deepest nesting of a decoded term. Default 2,000. */
  termDepth: 2_000,
  /** The most terms in one message. Default 16 million. */
  termCount: 16_000_000,
  /** The largest decompressed size of a compressed term. Default 64 MiB. */
  inflatedBytes: 64 * MiB,
  /**
   * The largest message, and the most bytes in the incomplete fragmented messages of one link. A Tsunagi sender throws
   * `ERR_LIMIT`. A larger message from another sender is discarded, and its caller gets the reason. Buffers grow as data
   * arrives: an announced message takes at most 2 MiB, and all incomplete ones twice this limit. Default 256 MiB.
   */
  fragmentedBytes: 256 * MiB,
  /** The most incomplete fragmented messages on one link. Default 256. */
  fragmentSequences: 256,
  /** The most incoming handshakes at once. Default 128. */
  pendingHandshakes: 128,
  /**
   * The most failed handshakes per minute from one address (for IPv6, one /64). Above it, new connections from there
   * are closed until the next attempt is allowed. Silent connections do not count. Default 100.
   */
  failedHandshakes: 100,
  /**
   * The most messages in a mailbox. Above it, the process exits with `mailbox_overflow`, or drops messages if it has
   * `overflow: 'drop'`. Default 1 million.
   */
  mailboxMessages: 1_000_000,
  /**
   * The most bytes in a mailbox, counted as received, before it overflows. It also bounds the buffer of a pub/sub
   * iterator, and the pending output of remote functions. Default 256 MiB.
   */
  mailboxBytes: 256 * MiB,
  /** The most links and monitors between the processes of one peer and those of this node. Default 1 million. */
  peerTies: 1_000_000,
  /** `send` returns false while more bytes than this are queued on a link. Default 1 MiB. */
  linkHighWater: MiB,
  /**
   * `send` throws `ERR_LINK_FULL` while more bytes than this are queued on a link. Replies to links, monitors and spawn
   * requests are always queued. Instead, this node stops reading from a peer whose queue exceeds this limit plus
   * `fragmentedBytes`, until the queue is below this limit again. Default 256 MiB.
   */
  linkMax: 256 * MiB,
  /** The most exposed functions, and the most output requests, that run concurrently for one peer. Default 10,000. */
  spawnedPerPeer: 10_000,
  /** The most messages held for a node while it is dialled. Default 10,000. */
  dialQueue: 10_000,
  /** The most nodes that a topology takes from one answer of its strategy. Default 10,000. */
  topologyNames: 10_000,
  /** The most open connections of an embedded EPMD. Default 1,000. */
  epmdConnections: 1_000,
  /** The most atoms that this node introduces to one BEAM peer as keys of plain objects. Default 10,000. */
  keyAtoms: 10_000,
  /** The most atoms that this node introduces to one BEAM peer in total. Default 100,000. */
  peerAtoms: 100_000,
  /** The most global names and locks. Additional names are ignored and locks are denied. Default 1 million. */
  globalEntries: 1_000_000,
  /**
   * The most memberships in process groups that one peer can have in a scope on this node. A long group name counts
   * more than once. Default 1 million.
   */
  pgMembers: 1_000_000,
  /** The longest source code of a distributed function, in UTF-8. Default 256 KiB. */
  functionBytes: 256 * KiB,
  /**
   * The most writes by one node that a store's loader has ordered but not yet applied. A node holds back its writes
   * above half of its own limit. Default 250,000.
   */
  storeRequests: 250_000,
  /** The most bytes in the keys and values of those writes. Default 256 MiB. */
  storeRequestBytes: 256 * MiB,
  /** The most leases on keys of a store that one node holds or waits for. Default 100,000. */
  storeLeases: 100_000,
}

/**
 * All limits on the resources that a peer can use, in one place. `docs/limits.md` explains each. They are options of
 * `startNode({ limits })`. Sizes are in bytes, times in milliseconds.
 */
export type Limits = { readonly [Name in keyof typeof defaults]: number }

export const defaultLimits: Limits = Object.freeze(defaults)
