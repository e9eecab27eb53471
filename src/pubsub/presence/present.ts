import { OptionError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { encodeMarked, encodeTerm } from '../../erlang/term/encode.ts'
import {
  type Atom,
  atom,
  DecodeError,
  type DecodeOptions,
  decode,
  type EncodeOptions,
  isAtom,
  type Pid,
  type Term,
} from '../../erlang/term/index.ts'
import { messageTemplate } from '../../erlang/term/message-copy.ts'
import { isList } from '../../erlang/term/term.ts'
import { fromTemplate, type Template } from '../../erlang/term/value-template.ts'
import { broadcastTerm } from '../channel-broadcast.ts'
import { LOSSLESS } from '../delivery.ts'
import { type Diff, type Entry, keyText } from './entry.ts'
import { replicaName } from './replicas.ts'

/**
 * Metadata of an entry: the object passed to `track`, with `phx_ref`, which changes with each update. After an update
 * it also has `phx_ref_prev`.
 */
export type Meta = { readonly [key: string]: Term } | ReadonlyMap<Term, Term>

/** An entry of a presence: a user on a topic. */
export interface Present<M extends object = Meta> {
  readonly topic: string
  readonly key: Term
  readonly meta: M
  /** The process that the entry belongs to. */
  readonly pid: Pid
  /** The node that tracks the entry. */
  readonly node: string
}

export const PHX_REF: Atom = atom('phx_ref')
export const PHX_REF_PREV: Atom = atom('phx_ref_prev')

/**
 * Returns a deep copy of `term` that encodes the same way regardless of the encode options.
 *
 * @param keepsBytes false: bytes that are valid UTF-8 become a string, which JSON can represent
 * @throws EncodeError if a BEAM node could not represent it. Such a node may join later, and receives all entries in
 *   one message.
 */
export function exactCopy(term: Term, options: EncodeOptions, keepsBytes = false): Term {
  encodeTerm(term, options)
  const bytes = encodeMarked(term, options, keepsBytes)
  return typeof term === 'object' && term !== null ? decode(bytes, LOSSLESS) : term
}

/** Converts stored terms according to a presence's decode options. Each meta is converted once, on first read. */
export class Views {
  readonly #terms: DecodeOptions
  readonly #metas = new WeakMap<Entry, Template>()

  constructor(terms: DecodeOptions) {
    this.#terms = terms
  }

  present(entry: Entry): Present {
    const { topic, key, pid, replica } = entry
    return { topic: topic as string, key: this.of(key), meta: this.meta(entry), pid, node: replicaName(replica) }
  }

  /** Returns a new copy. */
  meta(entry: Entry): Meta {
    return fromTemplate(getOrAdd(this.#metas, entry, () => messageTemplate(this.of(entry.meta), this.#terms))) as Meta
  }

  diff({ topic, joins, leaves }: TopicDiff): PresenceDiff {
    return { topic, joins: joins.map((it) => this.present(it)), leaves: leaves.map((it) => this.present(it)) }
  }

  /** Returns the stored term itself if the options cannot represent it. Other nodes can store any term. */
  of(term: Term): Term {
    if (typeof term !== 'object' || term === null) return term
    try {
      return decode(encodeMarked(term), this.#terms)
    } catch (error) {
      if (error instanceof DecodeError) return term
      throw error
    }
  }
}

/**
 * Rejects keys that `to_string` cannot convert. They would crash a Phoenix.Presence.
 *
 * @throws OptionError
 */
export function checkKey(key: Term): void {
  if (typeof key !== 'object' || key === null || isAtom(key)) return
  throw new OptionError('key', key, 'a string, a number or an atom, as Phoenix.Presence requires (or set anyTerms)')
}

/**
 * Removes `undefined` in place, as `JSON.stringify` would. It is an atom on the BEAM, which browsers would get as a string.
 *
 * @param term a copy from {@link exactCopy}
 */
export function dropUndefined(term: Term): void {
  if (!(term instanceof Map || isList(term))) return
  for (const [key, value] of term.entries()) {
    if (value !== undefined) dropUndefined(value)
    else if (term instanceof Map) term.delete(key)
    else (term as Term[])[key] = null
  }
}

/** The entries that were added to a topic and removed from it. An update is both. */
export interface PresenceDiff<M extends object = Meta> {
  readonly topic: string
  readonly joins: readonly Present<M>[]
  readonly leaves: readonly Present<M>[]
}

/** The part of a {@link Diff} that belongs to one topic. */
export interface TopicDiff extends Diff {
  readonly topic: string
  readonly joins: Entry[]
  readonly leaves: Entry[]
}

/** Groups a diff by topic. Skips entries that `accepts` rejects, and entries whose topic is not a string. */
export function byTopic(diff: Diff, accepts: (entry: Entry, topic: string) => boolean): Iterable<TopicDiff> {
  const topics = new Map<string, TopicDiff>()
  for (const kind of ['joins', 'leaves'] as const) {
    for (const entry of diff[kind]) {
      const { topic } = entry
      if (typeof topic !== 'string' || !accepts(entry, topic)) continue
      const own = getOrAdd(topics, topic, () => ({ topic, joins: [], leaves: [] }))
      own[kind].push(entry)
    }
  }
  return topics.values()
}

/**
 * The message that Phoenix.Presence broadcasts to the subscribers of a topic, and that channels forward to their
 * clients:
 * `%Phoenix.Socket.Broadcast{topic, event: "presence_diff", payload: %{joins: %{key => %{metas: [meta]}}, leaves: …}}`.
 */
export function presenceDiffBroadcast({ topic, joins, leaves }: PresenceDiff): Term {
  return broadcastTerm(topic, 'presence_diff', { joins: metasByKey(joins), leaves: metasByKey(leaves) })
}

function metasByKey(present: readonly Present[]): Map<Term, { readonly metas: Meta[] }> {
  const keys = new Map<Term, { readonly metas: Meta[] }>()
  for (const { key, meta } of present) {
    getOrAdd(keys, key instanceof Uint8Array ? key : keyText(key), () => ({ metas: [] })).metas.push(meta)
  }
  return keys
}
