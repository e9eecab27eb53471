import type { NatsConnection } from '@nats-io/transport-node'
import { TsunagiError } from '../../../base/errors.ts'
import type { Limits } from '../../../base/limits.ts'
import { setLatest } from '../../../base/maps.ts'
import { queueMicrotask } from '../../../base/timers.ts'
import { withErrorPath } from '../../../erlang/term/encode.ts'
import { DEFAULT_MESSAGE_LIMITS } from '../../../erlang/term/encode-limits.ts'
import { Encoder } from '../../../erlang/term/encoder.ts'
import type { Term } from '../../../erlang/term/index.ts'
import type { TypeRegistry } from '../../../erlang/term/type-registry.ts'
import { Writer } from '../../../erlang/term/writer.ts'
import type { DropCause } from '../../../pubsub/engine.ts'
import { splitPacket } from './fragments.ts'
import { header, MESSAGES_KIND, type Subjects, stamp } from './packet.ts'

/** Maximum size of a packet that holds several messages. */
const MAX_BATCH_BYTES = 32 * 1024
/** A buffer that has grown beyond this size is replaced by a small one. */
const MAX_REUSED_BUFFER_BYTES = 4 * MAX_BATCH_BYTES
/** Maximum number of subjects whose sequence numbers are remembered. */
const MAX_ROUTES = 16_384
const TERM_VERSION = 131

interface Route {
  readonly subject: string
  /** Whether the packet contains the topic, because it cannot be derived from the subject. */
  readonly named: boolean
  /** The sequence number of the next message. */
  sequence: number
  first: boolean
}

/** Settings of a {@link NatsPublisher}. */
export interface PublisherOptions {
  readonly types?: TypeRegistry | undefined
  /** Identifies this engine instance. */
  readonly sender: number
  /** The node's name. */
  readonly node: string
  readonly subjects: Subjects
  readonly outbox: Pick<NatsOutbox, 'maxBytes' | 'send'>
}

/**
 * Batches messages into packets. Consecutive messages to the same subject share a packet if they are published in the
 * same turn of the event loop. This reduces the load on the server and the receivers, and needs no timer.
 */
export class NatsPublisher {
  readonly #options: PublisherOptions
  readonly #topics = new Map<string, Route>()
  /**
   * Routes whose packets contain the topic. Keyed by subject, because such topics can be very long, and direct messages
   * to one node can have many different topics.
   */
  readonly #namedRoutes = new Map<string, Route>()
  /** Undefined while it is in use, because a getter in the message may publish something itself. */
  #idleEncoder: Encoder | undefined
  readonly #packet = new Writer(4096)
  readonly #plainHeader: Buffer
  /**
   * The number of messages published so far. A new sequence starts at this number, so it is greater than all earlier
   * sequence numbers on the same subject.
   */
  #total = 0
  #route: Route | undefined
  #topic = ''
  #messages = 0
  /** Whether the current packet may be split. A batch may, so that a large message cannot take the others with it. */
  #isSplittable = false

  constructor(options: PublisherOptions) {
    this.#options = options
    this.#plainHeader = header(MESSAGES_KIND, options.sender, options.node, undefined)
  }

