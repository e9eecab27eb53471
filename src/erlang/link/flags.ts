/**
 * The capabilities that a node announces in the handshake. Source: OTP `erts/emulator/beam/dist.h`. The protocol's
 * documentation has a wrong value for MANDATORY_25_DIGEST.
 */
export const DFLAG = Object.freeze({
  /** The node is visible: it participates in `global` and is listed by `nodes()`. */
  PUBLISHED: 1n << 0n,
  /** The atom cache before OTP R13. Obsolete. */
  ATOM_CACHE: 1n << 1n,
  /** Multi-word references. */
  EXTENDED_REFERENCES: 1n << 2n,
  /** Process monitors: MONITOR_P and the related signals. */
  DIST_MONITOR: 1n << 3n,
  /** Funs have their own tag. */
  FUN_TAGS: 1n << 4n,
  /** Monitors of registered names. */
  DIST_MONITOR_NAME: 1n << 5n,
  /** The atom cache before OTP R13, for hidden nodes. Obsolete. */
  HIDDEN_ATOM_CACHE: 1n << 6n,
  /** NEW_FUN_EXT. */
  NEW_FUN_TAGS: 1n << 7n,
  /** Pids and ports with IDs wider than 15 bits. */
  EXTENDED_PIDS_PORTS: 1n << 8n,
  /** EXPORT_EXT: `fun m:f/a`. */
  EXPORT_PTR_TAG: 1n << 9n,
  /** BIT_BINARY_EXT: binaries whose last byte is incomplete. */
  BIT_BINARIES: 1n << 10n,
  /** NEW_FLOAT_EXT: floats as IEEE 754. */
  NEW_FLOATS: 1n << 11n,
  /** The io server understands Unicode. */
  UNICODE_IO: 1n << 12n,
  /** Messages have a distribution header with an atom cache. */
  DIST_HDR_ATOM_CACHE: 1n << 13n,
  /** SMALL_ATOM_EXT and SMALL_ATOM_UTF8_EXT. */
  SMALL_ATOM_TAGS: 1n << 14n,
  /** Internal to OTP. Never sent. */
  INTERNAL_15: 1n << 15n,
  /** ATOM_UTF8_EXT and SMALL_ATOM_UTF8_EXT. */
  UTF8_ATOMS: 1n << 16n,
  /** MAP_EXT. */
  MAP_TAG: 1n << 17n,
  /** 32-bit creations: NEW_PID_EXT, NEW_PORT_EXT, NEWER_REFERENCE_EXT. */
  BIG_CREATION: 1n << 18n,
  /** SEND_SENDER: messages that contain the sender's pid. */
  SEND_SENDER: 1n << 19n,
  /** Sequential trace labels can be any term. */
  BIG_SEQTRACE_LABELS: 1n << 20n,
  /** Internal to OTP. Never sent. */
  PENDING_CONNECT: 1n << 21n,
  /** Exit reasons are sent as payload: PAYLOAD_EXIT and the related signals. */
  EXIT_PAYLOAD: 1n << 22n,
  /** Large messages may be sent in fragments. */
  FRAGMENTS: 1n << 23n,
  /** Version 6 of the handshake, with its `N` messages. */
  HANDSHAKE_23: 1n << 24n,
  /** UNLINK_ID and UNLINK_ID_ACK instead of UNLINK. */
  UNLINK_ID: 1n << 25n,
  /** Shorthand for all {@link MANDATORY_25} flags in the lower 32 bits. */
  MANDATORY_25_DIGEST: 1n << 26n,
  /** SPAWN_REQUEST and SPAWN_REPLY. */
  SPAWN: 1n << 32n,
  /** The dialing node requests a name. */
  NAME_ME: 1n << 33n,
  /** Pids, ports and references with numbers as large as their tags allow. */
  V4_NC: 1n << 34n,
  /** Process aliases: ALIAS_SEND. OTP 30 replaces it with ALTACT_SIG. */
  ALIAS: 1n << 35n,
  /** LOCAL_EXT. Internal to OTP 26 and later. Never sent. */
  LOCAL_EXT: 1n << 36n,
  /** Process aliases, and signals with priority: ALTACT_SIG_SEND (OTP 28). */
  ALTACT_SIG: 1n << 37n,
  /** Native records, tag 67 (OTP 29). */
  NATIVE_RECORDS: 1n << 38n,
})

