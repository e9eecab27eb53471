import { OptionError } from '../../base/errors.ts'
import { boolean, integer, type Resolved, required, resolveOptions, withoutNulls } from '../../base/options.ts'
import type { WaitOptions } from '../../base/wait.ts'
import type { HasPid } from '../../erlang/process/address.ts'
import { type Atom, type DecodeOptions, isAtom, type Pid } from '../../erlang/term/index.ts'
import { DECODE_OPTIONS } from '../../erlang/term/term.ts'

/**
 * Options for `pubsub.presence`. Times are in milliseconds. `poolSize` must be the same on all nodes, and times should
 * be similar. The defaults match Phoenix.Tracker.
 */
export interface PresenceOptions extends DecodeOptions {
  /**
   * The name of the tracker, which must be the same on all nodes: a module name with or without the `Elixir.` prefix
   * (`MyApp.Presence`), or any other atom name that does not start with a capital letter. An `Atom` is used unchanged.
   */
  readonly name: string | Atom
  /**
   * The number of trackers (shards) that the topics are spread over. Nodes with different values miss some of each
   * other's entries, and emit `mismatch`. Default 1.
   *
   * A joining node receives each shard in one message, at about 80 bytes per entry plus metadata, so more shards make
   * these messages smaller.
   */
  readonly poolSize?: number | undefined
  /** How often changes are sent to other nodes. Default 1500. */
  readonly broadcastPeriod?: number | undefined
  /** The number of periods without changes after which a heartbeat is sent. Default 10, and at most half of `downPeriod`. */
  readonly maxSilentPeriods?: number | undefined
  /**
   * How long another node can be silent before its entries are hidden. They reappear with its next message. Must be at
   * least twice the `broadcastPeriod`. Default `broadcastPeriod * maxSilentPeriods * 2`: 30 s.
   */
  readonly downPeriod?: number | undefined
  /**
   * How long another node can be silent before it is forgotten. Must exceed `downPeriod`. Default 1,200,000: 20 min.
   */
  readonly permdownPeriod?: number | undefined
  /** The number of broadcast periods between checks for missed changes. Default 2. */
  readonly clockSamplePeriods?: number | undefined
  /** The sizes of the delta generations kept for nodes that missed changes. Default `[100, 1000, 10000]`. */
  readonly maxDeltaSizes?: readonly number[] | undefined
  /**
   * Whether `close` makes other nodes remove this node's entries immediately. Otherwise they wait for their
   * `downPeriod`, so that clients that reconnect to another node do not appear to leave. Default false.
   */
  readonly permdownOnShutdown?: boolean | undefined
  /**
   * The maximum number of entries across all nodes. Messages that would exceed it are rejected, as malformed ones are,
   * and emit `refused`. Default 1,000,000.
   */
  readonly maxEntries?: number | undefined
  /**
   * Allows keys other than strings, numbers and atoms, and metadata that is not JSON, such as structs. A Phoenix.Presence
   * crashes when it sends such an entry to browsers, so use this only if no BEAM node has a Phoenix.Presence of this
   * name. Default false.
   */
  readonly anyTerms?: boolean | undefined
  /** Whether changes are broadcast on this node as `presence_diff`, as in Phoenix.Presence. Default true. */
  readonly broadcastDiffs?: boolean | undefined
}

const MAX_COUNT = Number.MAX_SAFE_INTEGER
const period = integer(1, 2 ** 31 - 1, 'milliseconds')

const RULES = {
  name: [trackerName, required],
  poolSize: [integer(1, 1024), 1],
  broadcastPeriod: [period, 1500],
  maxSilentPeriods: [integer(1, 2 ** 20), 10],
  downPeriod: [period],
  permdownPeriod: [period, 1_200_000],
  clockSamplePeriods: [integer(1, 2 ** 20), 2],
  maxDeltaSizes: [checkSizes, [100, 1000, 10_000]],
  permdownOnShutdown: [boolean, false],
  maxEntries: [integer(1, MAX_COUNT), 1_000_000],
  anyTerms: [boolean, false],
  broadcastDiffs: [boolean, true],
} as const