  /**
   * Sends to all subscribers of a topic.
   *
   * @param maxSplitBytes up to this size, a message that exceeds the server's limit is sent in fragments
   * @throws EncodeError; TsunagiError `ERR_LIMIT`, before sending anything
   */
  publish(topic: string, message: Term, stringKeys: boolean, maxSplitBytes = 0): void {
    const known = this.#topics.get(topic)
    if (known !== undefined) return this.#add(known, topic, message, stringKeys, maxSplitBytes)
    const { subject, named } = this.#options.subjects.ofTopic(topic)
    if (named) return this.#add(this.#namedRoute(subject), topic, message, stringKeys, maxSplitBytes)
    const route = this.#newRoute(subject, false)
    setLatest(this.#topics, topic, route, MAX_ROUTES)
    this.#add(route, topic, message, stringKeys, maxSplitBytes)
  }

  /** Sends to one node. @throws EncodeError; TsunagiError `ERR_LIMIT`, before sending anything */
  publishTo(node: string, topic: string, message: Term, stringKeys: boolean, maxSplitBytes = 0): void {
    this.#add(this.#namedRoute(this.#options.subjects.ofNode(node)), topic, message, stringKeys, maxSplitBytes)
  }

  /** Sends the current packet. */
  readonly flush = (): void => {
    const route = this.#route
    if (route === undefined) return

    const { bytes, position } = this.#packet
    const packet = Buffer.allocUnsafe(position)
    bytes.copy(packet, 0, 0, position)
    if (bytes.length > MAX_REUSED_BUFFER_BYTES) this.#packet.bytes = Buffer.allocUnsafe(4096)
    stamp(packet, route.sequence, route.first)

    const messages = this.#messages
    route.sequence += messages
    route.first = false
    this.#route = undefined
    this.#options.outbox.send(route.subject, packet, messages, this.#isSplittable)
  }

  #namedRoute(subject: string): Route {
    const known = this.#namedRoutes.get(subject)
    if (known !== undefined) return known
    const route = this.#newRoute(subject, true)
    setLatest(this.#namedRoutes, subject, route, MAX_ROUTES)
    return route
  }

  #newRoute(subject: string, named: boolean): Route {
    return { subject, named, sequence: this.#total, first: true }
  }

  #add(route: Route, topic: string, message: Term, stringKeys: boolean, maxSplitBytes = 0): void {
    // Encode first: a getter in the message may publish something itself and change the current packet.
    const term = this.#encode(message, stringKeys)
    const size = 4 + term.length
    const max = this.#options.outbox.maxBytes
    const same = this.#route === route && (!route.named || this.#topic === topic)
    if (!same || this.#packet.position + size > Math.min(MAX_BATCH_BYTES, max)) {
      const head = route.named
        ? header(MESSAGES_KIND, this.#options.sender, this.#options.node, topic)
        : this.#plainHeader
      if (head.length + size > Math.max(max, maxSplitBytes)) throw tooLargeError(head.length + size, max, maxSplitBytes)
      this.flush()
      this.#packet.position = 0
      this.#packet.raw(head)
      this.#route = route
      this.#topic = topic
      this.#messages = 0
      queueMicrotask(this.flush)
    }

    this.#packet.u32(term.length)
    this.#packet.raw(term)
    this.#messages++
    this.#isSplittable = maxSplitBytes > 0 || this.#messages > 1
    this.#total++
  }

  /** Unlike `encodeTerm`, this makes no copy, so the result is valid only until the next call. */
  #encode(message: Term, stringKeys: boolean): Buffer {
    const encoder = this.#idleEncoder ?? new Encoder(new Writer(4096))
    this.#idleEncoder = undefined
    encoder.markBytes = true
    encoder.types = this.#options.types
    encoder.stringKeys = stringKeys

    const { out } = encoder
    if (out.bytes.length > MAX_REUSED_BUFFER_BYTES) out.bytes = Buffer.allocUnsafe(4096)
    try {
      out.limits = encoder.types?.messageLimits ?? DEFAULT_MESSAGE_LIMITS
      out.position = 0
      out.u8(TERM_VERSION)
      encoder.write(message)
      return out.bytes.subarray(0, out.position)
    } catch (error) {
      throw withErrorPath(message, error, encoder)
    } finally {
      this.#idleEncoder = encoder
    }
  }
}

function tooLargeError(bytes: number, maxPayload: number, maxSplitBytes: number): TsunagiError {
  const limit =
    maxSplitBytes > maxPayload
      ? `limits.fragmentedBytes is ${maxSplitBytes}`
      : `the NATS server allows ${maxPayload} (max_payload)`
  const text = `the message is ${bytes} bytes with its header, but ${limit}`
  return new TsunagiError('ERR_LIMIT', text)
}

/** Ask the server for a confirmation once this many bytes are unconfirmed, or at the high-water mark if lower. */
const CONFIRM_THRESHOLD_BYTES = 64 * 1024
/** The default `max_payload` of a NATS server. */
const DEFAULT_MAX_PAYLOAD_BYTES = 1024 * 1024

/** Settings of a {@link NatsOutbox}. */
export interface OutboxOptions {
  readonly limits: Limits
  /** Maximum number of bytes to buffer while disconnected. */
  readonly buffer: number
  dropped(cause: DropCause, messages: number): void
}

interface Packet {
  readonly subject: string
  readonly bytes: Buffer
  readonly messages: number
  readonly isSplittable: boolean
}

/**
 * Limits the bytes in flight to the server. nats.js buffers without limit, and discards its buffer when a connection
 * closes. The outbox regularly asks the server for a confirmation, to track how much data is still in flight. While
 * disconnected, it buffers up to `buffer` bytes; packets beyond that are dropped and counted.
 */
