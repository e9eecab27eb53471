import type { Msg } from '@nats-io/transport-node'
import { asBuffer } from '../../../base/layout.ts'
import { Decoder } from '../../../erlang/term/decoder.ts'
import { DecodeError, type DecodeOptions, type Term } from '../../../erlang/term/index.ts'
import { internalsOf } from '../../../node/internals.ts'
import type { EngineContext } from '../../../pubsub/engine.ts'
import { FRAGMENT_KIND, PacketAssembler } from './fragments.ts'
import type { NatsMembers } from './members.ts'
import { countEntries, eachEntry, MESSAGES_KIND, type Packet, readPacket, type Subjects } from './packet.ts'

const TERM_VERSION = 131
const EMPTY_BUFFER = Buffer.alloc(0)

/** Settings of a {@link NatsReceiver}. */
export interface NatsReceiverOptions {
  readonly context: EngineContext
  /** Identifies this engine instance, so that its own echo can be ignored. */
  readonly sender: number
  readonly subjects: Subjects
  readonly sequences: Sequences
  readonly members: NatsMembers
}

/**
 * Handles packets from the server. Anyone with permission to publish can send anything, so every packet is checked.
 * Packets that are malformed or do not belong to their subject are dropped and counted.
 */
export class NatsReceiver {
  readonly #options: NatsReceiverOptions
  readonly #decoder: Decoder
  readonly #directSubject: string
  readonly #assembler: PacketAssembler

  constructor(options: NatsReceiverOptions) {
    const { host } = options.context
    this.#options = options
    this.#decoder = new Decoder(internalsOf(host).terms, internalsOf(host).limits)
    this.#assembler = new PacketAssembler(internalsOf(host).limits.fragmentedBytes)
    this.#directSubject = options.subjects.ofNode(host.name)
  }

  /** Handles a message from the server. Never throws. */
  readonly receive = ({ subject, data }: Msg): void => this.#handlePacket(subject, asBuffer(data), false)

  #handlePacket(subject: string, bytes: Buffer, isReassembled: boolean): void {
    const { context, members, sender, sequences, subjects } = this.#options
    const packet = readPacket(bytes)
    if (packet === undefined) return this.#undecodable(undefined)
    if (packet.sender === sender) return

    if (packet.kind === FRAGMENT_KIND && !isReassembled) {
      const result = this.#assembler.add(subject, packet, bytes, context.clock.now())
      if (typeof result === 'string') context.dropped(result, 1, { node: packet.node })
      else if (result !== undefined) this.#handlePacket(subject, result, true)
      return
    }

    const isDirect = subject === this.#directSubject
    if (packet.kind !== MESSAGES_KIND) {
      this.#assembler.trim(context.clock.now())
      const isMemberSubject = isDirect || subject === subjects.members
      if (!isMemberSubject || !this.#handleMemberMessage(members, packet, bytes)) this.#undecodable(packet)
      return
    }

    const stream = sequences.of(subject)
    const topic = packet.topic === undefined ? stream.topic : this.#namedTopic(packet.topic, subject, isDirect)
    const count = countEntries(bytes, packet.body)
    if (topic === undefined || count === undefined || count === 0) return this.#undecodable(packet)

    const lost = sequences.record(stream, packet.sender, packet.sequence, count, packet.first)
    // A duplicate: the packet arrived through both a topic subscription and a pattern subscription.
    if (lost < 0) return

    if (lost > 0) context.dropped('disconnected', lost, { topic, node: packet.node })
    if (!context.hasSubscribers(topic)) return
    eachEntry(bytes, packet.body, (entry) => this.#deliver(topic, packet.node, entry))
  }

  /**
   * Validates the topic that a packet contains. The topic must match the subject, because the server checks permissions
   * only for subjects.
   */
  #namedTopic(topic: string, subject: string, isDirect: boolean): string | undefined {
    if (isDirect) return topic
    const address = this.#options.subjects.ofTopic(topic)
    return address.named && address.subject === subject ? topic : undefined
  }