/** {@link PresenceOptions} with all defaults filled in. */
export type ResolvedPresenceOptions = Readonly<
  Resolved<typeof RULES> & { readonly downPeriod: number; readonly terms: DecodeOptions }
>

/** @param terms the decode options, from `options` or the pub/sub @throws OptionError */
export function resolvePresenceOptions(options: PresenceOptions, terms: DecodeOptions): ResolvedPresenceOptions {
  const resolved = resolveOptions(withoutNulls(options), 'an object of presence options', RULES, '', DECODE_OPTIONS)
  const { broadcastPeriod, maxSilentPeriods, permdownPeriod } = resolved
  const { downPeriod = period(broadcastPeriod * maxSilentPeriods * 2, 'downPeriod') } = resolved
  if (downPeriod < broadcastPeriod * 2) {
    throw new OptionError('downPeriod', downPeriod, `at least twice the broadcastPeriod of ${broadcastPeriod}`)
  }
  if (permdownPeriod <= downPeriod) {
    throw new OptionError('permdownPeriod', permdownPeriod, `more than the downPeriod of ${downPeriod}`)
  }
  // Otherwise an idle node would be considered down between its heartbeats.
  const periods = Math.floor(downPeriod / broadcastPeriod)
  return {
    ...resolved,
    maxSilentPeriods: Math.min(maxSilentPeriods, Math.floor(periods / 2), periods - 2),
    downPeriod,
    terms,
  }
}

/** The tracker's name as an atom. */
export function trackerName(given: unknown): string {
  const name = isAtom(given) ? given.name : given
  // Shard names add a suffix to this name, and must fit in an atom of at most 255 characters.
  if (typeof name !== 'string' || name === '' || name.length > 230 || !name.isWellFormed()) {
    throw new OptionError('name', given, 'the name of a tracker, such as MyApp.Presence')
  }
  return isAtom(given) || !/^\p{Lu}/u.test(name) || name.startsWith('Elixir.') ? name : `Elixir.${name}`
}

function checkSizes(sizes: unknown): readonly number[] {
  if (!Array.isArray(sizes) || sizes.length === 0 || sizes.length > 16) {
    throw new OptionError('maxDeltaSizes', sizes, 'an array of 1 to 16 sizes')
  }
  return sizes.map((size, i) => integer(1, MAX_COUNT)(size, `maxDeltaSizes[${i}]`))
}

/** Options for `presence.track`. */
export interface TrackOptions {
  /**
   * The process that the entry belongs to. The entry is removed when it terminates. Default: a new process for the
   * handle.
   */
  readonly pid?: Pid | HasPid | undefined
}

/** Options for `presence.watch`. */
export interface WatchOptions {
  /** The most diffs that are buffered for a slow reader. Default: as many as fit into `limits.mailboxBytes`. */
  readonly capacity?: number | undefined
  /** Closes the iterator when aborted. */
  readonly signal?: AbortSignal | undefined
}

/** Options for `presence.ready`. */
export interface PresenceReadyOptions extends WaitOptions {
  /** The number of other nodes whose entries must have arrived. Default 1. */
  readonly nodes?: number | undefined
}

/** Options for `presence.close`. */
export interface CloseOptions {
  /** Whether other nodes remove the entries of this node immediately. Default: the presence's `permdownOnShutdown`. */
  readonly permdown?: boolean | undefined
}

/** Another node with a tracker of the same name. */
export interface PresenceNode {
  readonly name: string
  /** Whether the node has sent something within `downPeriod`. Otherwise its entries are hidden. */
  readonly up: boolean
  /** Whether all entries that the node had when it joined have been received. */
  readonly synced: boolean
}