/** The flags that OTP 25 requires of a peer: `0x1070F94`. Tsunagi requires the same. */
export const MANDATORY_25: bigint =
  DFLAG.EXTENDED_REFERENCES |
  DFLAG.FUN_TAGS |
  DFLAG.EXTENDED_PIDS_PORTS |
  DFLAG.UTF8_ATOMS |
  DFLAG.NEW_FUN_TAGS |
  DFLAG.BIG_CREATION |
  DFLAG.NEW_FLOATS |
  DFLAG.MAP_TAG |
  DFLAG.EXPORT_PTR_TAG |
  DFLAG.BIT_BINARIES |
  DFLAG.HANDSHAKE_23

/** The flags that OTP 26 and later require of a peer: `0x403070F94`. */
export const MANDATORY_26: bigint = MANDATORY_25 | DFLAG.V4_NC | DFLAG.UNLINK_ID

/**
 * Flags that every BEAM node has set since OTP 24. C and Java nodes, which pass all messages to the application, lack
 * them.
 */
export const BEAM_NODE_FLAGS: bigint = DFLAG.SPAWN | DFLAG.ALIAS

/** The flags that Tsunagi supports: the same as OTP 29, apart from PUBLISHED. */
const SUPPORTED_FLAGS: bigint =
  MANDATORY_26 |
  DFLAG.MANDATORY_25_DIGEST |
  DFLAG.DIST_MONITOR |
  DFLAG.DIST_MONITOR_NAME |
  DFLAG.UNICODE_IO |
  DFLAG.DIST_HDR_ATOM_CACHE |
  DFLAG.SMALL_ATOM_TAGS |
  DFLAG.SEND_SENDER |
  DFLAG.BIG_SEQTRACE_LABELS |
  DFLAG.EXIT_PAYLOAD |
  DFLAG.FRAGMENTS |
  DFLAG.SPAWN |
  DFLAG.ALIAS |
  DFLAG.ALTACT_SIG |
  DFLAG.NATIVE_RECORDS

/** Options of {@link ourFlags}. */
export interface OurFlagsOptions {
  /** Whether to omit PUBLISHED. Default true. */
  readonly hidden?: boolean
  /** Flags to omit, to emulate an older node. Default none. */
  readonly without?: bigint
}

/** The flags that this node announces. They never include LOCAL_EXT. A handshake that requests a name adds NAME_ME. */
export function ourFlags(options: OurFlagsOptions = {}): bigint {
  const visible = options.hidden === false ? DFLAG.PUBLISHED : 0n
  return (SUPPORTED_FLAGS | visible) & ~(options.without ?? 0n)
}

/**
 * Adds implied flags: MANDATORY_25_DIGEST implies all of {@link MANDATORY_25}, and ALTACT_SIG implies ALIAS, which
 * nodes no longer announce from OTP 30 on.
 */
export function withImplied(flags: bigint): bigint {
  const required = (flags & DFLAG.MANDATORY_25_DIGEST) === 0n ? 0n : MANDATORY_25
  const aliases = (flags & DFLAG.ALTACT_SIG) === 0n ? 0n : DFLAG.ALIAS
  return flags | required | aliases
}

/** The names of the flags that are set, lowest first. */
export function flagNames(flags: bigint): string[] {
  return Object.entries(DFLAG).flatMap(([name, flag]) => ((flags & flag) === 0n ? [] : [name]))
}

/**
 * Extensions of the distribution protocol, which a Tsunagi node lists in its hello. BEAM nodes list none. The same list
 * also carries facts about the sender:
 *
 *     introduced                 it has three other peers that report it, so the receiver need not
 *     largest-message:BYTES      its message size limit
 *     port:PORT                  the port that it listens on, for exit notices
 *     program:AGE:NAME           it was named automatically, AGE ms ago, and will not return after a crash
 *     process:SYSTEM:PID:START   lets a peer on the same system check whether the process has exited
 *     thread:ID                  the kernel's id of its worker thread, so that a peer in the process can check that too
 *     time:SECONDS               its Unix time. A receiver that is over a minute behind logs a warning
 */
export const FEATURES: readonly string[] = [
  // Calls in one signal: control message 200.
  'call',
  // GenServer requests and replies without their envelopes: control messages 201 and 202.
  'bare-call',
]

/** Prefix of a feature that carries a value: the size of the largest message that the node accepts, in bytes. */
export const LARGEST_MESSAGE_FEATURE = 'largest-message:'

/** Prefix of a feature that carries a value: the port that the node listens on. */
export const PORT_FEATURE = 'port:'
