import { encodeTerm } from '../../erlang/term/encode.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { Atom } from '../../erlang/term/index.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { LOSSLESS } from '../delivery.ts'
import type { Outgoing } from '../engine.ts'
import { decodeRetained } from '../retained.ts'

/** Limits on the buffer. Nodes that are discovered later miss any messages beyond these limits. */
const MAX_MESSAGES = 10_000
const MAX_BYTES = 16 * 1024 * 1024

interface BufferedMessage {
  readonly outgoing: Outgoing
  /** A copy, because the application may modify the message. */
  readonly encoded: EncodedTerm
  /** The only receiver; undefined for a broadcast. */
  readonly to: Atom | undefined
}

/**
 * Buffers the messages of a newly opened pub/sub while it discovers its members. A node that was already a member when
 * a message was sent receives that message as soon as it is discovered.
 */
export class FirstBroadcasts {
  readonly #buffered: BufferedMessage[] = []
  #bytes = 0
  /** The nodes whose membership status is known. */
  readonly #known = new Set<Atom>()
  readonly #types: TypeRegistry | undefined

  constructor(types?: TypeRegistry) {
    this.#types = types
  }

  get isEmpty(): boolean {
    return this.#buffered.length === 0
  }

  add(outgoing: Outgoing, to?: Atom): void {
    if (this.#buffered.length >= MAX_MESSAGES || this.#bytes >= MAX_BYTES) return
    const keys = outgoing.stringKeys ? 'strings' : 'atoms'
    const encoded = encodeTerm(outgoing.message, { keys, forTsunagi: true, isSnapshot: true }, this.#types)
    this.#buffered.push({ outgoing: { ...outgoing, message: null }, encoded, to })
    this.#bytes += encoded.bytes.length
  }

  /** Records that a node's membership status is known. If it joins later, it gets only later messages. */
  known(node: Atom): void {
    this.#known.add(node)
  }

  /** Returns the messages that a newly discovered member has missed. */
  missedBy(node: Atom): Outgoing[] {
    const missed = this.#known.has(node) ? [] : this.#buffered.filter(({ to }) => to === undefined || to === node)
    this.#known.add(node)
    return missed.map((kept) => ({ ...kept.outgoing, message: decodeRetained(kept, LOSSLESS) }))
  }
}
