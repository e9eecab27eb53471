import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import { OptionError } from '../../../base/errors.ts'

/**
 * The payload of a NATS message. All numbers are big-endian.
 *
 * | bytes | |
 * |---|---|
 * | 1 | version of the format, 1 |
 * | 1 | kind: 0 for messages; `members.ts` and `fragments.ts` define the other kinds |
 * | 1 | flags: 1 the packet contains the topic, 2 the sequence restarts |
 * | 6 | sender: a random number that identifies the engine instance |
 * | 6 | sequence: the number of the first message, counted for each sender and subject |
 * | 1, n | the sender's node name, UTF-8 |
 * | 4, n | with flag 1: the topic, UTF-8 |
 * | (4, n)* | the messages in the order they were sent, in the External Term Format |
 */
export interface Packet {
  readonly kind: number
  readonly sender: number
  readonly sequence: number
  /** Whether the sender's sequence restarts here, in which case a gap before this packet is not a loss. */
  readonly first: boolean
  readonly node: string
  /** Undefined if the subject contains the topic. */
  readonly topic: string | undefined
  /** The offset of the first message. */
  readonly body: number
}

/** The version of the format, and the first byte of every packet. */
const FORMAT_VERSION = 1
/** The kind of a packet with messages. */
export const MESSAGES_KIND = 0
const FLAG_TOPIC = 1
const FLAG_FIRST = 2

/** The offset of the node name's length. */
const NAME_LENGTH_OFFSET = 15
const KIND_OFFSET = 1
const FLAGS_OFFSET = 2
const SENDER_OFFSET = 3
const SEQUENCE_OFFSET = 9
/** The exclusive upper bound of sender ids. */
export const SENDER_ID_LIMIT = 2 ** 48

/** Returns a header without a sequence number. @param topic only if the subject does not contain it */
export function header(kind: number, sender: number, node: string, topic: string | undefined): Buffer {
  const [fixed, name] = [Buffer.alloc(NAME_LENGTH_OFFSET + 1), Buffer.from(node)]
  fixed[0] = FORMAT_VERSION
  fixed[KIND_OFFSET] = kind
  fixed[FLAGS_OFFSET] = topic === undefined ? 0 : FLAG_TOPIC
  fixed.writeUIntBE(sender, SENDER_OFFSET, 6)
  fixed[NAME_LENGTH_OFFSET] = name.length
  return Buffer.concat([fixed, name, ...(topic === undefined ? [] : [lengthPrefixed(Buffer.from(topic))])])
}

/** Prefixes `bytes` with their 32-bit length. */
export function lengthPrefixed(bytes: Buffer): Buffer {
  const length = Buffer.alloc(4)
  length.writeUInt32BE(bytes.length)
  return Buffer.concat([length, bytes])
}

/** Writes the sequence number into a header. */
export function stamp(packet: Buffer, sequence: number, first: boolean): void {
  packet.writeUIntBE(sequence, SEQUENCE_OFFSET, 6)
  if (first) packet[FLAGS_OFFSET] = (packet[FLAGS_OFFSET] as number) | FLAG_FIRST
}

/** Reads a header. Returns undefined if it is malformed. Never throws. */
export function readPacket(bytes: Buffer): Packet | undefined {
  if (bytes.length <= NAME_LENGTH_OFFSET || bytes[0] !== FORMAT_VERSION) return undefined
  const flags = bytes[FLAGS_OFFSET] as number
  if (flags > (FLAG_TOPIC | FLAG_FIRST)) return undefined

  let at = NAME_LENGTH_OFFSET + 1 + (bytes[NAME_LENGTH_OFFSET] as number)
  const node = readUtf8(bytes, NAME_LENGTH_OFFSET + 1, at)
  if (node === undefined) return undefined

  let topic: string | undefined
  if ((flags & FLAG_TOPIC) !== 0) {
    if (at + 4 > bytes.length) return undefined
    const begin = at + 4
    at = begin + bytes.readUInt32BE(at)
    topic = readUtf8(bytes, begin, at)
    if (topic === undefined) return undefined
  }

  return {
    kind: bytes[KIND_OFFSET] as number,
    sender: bytes.readUIntBE(SENDER_OFFSET, 6),
    sequence: bytes.readUIntBE(SEQUENCE_OFFSET, 6),
    first: (flags & FLAG_FIRST) !== 0,
    node,
    topic,
    body: at,
  }
}

/** Returns the number of messages in a packet, or undefined if the last message is truncated. */
export function countEntries(bytes: Buffer, body: number): number | undefined {
  let count = 0
  let at = body
  while (at < bytes.length) {
    if (at + 4 > bytes.length) return undefined
    at += 4 + bytes.readUInt32BE(at)
    count++
  }
  return at === bytes.length ? count : undefined
}