export class NatsOutbox {
  readonly #options: OutboxOptions
  #connection: NatsConnection | undefined
  #waiting: Packet[] = []
  #waitingBytes = 0
  /** Bytes sent that the server has not confirmed. */
  #unconfirmed = 0
  #confirming = false
  readonly #confirmAfter: number
  /** Resolvers of the pending `whenWritable` promises. */
  #waiters: (() => void)[] = []
  #maxBytes = DEFAULT_MAX_PAYLOAD_BYTES

  constructor(options: OutboxOptions) {
    this.#options = options
    this.#confirmAfter = Math.min(CONFIRM_THRESHOLD_BYTES, options.limits.linkHighWater)
  }

  /** The maximum packet size of the current server, or of the last server while disconnected. */
  get maxBytes(): number {
    return this.#connection?.info?.max_payload ?? this.#maxBytes
  }

  /** Whether more than `limits.linkHighWater` bytes are waiting or unconfirmed. */
  get isFull(): boolean {
    return this.#waitingBytes + this.#unconfirmed > this.#options.limits.linkHighWater
  }

  /** Whether the server has confirmed every packet that has not been dropped. */
  get isEmpty(): boolean {
    return this.#waitingBytes + this.#unconfirmed === 0
  }

  /** Sends the waiting packets, and all later ones, over a new connection. */
  open(connection: NatsConnection): void {
    this.#connection = connection
    this.#unconfirmed = 0
    const waiting = this.#waiting
    this.#waiting = []
    this.#waitingBytes = 0
    for (const packet of waiting) this.#write(connection, packet)
    this.#wake()
  }

  /** Resolves when the outbox is not full. */
  whenWritable(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiters.push(resolve)
      this.#wake()
    })
  }

  /** Called when the connection is lost. */
  close(): void {
    this.#maxBytes = this.maxBytes
    this.#connection = undefined
    this.#unconfirmed = 0
    this.#wake()
  }

  /** Called when the engine shuts down. Drops the buffered packets. */
  end(): void {
    for (const { messages } of this.#waiting.splice(0)) this.#options.dropped('disconnected', messages)
    this.#waitingBytes = 0
    this.close()
  }

  /** Sends a packet that contains `messages` messages. The caller must not modify `bytes` afterward. */
  send(subject: string, bytes: Buffer, messages: number, isSplittable: boolean): void {
    const packet = { subject, bytes, messages, isSplittable }
    if (this.#connection === undefined) this.#enqueue(packet)
    else if (this.#unconfirmed + bytes.length > this.#options.limits.linkMax)
      this.#options.dropped('link-full', messages)
    else this.#write(this.#connection, packet)
  }

  #enqueue(packet: Packet): void {
    if (this.#waitingBytes + packet.bytes.length > this.#options.buffer) {
      this.#options.dropped('disconnected', packet.messages)
    } else {
      this.#waitingBytes += packet.bytes.length
      this.#waiting.push(packet)
    }
  }

  #write(connection: NatsConnection, packet: Packet): void {
    // The limit is checked again, because the packet may have been built before the server was known.
    const { maxBytes } = this
    const { bytes, isSplittable } = packet
    const payloads = bytes.length <= maxBytes ? [bytes] : isSplittable ? splitPacket(bytes, maxBytes) : []
    if (payloads.length === 0) return this.#options.dropped('too-large', packet.messages)

    try {
      for (const payload of payloads) connection.publish(packet.subject, payload)
    } catch {
      // The connection was closed, and the session has not reported it yet.
      return this.#enqueue(packet)
    }
    this.#unconfirmed += packet.bytes.length
    if (this.#unconfirmed > this.#confirmAfter && !this.#confirming) this.#confirm(connection)
  }

  /** Requests a confirmation for everything sent so far. Only one request is in flight at a time. */
  #confirm(connection: NatsConnection): void {
    const asked = this.#unconfirmed
    this.#confirming = true
    const answered = (): void => {
      this.#confirming = false
      if (connection !== this.#connection) return
      this.#unconfirmed = Math.max(0, this.#unconfirmed - asked)
      if (this.#unconfirmed > this.#confirmAfter) this.#confirm(connection)
      this.#wake()
    }

    connection.flush().then(answered, () => {
      this.#confirming = false
    })
  }

  #wake(): void {
    if (this.isFull) return
    for (const resolve of this.#waiters.splice(0)) resolve()
  }
}