  #deliver(topic: string, node: string, entry: Buffer): void {
    const { context } = this.#options
    let message: Term
    try {
      message = this.#decode(entry, context.terms)
    } catch (error) {
      return context.dropped('undecodable', 1, { topic, node, error })
    }
    const as = (other: DecodeOptions): Term => this.#decode(entry, other)
    context.deliver({ topic, message, node, dispatcher: undefined, bytes: entry.length, as })
  }

  /** @throws DecodeError */
  #decode(bytes: Buffer, terms: DecodeOptions): Term {
    const decoder = this.#decoder
    if (bytes[0] !== TERM_VERSION) throw new DecodeError(`a term must start with ${TERM_VERSION}`, 0)
    decoder.configure(terms)
    decoder.reset(bytes, 1, bytes.length)
    try {
      const term = decoder.read()
      if (decoder.position !== decoder.end) throw decoder.fail('there are extra bytes after the term')
      return term
    } finally {
      decoder.reset(EMPTY_BUFFER, 0, 0)
    }
  }

  /** Handles a message between members. Returns false if it is invalid. */
  #handleMemberMessage(members: NatsMembers, packet: Packet, bytes: Buffer): boolean {
    const count = countEntries(bytes, packet.body)
    if (count === undefined || count > 1) return false
    // Without an entry, this is empty.
    const body = bytes.subarray(packet.body + 4)
    try {
      return members.handle(packet, () => this.#decode(body, {}))
    } catch {
      return false
    }
  }

  #undecodable(packet: Packet | undefined): void {
    this.#options.context.dropped('undecodable', 1, packet === undefined ? {} : { node: packet.node })
  }
}

/** Maximum number of sender and subject pairs per generation. Two generations are kept. */
const MAX_PAIRS = 65_536

/** A subject on which messages arrive. */
export interface Stream {
  /** The topic of the subject; undefined if the subject does not contain it. */
  readonly topic: string | undefined
  /** The expected sequence number of each sender. */
  readonly next: Map<number, number>
}

/**
 * Tracks the expected sequence number of each sender on each subject. A gap means that messages were lost, for example
 * because this node was disconnected or read too slowly. A number that was already seen is a duplicate, received
 * through a second subscription that covers the subject.
 *
 * The least recently used subjects are evicted to bound memory use.
 */
export class Sequences {
  readonly #topicOf: (subject: string) => string | undefined
  readonly #maxPairs: number
  #young = new Map<string, Stream>()
  #old = new Map<string, Stream>()
  #pairs = 0

  constructor(topicOf: (subject: string) => string | undefined, maxPairs = MAX_PAIRS) {
    this.#topicOf = topicOf
    this.#maxPairs = maxPairs
  }

  of(subject: string): Stream {
    const known = this.#young.get(subject)
    if (known !== undefined) return known
    const stream = this.#old.get(subject) ?? { topic: this.#topicOf(subject), next: new Map() }
    this.#old.delete(subject)
    this.#remember(1 + stream.next.size)
    this.#young.set(subject, stream)
    return stream
  }

  /**
   * Records `count` messages.
   *
   * @returns the number of messages lost before them; −1 for a duplicate
   */
  record(stream: Stream, sender: number, sequence: number, count: number, first: boolean): number {
    const expected = stream.next.get(sender)
    if (expected !== undefined && sequence < expected) return -1
    if (expected === undefined) this.#addSender(stream)
    stream.next.set(sender, sequence + count)
    return expected === undefined || first ? 0 : sequence - expected
  }

  /** Forgets a subject, so that its next message is not treated as a gap. */
  forget(subject: string): void {
    this.#young.delete(subject)
    this.#old.delete(subject)
  }

  /** Forgets all subjects for which `isGone` returns true. */
  forgetAll(isGone: (subject: string) => boolean): void {
    for (const subject of [...this.#young.keys(), ...this.#old.keys()]) if (isGone(subject)) this.forget(subject)
  }

  #addSender({ next }: Stream): void {
    if (next.size >= this.#maxPairs / 2) next.clear()
    this.#remember(1)
  }

  #remember(pairs: number): void {
    this.#pairs += pairs
    if (this.#pairs <= this.#maxPairs) return
    this.#old = this.#young
    this.#young = new Map()
    this.#pairs = pairs
  }
}