/** Calls `take` with each message. Call {@link countEntries} first to check the packet. */
export function eachEntry(bytes: Buffer, body: number, take: (entry: Buffer) => void): void {
  for (let at = body; at < bytes.length; ) {
    const begin = at + 4
    at = begin + bytes.readUInt32BE(at)
    take(bytes.subarray(begin, at))
  }
}

function readUtf8(bytes: Buffer, begin: number, end: number): string | undefined {
  if (end > bytes.length) return undefined
  const part = bytes.subarray(begin, end)
  return isUtf8(part) ? part.toString('utf8') : undefined
}

/** The maximum length of a subject with a topic. By default, NATS servers accept control lines of up to 4,096 bytes. */
const MAX_SUBJECT_LENGTH = 1024
const EMPTY_TOKEN = '%'

/** The subject of a topic. */
export interface PacketAddress {
  readonly subject: string
  /** Whether the packet has to contain the topic, because the subject is a hash of it. */
  readonly named: boolean
}

/**
 * The subjects of one pub/sub:
 *
 * | subject | messages |
 * |---|---|
 * | `<prefix>.<name>.t.<token>.<token>…` | a topic, with one token for each part between colons |
 * | `<prefix>.<name>.l.<SHA-256 in base64url>` | a topic whose subject would be longer than 1,024 characters |
 * | `<prefix>.<name>.d.<node>` | to a single node |
 * | `<prefix>.<name>.m` | between members, to all nodes |
 *
 * Tokens are percent-encoded as in URLs, including `.` and `*`, which are special in subjects. An empty token is `%`.
 * Every topic therefore has exactly one subject, and the pattern `sensor:*` becomes `….sensor.>`.
 */
export class Subjects {
  /** The subject for messages between members. */
  readonly members: string
  readonly #topics: string
  readonly #long: string
  readonly #direct: string

  constructor(prefix: string, name: string) {
    const root = `${prefix}.${encodeToken(name)}`
    this.members = `${root}.m`
    this.#topics = `${root}.t.`
    this.#long = `${root}.l.`
    this.#direct = `${root}.d.`
  }

  /** @throws URIError if the topic has lone surrogates */
  ofTopic(topic: string): PacketAddress {
    // A subject is never shorter than its topic, so do not escape very long topics.
    const subject =
      topic.length > MAX_SUBJECT_LENGTH ? undefined : this.#topics + topic.split(':').map(encodeToken).join('.')
    if (subject !== undefined && subject.length <= MAX_SUBJECT_LENGTH) return { subject, named: false }
    return { subject: this.#long + createHash('sha256').update(topic).digest('base64url'), named: true }
  }

  /** The inverse of `ofTopic`. Returns undefined for a hashed subject, or one that `ofTopic` cannot produce. */
  topicOf(subject: string): string | undefined {
    if (!subject.startsWith(this.#topics)) return undefined
    try {
      const topic = subject.slice(this.#topics.length).split('.').map(decodeToken).join(':')
      return this.ofTopic(topic).subject === subject ? topic : undefined
    } catch {
      return undefined
    }
  }

  /** Returns wildcard subjects that cover every topic with the prefix `start`, and possibly more topics. */
  wildcardsForPrefix(start: string): readonly string[] {
    const parts = start.split(':').slice(0, -1)
    const subject = `${this.#topics}${parts.map((part) => `${encodeToken(part)}.`).join('')}>`
    return [subject.length <= MAX_SUBJECT_LENGTH ? subject : `${this.#topics}>`, `${this.#long}*`]
  }

  /** The subject for messages to a single node. */
  ofNode(node: string): string {
    return this.#direct + encodeToken(node)
  }
}

/**
 * Keeps clusters that share a server apart. The cookie cannot replace a missing name, because the server could test
 * guesses against anything that is derived from it.
 *
 * @throws OptionError if the node has no cluster name
 */
export function defaultPrefix(cluster: string): string {
  if (cluster !== '') return `tsunagi.${encodeToken(cluster)}`
  const message =
    'nats() needs a name that keeps this application apart from others on the server. ' +
    'Pass `cluster` to startNode, or `prefix` to nats()'
  throw new OptionError('prefix', undefined, '', message)
}

/** Whether `wildcard` matches `subject`. Only a trailing `*` or `>` is supported. */
export function covers(wildcard: string, subject: string): boolean {
  return subject.startsWith(wildcard.slice(0, -1)) && subject.length >= wildcard.length
}

function encodeToken(text: string): string {
  if (text === '') return EMPTY_TOKEN
  return encodeURIComponent(text).replace(/[.*]/g, percentEncode)
}

function percentEncode(character: string): string {
  return `%${character.charCodeAt(0).toString(16).toUpperCase()}`
}

function decodeToken(text: string): string {
  return text === EMPTY_TOKEN ? '' : decodeURIComponent(text)
}
