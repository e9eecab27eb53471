import { TsunagiError } from '../../base/errors.ts'
import type { Limits } from '../../base/limits.ts'
import { type Atom, isAtom, Pid, type Reference } from '../term/index.ts'
import * as tag from '../term/tags.ts'
import { ProtocolError } from './errors.ts'
import type { Outbox, Slab } from './outbox.ts'

/*
 * Message fragmentation.
 *
 * A link is a single byte stream, so a large message sent in one frame would hold up every signal behind it
 * (head-of-line blocking). Large messages are therefore split into fragments, which are interleaved with other traffic.
 * `FragmentScheduler` decides what to send next, and `IncomingFragments` reassembles the peer's messages. Interleaving
 * reorders messages, so the sender maintains three invariants:
 *
 * - Signals from one process to another arrive in the order in which they were sent, as Erlang guarantees. A message
 *   waits behind any unfinished message from the same sender that may be for the same receiver.
 * - Atom cache updates reach the peer in the order in which they were encoded. Only the first fragment has an atom
 *   header, so a message that uses the cache queues that fragment immediately. A message that may have to wait is
 *   encoded without the cache.
 * - The peer's reassembly limits are respected, as announced or else assumed to equal this node's. A message that would
 *   exceed them is parked until others finish. One message is always allowed to proceed, so the link cannot stall.
 *
 * The receiver does not trust the announced fragment count: it enforces its limits on the bytes that actually arrive.
 * When a single message is too large, the receiver keeps only its first fragment. That fragment holds the control
 * message, which is enough to reject the message without closing the link. Any other violation is a protocol error.
 */

/** Payload bytes of one fragment, as in OTP. */
export const FRAGMENT_BYTES = 64 * 1024

/**
 * Messages above this size are sent in fragments. It is a little more than one fragment, so that a 64 KiB binary and
 * its envelope are still sent whole.
 */
export const FRAGMENT_THRESHOLD_BYTES = FRAGMENT_BYTES + 1024

/**
 * Preallocation for an incoming message. Its buffer starts at up to `RESERVED_BYTES` and grows to as much as
 * `RESERVE_FACTOR` times the bytes received, never exceeding the announced length. If that would take all buffers
 * together over the limit for incomplete messages, the buffer gets only one eighth of headroom.
 */
const RESERVED_BYTES = 2 * 1024 * 1024
const RESERVE_FACTOR = 8

/** The size of the largest message that a node accepts. A frame limit that leaves no room for a fragment lowers it. */
export function largestMessage({ fragmentedBytes, frameBytes }: Limits): number {
  return frameBytes < FRAGMENT_THRESHOLD_BYTES ? Math.min(frameBytes, fragmentedBytes) : fragmentedBytes
}

/** Creates the error for a message that exceeds the receiver's size limit. `by` names the receiving node. */
export function messageTooLarge(bytes: number, limit: number, by: string): TsunagiError {
  const message = `a message of ${bytes} bytes is too large: ${by} accepts ${limit} (limits.fragmentedBytes)`
  return new TsunagiError('ERR_LIMIT', message)
}

/** Minimum number of bytes charged per fragment. Otherwise a peer could send unlimited empty fragments. */
const MIN_FRAGMENT_COST_BYTES = 256

/**
 * A large outgoing message, split into frames:
 *
 *     first: length u32, 131, 69, sequence u64, fragments left u64 (the total), atom header, data
 *     next:  length u32, 131, 70, sequence u64, fragments left u64 (down to 1), data
 *
 * The first fragment contains the whole control message. Source: OTP, "Distribution Header for fragmented messages".
 */
export class OutgoingFragments {
  readonly #sequence: number
  readonly #atoms: Buffer
  readonly #body: Buffer
  #offset = 0
  #fragmentsLeft: number

  /**
   * Retains both buffers without copying them.
   *
   * @param atoms the atom part of the header: N, flags, references
   * @param body the control message and the payload
   */
  constructor(sequence: number, atoms: Buffer, body: Buffer) {
    this.#sequence = sequence
    this.#atoms = atoms
    this.#body = body
    this.#fragmentsLeft = Math.max(1, Math.ceil(body.length / FRAGMENT_BYTES))
  }

  get done(): boolean {
    return this.#fragmentsLeft === 0
  }

  /** Bytes of the message that are still to be sent. */
  get bytesLeft(): number {
    return this.#body.length - this.#offset
  }

  /** Returns the next frame: its header, and a view of its data. */
  next(): [head: Buffer, data: Buffer] {
    const first = this.#offset === 0
    const data = this.#body.subarray(this.#offset, this.#offset + FRAGMENT_BYTES)
    const head = Buffer.allocUnsafe(22 + (first ? this.#atoms.length : 0))
    head.writeUInt32BE(head.length - 4 + data.length, 0)
    head[4] = tag.VERSION
    head[5] = first ? tag.FIRST_FRAGMENT : tag.NEXT_FRAGMENT
    head.writeBigUInt64BE(BigInt(this.#sequence), 6)
    head.writeBigUInt64BE(BigInt(this.#fragmentsLeft), 14)
    if (first) this.#atoms.copy(head, 22)
    this.#offset += data.length
    this.#fragmentsLeft--
    return [head, data]
  }
}

interface Sequence {
  readonly refs: readonly Atom[]
  /** Holds the received data, with room for announced fragments. */
  memory: Buffer
  bytes: number
  /** Bytes charged against the `fragmentedBytes` limit for this message. */
  cost: number
  left: bigint
  /** The number of fragments. */
  readonly total: number
  /** The length of the first fragment, which contains the whole control message. */
  readonly first: number
  /** The message is too large. Only its first fragment is kept. */
  discarded: boolean
}

/** A message and the atoms of its header. */
export interface Assembled {
  readonly bytes: Buffer
  readonly refs: readonly Atom[]
  /** Set to the message's full size if it was too large. In that case `bytes` holds only the first fragment. */
  readonly discarded?: number | undefined
}

const EMPTY_BUFFER = Buffer.alloc(0)

/**
 * Assembles incoming fragments within limits. Sequences may interleave, but the fragments of each must arrive in order.
 */
export class IncomingFragments {
  readonly #limits: Pick<Limits, 'fragmentedBytes' | 'fragmentSequences'>
  readonly #sequences = new Map<bigint, Sequence>()
  /** Bytes charged against the `fragmentedBytes` limit for all incomplete messages. */
  #cost = 0
  /** Memory allocated for unfinished messages. */
  #reserved = 0

  constructor(limits: Pick<Limits, 'fragmentedBytes' | 'fragmentSequences'>) {
    this.#limits = limits
  }

  /** The number of incomplete messages. */
  get pending(): number {
    return this.#sequences.size
  }

  /**
   * Starts a sequence. Returns the message if it has only one fragment.
   *
   * @param left the total number of fragments
   * @param refs the atoms of the header, which are kept
   * @param data copied
   */
  first(id: bigint, left: bigint, refs: readonly Atom[], data: Buffer): Assembled | undefined {
    if (this.#sequences.has(id)) throw new ProtocolError(`fragment sequence ${id} starts twice`)
    if (left < 1n) throw new ProtocolError(`fragment sequence ${id} has no fragments`)
    if (this.#sequences.size >= this.#limits.fragmentSequences) {
      throw new ProtocolError(`more than ${this.#limits.fragmentSequences} incomplete fragmented messages`)
    }

    const sequence = {
      refs,
      memory: EMPTY_BUFFER,
      bytes: 0,
      cost: 0,
      left: left + 1n,
      total: Number(left),
      first: data.length,
      discarded: false,
    }
    this.#sequences.set(id, sequence)
    return this.#add(id, sequence, left, data)
  }

  next(id: bigint, left: bigint, data: Buffer): Assembled | undefined {
    const sequence = this.#sequences.get(id)
    if (sequence === undefined) throw new ProtocolError(`received a fragment of sequence ${id}, which has not started`)
    return this.#add(id, sequence, left, data)
  }

  #add(id: bigint, sequence: Sequence, left: bigint, data: Buffer): Assembled | undefined {
    if (left !== sequence.left - 1n) {
      throw new ProtocolError(`received fragment ${left} of sequence ${id} instead of ${sequence.left - 1n}`)
    }
    sequence.left = left

    const { fragmentedBytes } = this.#limits
    const bytes = sequence.bytes + data.length
    if (!sequence.discarded) {
      // The last fragment is usually short, and must not push a message that fits over the limit.
      const cost = left === 1n ? data.length : Math.max(data.length, MIN_FRAGMENT_COST_BYTES)
      sequence.cost += cost
      this.#cost += cost
      if (this.#cost > fragmentedBytes) {
        const { total } = sequence
        const expected = (bytes * total) / (total - Number(left) + 1)
        if (expected <= fragmentedBytes) {
          throw new ProtocolError(`incomplete fragmented messages have more than ${fragmentedBytes} bytes`)
        }
        this.#discard(sequence, data)
      } else {
        if (bytes > sequence.memory.length) this.#reserve(sequence, bytes)
        sequence.memory.set(data, sequence.bytes)
      }
    }
    sequence.bytes = bytes

    if (left > 1n) return undefined
    this.#sequences.delete(id)
    this.#cost -= sequence.cost
    this.#reserved -= sequence.memory.length

    const { discarded, memory, refs } = sequence
    return discarded ? { bytes: memory, refs, discarded: bytes } : { bytes: memory.subarray(0, bytes), refs }
  }

  /** Discards all but the first fragment of a message. `data` is the fragment that has just arrived. */
  #discard(sequence: Sequence, data: Buffer): void {
    const { first, memory } = sequence
    sequence.memory = Buffer.from(sequence.bytes === 0 ? data : memory.subarray(0, first))
    sequence.discarded = true
    this.#reserved += sequence.memory.length - memory.length
    this.#cost += first - sequence.cost
    sequence.cost = first
  }

  /** Allocates memory for `bytes` and for fragments to come. */
  #reserve(sequence: Sequence, bytes: number): void {
    const { memory } = sequence
    const announced = bytes + Number(sequence.left - 1n) * FRAGMENT_BYTES
    const others = this.#reserved - memory.length
    let size = Math.min(announced, Math.max(RESERVED_BYTES, bytes * RESERVE_FACTOR))
    if (others + size > this.#limits.fragmentedBytes) size = Math.min(announced, bytes + (bytes >> 3))
    sequence.memory = Buffer.allocUnsafeSlow(size)
    sequence.memory.set(memory.subarray(0, sequence.bytes))
    this.#reserved = others + size
  }
}

/** The sender of a signal: a process, or the reference of a request that is unordered relative to other signals. */
export type Source = Pid | Reference

/** The receiver of a signal, in the form used in the signal. */
export type Target = Pid | Atom | Reference

/** A complete message in one frame: length u32, 131, 68, atom header, body. */
export interface FramedMessage {
  readonly frame: Buffer
  /** The memory that holds the frame. */
  readonly slab: Slab
  /** Start of the body. */
  readonly bodyOffset: number
  /** Whether it is sent in fragments. */
  readonly fragmented: boolean
}

/** The large message that is being sent to one target, and later messages that must not overtake it. */
interface Stream {
  readonly sender: Sender
  readonly to: Target
  readonly key: string
  current: OutgoingFragments
  slab: Slab
  /** The size of `current` in bytes. */
  size: number
  readonly waiting: FramedMessage[]
}

/**
 * A process that is sending large messages. A receiver can be addressed by its pid, its name or an alias, and ordering
 * must hold across all of these addresses. This node cannot tell which addresses belong to the same process. So if a
 * message might be for the receiver of an in-flight message, it waits until all of the sender's in-flight messages have
 * been sent, and so does every later message from that sender.
 */
interface Sender {
  readonly key: string
  readonly streams: Map<string, Stream>
  readonly waiting: { readonly to: Target; readonly message: FramedMessage }[]
  releasing: boolean
}

/** Bytes of the length, version and tag before the atom header. */
const ATOM_HEADER_OFFSET = 6

/**
 * Sends large messages in fragments. While the carrier has room, fragments are sent round-robin, so that one large
 * message does not block other traffic.
 *
 * The peer limits how many bytes and messages it reassembles concurrently. The scheduler assumes that the peer's limits
 * equal this node's, and holds back messages that would exceed them.
 */
export class FragmentScheduler {
  /** The peer's `fragmentedBytes`. */
  peerBytes: number
  readonly #outbox: Outbox
  readonly #maxStreams: number
  readonly #senders = new Map<string, Sender>()
  readonly #streams = new Set<Stream>()
  readonly #parked = new Set<Stream>()
  /** Total size of the messages in `#streams`. */
  #streamBytes = 0
  #sequence = 0
  #bytesLeft = 0

  constructor(outbox: Outbox, limits: Pick<Limits, 'fragmentedBytes' | 'fragmentSequences'>) {
    this.#outbox = outbox
    this.#maxStreams = Math.ceil(limits.fragmentSequences / 2)
    this.peerBytes = limits.fragmentedBytes
  }

  /** Leaves headroom for the first fragments of parked messages and for the peer's minimum charge per fragment. */
  get #maxBytes(): number {
    return this.peerBytes * 0.9
  }

  /** Whether a message is being sent. */
  get busy(): boolean {
    return this.#streams.size > 0
  }

  /** Bytes not yet passed to the outbox. */
  get bytesLeft(): number {
    return this.#bytesLeft
  }

  /** Whether a message from `from` to `to` may have to wait for an in-flight message. */
  mayDelay(from: Source, to: Target): boolean {
    if (this.#atStreamLimit) return true
    const sender = this.#senders.get(from.key)
    return sender !== undefined && (sender.streams.has(targetKey(to)) || mustWait(sender, to))
  }

  /**
   * Queues a message. Unless the message has to wait, its first fragment is sent immediately, because that fragment's
   * header introduces atoms that later messages may refer to.
   */
  add(from: Source, to: Target, message: FramedMessage): void {
    let sender = this.#senders.get(from.key)
    if (sender === undefined) {
      sender = { key: from.key, streams: new Map(), waiting: [], releasing: false }
      this.#senders.set(from.key, sender)
    }

    if (mustWait(sender, to)) {
      sender.waiting.push({ to, message })
      this.#bytesLeft += message.frame.length
      return
    }

    this.#dispatch(sender, to, message)
    this.#removeIfIdle(sender)
    if (!this.#outbox.blocked) this.feed()
  }

  /** Sends one fragment of each message in turn until the carrier is full. */
  feed(): void {
    while (this.#streams.size > 0 && !this.#outbox.blocked) {
      const [stream] = this.#streams
      if (stream === undefined) return
      // Round-robin: move the stream to the back of the queue.
      this.#streams.delete(stream)
      this.#streams.add(stream)
      this.#sendNextFragment(stream)
    }
  }

  /** Sends everything, even if the carrier is full. Called before the link closes. */
  flush(): void {
    while (this.#streams.size > 0) for (const stream of [...this.#streams]) this.#sendNextFragment(stream)
  }

  /** Whether starting another message could exceed the peer's limit on concurrent fragment sequences. */
  get #atStreamLimit(): boolean {
    return this.#streams.size + this.#parked.size >= this.#maxStreams
  }

  #dispatch(sender: Sender, to: Target, message: FramedMessage): void {
    const key = targetKey(to)
    const stream = sender.streams.get(key)
    if (stream !== undefined) {
      stream.waiting.push(message)
      this.#bytesLeft += message.frame.length
    } else if (message.fragmented) {
      const started = { sender, to, key, current: this.#split(message), slab: message.slab, size: 0, waiting: [] }
      sender.streams.set(key, started)
      this.#start(started)
    } else {
      this.#pushWhole(message)
    }
  }

  #pushWhole({ frame, slab }: FramedMessage): void {
    this.#outbox.push(frame, slab)
    this.#outbox.release(slab)
  }

  #start(stream: Stream): void {
    const { bytesLeft } = stream.current
    const atStreamLimit = this.#atStreamLimit
    stream.size = bytesLeft
    this.#bytesLeft += bytesLeft
    this.#parked.add(stream)
    if (!atStreamLimit) this.#sendNextFragment(stream)
    this.#unpark()
  }

  #unpark(): void {
    for (const stream of this.#parked) {
      const fits = this.#streams.size < this.#maxStreams && this.#streamBytes + stream.size <= this.#maxBytes
      if (!fits && this.#streams.size > 0) return
      this.#parked.delete(stream)
      this.#streams.add(stream)
      this.#streamBytes += stream.size
    }
  }

  #sendNextFragment(stream: Stream): void {
    const [head, data] = stream.current.next()
    this.#outbox.push(head)
    this.#outbox.push(data, stream.slab)
    this.#bytesLeft -= data.length
    if (!stream.current.done) return
    this.#outbox.release(stream.slab)
    this.#advance(stream)
  }

  /** Sends the small messages queued behind a finished one, then starts the next large message to the same target. */
  #advance(stream: Stream): void {
    const { sender, waiting } = stream
    this.#parked.delete(stream)
    if (this.#streams.delete(stream)) this.#streamBytes -= stream.size

    for (const [i, next] of waiting.entries()) {
      this.#bytesLeft -= next.frame.length
      if (next.fragmented) {
        stream.current = this.#split(next)
        stream.slab = next.slab
        waiting.splice(0, i + 1)
        return this.#start(stream)
      }
      this.#pushWhole(next)
    }

    sender.streams.delete(stream.key)
    this.#unpark()
    if (sender.streams.size === 0 && !sender.releasing) this.#release(sender)
  }

  /**
   * Sends the messages that were waiting for all of this sender's streams, stopping at the first that must wait again.
   */
  #release(sender: Sender): void {
    const { waiting } = sender
    sender.releasing = true
    let released = 0
    for (const { to, message } of waiting) {
      if (isAmbiguous(sender, to)) break
      released++
      this.#bytesLeft -= message.frame.length
      this.#dispatch(sender, to, message)
    }

    waiting.splice(0, released)
    sender.releasing = false
    this.#removeIfIdle(sender)
  }

  #removeIfIdle(sender: Sender): void {
    if (sender.streams.size === 0 && sender.waiting.length === 0) this.#senders.delete(sender.key)
  }

  #split({ frame, bodyOffset }: FramedMessage): OutgoingFragments {
    this.#sequence = this.#sequence === Number.MAX_SAFE_INTEGER ? 1 : this.#sequence + 1
    return new OutgoingFragments(
      this.#sequence,
      frame.subarray(ATOM_HEADER_OFFSET, bodyOffset),
      frame.subarray(bodyOffset),
    )
  }
}

function mustWait(sender: Sender, to: Target): boolean {
  return sender.waiting.length > 0 || isAmbiguous(sender, to)
}

/** Whether an in-flight message may be for the same process under a different address. */
function isAmbiguous(sender: Sender, to: Target): boolean {
  const key = targetKey(to)
  for (const stream of sender.streams.values())
    if (stream.key !== key && !areDistinctProcesses(stream.to, to)) return true
  return false
}

/** Whether two different addresses must belong to different processes: a process has one pid and at most one name. */
function areDistinctProcesses(a: Target, b: Target): boolean {
  return (a instanceof Pid && b instanceof Pid) || (isAtom(a) && isAtom(b))
}

function targetKey(to: Target): string {
  return 'key' in to ? to.key : to.name
}
