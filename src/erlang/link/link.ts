import { withoutContext } from '../../base/async-context.ts'
import { type Clock, healthCheckClock, type Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { asBuffer } from '../../base/layout.ts'
import type { Limits } from '../../base/limits.ts'
import { PauseDetector } from '../../base/pause-detector.ts'
import { isTurnOver, nextTurn } from '../../base/turn.ts'
import { Decoder } from '../term/decoder.ts'
import { type Atom, atom, type DecodeOptions } from '../term/index.ts'
import * as tag from '../term/tags.ts'
import { AtomBudget, IncomingAtomCache } from './atom-cache.ts'
import type { LinkTls } from './carrier.ts'
import { ControlReader, type SignalHandler } from './control-reader.ts'
import { ProtocolError } from './errors.ts'
import { DFLAG, LARGEST_MESSAGE_FEATURE } from './flags.ts'
import { IncomingFragments, messageTooLarge } from './fragments.ts'
import { type AdmissionStatus, isHidden } from './handshake-config.ts'
import { LinkSender } from './link-sender.ts'
import type { MapSetProbe } from './map-set-layout.ts'
import type { Established } from './setup.ts'

/**
 * Why a link closed, named as in OTP's `nodedown_reason`. Only `protocol_error` is specific to Tsunagi: it means that
 * the peer sent something that OTP would log as an invalid distribution message.
 */
export type LinkDownReason = 'connection_closed' | 'disconnect' | 'net_tick_timeout' | 'protocol_error' | 'replaced'

/** Counters of a link. */
export interface LinkStats {
  readonly bytesIn: number
  readonly bytesOut: number
  readonly messagesIn: number
  readonly messagesOut: number
  readonly queuedBytes: number
}

/** Options of a {@link Link}. */
export interface LinkOptions {
  readonly established: Established
  readonly handler: SignalHandler
  readonly clock: Clock
  readonly limits: Limits
  /** Idle timeout in ms: the link closes if the peer sends nothing for this long. Checked four times per period. */
  readonly netTickTime: number
  readonly terms: DecodeOptions
  /** Whether keys of plain objects are sent as binaries instead of atoms. */
  readonly stringKeys: boolean
  /** Whether the peer runs Tsunagi. If so, byte arrays are not decoded as strings, and the atom limits do not apply. */
  readonly ours: boolean
  readonly probeMapSets?: MapSetProbe
  /** Called once, as the last event. `error` is set if the connection failed or the peer sent invalid data. */
  readonly onDown: (reason: LinkDownReason, error: Error | undefined) => void
  /** Called when there is room again after a send returned false. */
  readonly onDrained: () => void
}

/** Ticks per `netTickTime`, like OTP's `net_tickintensity`. */
const TICK_INTENSITY = 4

/** An established connection to another node: it sends and receives signals and ticks until it closes. */
export class Link {
  readonly peer: Atom
  readonly peerCreation: number
  /** Whether the peer is a hidden node. */
  readonly hidden: boolean
  /** The flags that both nodes announced. */
  readonly flags: bigint
  /** Whether the peer supports OTP 29 native records. */
  readonly nativeRecords: boolean
  readonly remoteAddress: string | undefined
  readonly localAddress: string | undefined
  /** Undefined without TLS. */
  readonly tls: LinkTls | undefined
  /** The status with which the peer admitted this node. Undefined for incoming connections. */
  readonly welcome: AdmissionStatus | undefined
  /** Sends signals to the peer. */
  readonly send: LinkSender
  /** The features that the peer has announced; see `flags.ts`. Undefined until its list arrives. */
  #features: ReadonlySet<string> | undefined
  /** Whether the peer has listed `bare-call`. Cached, because every call checks it. */
  supportsBareCalls = false
  readonly #options: LinkOptions
  readonly #frames: FrameReader
  readonly #atoms = new IncomingAtomCache()
  readonly #fragments: IncomingFragments
  readonly #decoder: Decoder
  readonly #control: ControlReader
  readonly #header: boolean
  readonly #pauses: PauseDetector
  /**
   * Reading from the peer pauses while the send queue exceeds this many bytes. Ordinary messages alone cannot fill the
   * queue this far.
   */
  readonly #pauseReadingAboveBytes: number
  #isReading = true
  #bytesIn = 0
  #messagesIn = 0
  #down = false
  #ticker: Timer | undefined
  #bytesSeen = 0
  #bytesSent = 0
  #bytesWritten = 0
  #bytesSentAtPeerTick = 0
  #idleTicks = 0
  #isYielding = false

  constructor(options: LinkOptions) {
    const { established, limits } = options
    this.#options = options
    this.peer = atom(established.peer.name)
    this.peerCreation = established.peer.creation
    this.hidden = isHidden(established.peer.flags)
    this.flags = established.flags
    this.nativeRecords = (this.flags & DFLAG.NATIVE_RECORDS) !== 0n
    this.remoteAddress = established.carrier.remoteAddress
    this.localAddress = established.carrier.localAddress
    this.tls = established.carrier.tls
    this.welcome = established.welcome

    this.#header = (this.flags & (DFLAG.DIST_HDR_ATOM_CACHE | DFLAG.FRAGMENTS)) !== 0n
    this.#pauseReadingAboveBytes = limits.linkMax + limits.fragmentedBytes
    // One interval may pass without a send, so a peer can time out if the next tick is three intervals later.
    const tickMs = options.netTickTime / TICK_INTENSITY
    this.#pauses = new PauseDetector(tickMs / 2, (TICK_INTENSITY - 1) * tickMs)
    this.#fragments = new IncomingFragments(limits)
    this.#frames = new FrameReader(
      limits.frameBytes,
      (bytes, start, end, owned) => this.#frame(bytes, start, end, owned),
      () => this.#answerTick(),
    )
    this.#decoder = new Decoder(options.terms, limits)
    this.#control = new ControlReader(this.#decoder, {
      self: atom(established.own.name),
      peer: this.peer,
      handler: options.handler,
      terms: options.terms,
      versions: !this.#header,
    })

    this.send = new LinkSender({
      carrier: established.carrier,
      flags: this.flags,
      limits,
      stringKeys: options.stringKeys,
      types: this.#decoder.types,
      probeMapSets: options.probeMapSets,
      budget: options.ours ? undefined : new AtomBudget(limits),
      onDrained: () => {
        if (!this.#down) options.onDrained()
      },
      onWritten: () => this.#resumeReading(),
    })
    if (options.ours) this.send.peerIsTsunagi()
  }

  /** Starts reading and ticking, unless the link is already closed. Signals may arrive before this returns. */
  open(): void {
    if (this.#down) return
    const { carrier, leftover } = this.#options.established
    carrier.open({
      consumes: true,
      data: (chunk) => withoutContext(() => this.#data(chunk)),
      drain: () => this.send.drained(),
      closed: (error) => this.#end('connection_closed', error),
    })

    this.#scheduleTick()
    if (leftover.length > 0) this.#data(leftover)
  }

  get down(): boolean {
    return this.#down
  }

  /** Whether this process has just been blocked or suspended for so long that the peer may have timed it out. */
  get hasMissedTicks(): boolean {
    return this.#pauses.wasRecentlyPaused(this.#options.clock.now())
  }

  /** Call this when the peer has identified itself as a Tsunagi node and listed its features. */
  setPeerFeatures(features: readonly string[]): void {
    this.#features = new Set(features)
    this.supportsBareCalls = this.supports('bare-call')
    this.send.peerIsTsunagi()
    const largest = this.featureValue(LARGEST_MESSAGE_FEATURE)
    if (largest !== undefined && Number(largest) > 0) this.send.maxMessageBytes = Number(largest)
  }

  /** Whether {@link setPeerFeatures} has been called. */
  get hasPeerFeatures(): boolean {
    return this.#features !== undefined
  }

  /** Whether the peer has listed a feature; see `flags.ts`. */
  supports(feature: string): boolean {
    return this.#features?.has(feature) === true
  }

  /** Returns the value of the peer's feature with this prefix, or undefined if the peer announced no such feature. */
  featureValue(prefix: string): string | undefined {
    for (const feature of this.#features ?? []) if (feature.startsWith(prefix)) return feature.slice(prefix.length)
    return undefined
  }

  get stats(): LinkStats {
    return {
      bytesIn: this.#bytesIn,
      bytesOut: this.send.bytes,
      messagesIn: this.#messagesIn,
      messagesOut: this.send.messages,
      queuedBytes: this.send.queuedBytes,
    }
  }

  /** Closes the link. With the reason `disconnect`, queued data is still sent; otherwise it is lost. */
  close(reason: LinkDownReason = 'disconnect'): void {
    this.#end(reason, undefined)
  }

  /** Writes everything that is queued, synchronously and without any events, because the process is exiting. */
  flushBeforeExit(): void {
    this.send.close()
    this.#options.established.carrier.close()
  }

  #end(reason: LinkDownReason, error: Error | undefined): void {
    if (this.#down) return
    this.#down = true
    this.#ticker?.cancel()
    const { carrier } = this.#options.established
    this.send.close()
    if (reason === 'disconnect') carrier.close()
    else carrier.destroy()
    this.#options.onDown(reason, error)
  }

  #data(chunk: Uint8Array): void {
    if (this.#down) return
    this.#bytesIn += chunk.length
    try {
      this.#frames.push(chunk)
    } catch (error) {
      const cause = error instanceof TsunagiError ? error : new ProtocolError('a signal could not be handled', error)
      this.#end('protocol_error', cause)
    }

    if (this.#isReading && this.send.queuedBytes > this.#pauseReadingAboveBytes) this.#pauseReading()
    if (isTurnOver()) this.#yieldToEventLoop()
  }

  /** Yields to the event loop, so that processes can handle their queued messages before more are read. */
  #yieldToEventLoop(): void {
    if (this.#down || !this.#isReading || this.#isYielding) return
    this.#isYielding = true
    const { carrier } = this.#options.established
    carrier.pause()
    nextTurn(() => {
      this.#isYielding = false
      if (this.#isReading && !this.#down) carrier.resume()
    })
  }

  /**
   * Applies backpressure. Replies to links, monitors and spawn requests are never rejected, so a peer that sends
   * requests without reading the replies could grow the queue without bound. This node stops reading instead, and TCP
   * flow control blocks the peer until it catches up.
   */
  #pauseReading(): void {
    if (this.#down) return
    this.#isReading = false
    this.#options.established.carrier.pause()
  }

  #resumeReading(): void {
    if (this.#isReading || this.#down || this.send.queuedBytes > this.#options.limits.linkMax) return
    this.#isReading = true
    this.#options.established.carrier.resume()
  }

  #frame(bytes: Buffer, start: number, end: number, owned: boolean): void {
    // A signal earlier in the same chunk may have closed the link.
    if (this.#down) return
    if (!this.#header) {
      if (bytes[start] !== tag.PASS_THROUGH) throw new ProtocolError(`a frame starts with ${bytes[start]}`)
      return this.#message(bytes, start + 1, end, owned, end - start)
    }

    if (bytes[start] !== tag.VERSION || end - start < 3) throw new ProtocolError('a frame has no distribution header')
    switch (bytes[start + 1]) {
      case tag.DIST_HEADER: {
        const at = this.#atoms.readHeader(bytes, start + 2, end)
        this.#decoder.refs = this.#atoms.refs
        this.#decoder.refCount = this.#atoms.count
        return this.#message(bytes, at, end, owned, end - start)
      }
      case tag.FIRST_FRAGMENT:
      case tag.NEXT_FRAGMENT:
        return this.#fragment(bytes, start, end)
      default:
        throw new ProtocolError(`the header of a frame has the unknown tag ${bytes[start + 1]}`)
    }
  }

  #fragment(bytes: Buffer, start: number, end: number): void {
    if ((this.flags & DFLAG.FRAGMENTS) === 0n)
      throw new ProtocolError('received a fragment, although fragments were not negotiated')
    if (end - start < 18) throw new ProtocolError('a frame ends inside its distribution header')

    const sequence = bytes.readBigUInt64BE(start + 2)
    const left = bytes.readBigUInt64BE(start + 10)
    const isFirst = bytes[start + 1] === tag.FIRST_FRAGMENT
    const at = isFirst ? this.#atoms.readHeader(bytes, start + 18, end) : start + 18
    const data = bytes.subarray(at, end)
    const message = isFirst
      ? this.#fragments.first(sequence, left, this.#atoms.refs.slice(0, this.#atoms.count), data)
      : this.#fragments.next(sequence, left, data)
    if (message === undefined) return

    const { discarded, refs } = message
    this.#decoder.refs = refs
    this.#decoder.refCount = refs.length
    if (discarded === undefined)
      return this.#message(message.bytes, 0, message.bytes.length, true, message.bytes.length)
    this.#decoder.reset(message.bytes, 0, message.bytes.length)
    this.#control.refuse(messageTooLarge(discarded, this.#options.limits.fragmentedBytes, 'this node'))
  }

  #message(bytes: Buffer, start: number, end: number, owned: boolean, size: number): void {
    this.#messagesIn++
    const decoder = this.#decoder
    decoder.zeroCopy = owned
    decoder.reset(bytes, start, end)
    this.#control.read(size)
  }

  /**
   * Answers a tick if nothing was sent since the peer's previous one, so that a peer with a shorter tick time hears from
   * this node in time. An answer is itself a send. It therefore replaces this node's next tick, and two ticks in a row
   * are never both answered: neither two Tsunagi nodes nor a C node, which answers every tick, can start an echo.
   */
  #answerTick(): void {
    const wasSilent = this.send.bytes === this.#bytesSentAtPeerTick
    this.#bytesSentAtPeerTick = this.send.bytes
    if (wasSilent && !this.#down && this.send.queuedBytes === 0) this.send.tick()
  }

  #scheduleTick(clock: Clock = this.#options.clock): void {
    const interval = this.#options.netTickTime / TICK_INTENSITY
    if (!Number.isFinite(interval)) return
    this.#pauses.tick(this.#options.clock.now())
    this.#ticker = clock.after(interval, () => this.#tick())
  }

  /**
   * Closes the link after four intervals without data, and sends a tick after one interval without a send. While
   * reading is paused, the peer is considered alive as long as it keeps consuming this node's output. Source:
   * `dist_util:con_loop/2`.
   */
  #tick(): void {
    if (this.#options.established.carrier.isHealthy) {
      this.#idleTicks = 0
      return this.#scheduleTick(healthCheckClock(this.#options.clock))
    }

    const { writtenBytes } = this.send
    const isAlive = this.#bytesIn !== this.#bytesSeen || (!this.#isReading && writtenBytes !== this.#bytesWritten)
    this.#idleTicks = isAlive ? 0 : this.#idleTicks + 1
    this.#bytesSeen = this.#bytesIn
    this.#bytesWritten = writtenBytes

    if (this.#idleTicks >= TICK_INTENSITY) return this.#end('net_tick_timeout', undefined)
    if (this.send.bytes === this.#bytesSent && this.send.queuedBytes === 0) this.send.tick()
    this.#bytesSent = this.send.bytes
    this.#scheduleTick()
  }
}

/**
 * The most memory allocated for a frame based on its announced length alone. The buffer of a longer frame doubles as
 * data arrives, so that a peer cannot reserve memory without sending data.
 */
const INITIAL_BYTES = 1024 * 1024

/** Maximum size of a fragment assembled in the shared buffer. The consumer copies it into the message's own buffer. */
const SCRATCH_BYTES = 80 * 1024

/** A buffer shared by all links in this thread. Undefined while a link is using it for an incomplete fragment. */
let scratch: Buffer | undefined

/**
 * Splits the bytes of an established link into frames: a u32 length and that many bytes. A length of 0 is a tick. A
 * frame within one chunk is passed on without copying. A frame that spans several chunks is assembled in a new buffer,
 * which is allocated at its final size for frames of up to 1 MiB.
 */
export class FrameReader {
  readonly #limit: number
  readonly #onFrame: (bytes: Buffer, start: number, end: number, owned: boolean) => void
  readonly #onTick: (() => void) | undefined
  /** The frame that is being assembled, its final length, and the number of bytes received so far. */
  #frame: Buffer | undefined
  #length = 0
  #filled = 0
  /** Whether `#frame` is the shared buffer. */
  #usesScratch = false
  /** The received part of an incomplete length prefix. */
  readonly #prefix = Buffer.alloc(4)
  #prefixFilled = 0

  /**
   * @param limit the longest frame in bytes
   * @param onFrame receives each frame as `bytes[start, end)`; `owned` is true if nothing else uses that memory
   */
  constructor(
    limit: number,
    onFrame: (bytes: Buffer, start: number, end: number, owned: boolean) => void,
    onTick?: () => void,
  ) {
    this.#limit = limit
    this.#onFrame = onFrame
    this.#onTick = onTick
  }

  /** @throws ProtocolError if a frame is longer than the limit; or any error of `onFrame` */
  push(chunk: Uint8Array): void {
    const bytes = asBuffer(chunk)
    const end = bytes.length
    let at = 0
    while (at < end) {
      if (this.#frame !== undefined) {
        at = this.#fill(bytes, at, end)
        continue
      }
      if (this.#prefixFilled > 0 || end - at < 4) {
        at = this.#fillPrefix(bytes, at, end)
        continue
      }

      const length =
        (((bytes[at] as number) << 24) |
          ((bytes[at + 1] as number) << 16) |
          ((bytes[at + 2] as number) << 8) |
          (bytes[at + 3] as number)) >>>
        0
      at += 4

      if (length === 0) {
        this.#onTick?.()
      } else if (length <= end - at) {
        this.#checkLength(length)
        this.#onFrame(bytes, at, at + length, false)
        at += length
      } else {
        const kind = at + 1 < end ? bytes[at + 1] : undefined
        this.#start(length, kind === tag.FIRST_FRAGMENT || kind === tag.NEXT_FRAGMENT)
      }
    }
  }

  #checkLength(length: number): void {
    if (length > this.#limit)
      throw new ProtocolError(`a frame has ${length} bytes, and at most ${this.#limit} are allowed`)
  }

  #start(length: number, isFragment = false): void {
    this.#checkLength(length)
    this.#usesScratch = isFragment && length <= SCRATCH_BYTES
    if (this.#usesScratch) {
      this.#frame = scratch ?? Buffer.allocUnsafeSlow(SCRATCH_BYTES)
      scratch = undefined
    } else {
      this.#frame = Buffer.allocUnsafeSlow(Math.min(length, INITIAL_BYTES))
    }
    this.#length = length
    this.#filled = 0
  }

  #fill(bytes: Buffer, at: number, end: number): number {
    const take = Math.min(end - at, this.#length - this.#filled)
    const frame = this.#ensureCapacity(this.#filled + take)
    bytes.copy(frame, this.#filled, at, at + take)
    this.#filled += take
    if (this.#filled === this.#length) {
      this.#frame = undefined
      this.#onFrame(frame, 0, this.#length, !this.#usesScratch)
      if (this.#usesScratch) scratch = frame
    }
    return at + take
  }

  /**
   * Returns the frame's buffer with room for `bytes`. It never allocates more than twice that, or more than the frame's
   * length.
   */
  #ensureCapacity(bytes: number): Buffer {
    const frame = this.#frame as Buffer
    if (bytes <= frame.length) return frame
    const larger = Buffer.allocUnsafeSlow(Math.min(this.#length, bytes * 2))
    frame.copy(larger, 0, 0, this.#filled)
    this.#frame = larger
    return larger
  }

  #fillPrefix(bytes: Buffer, at: number, end: number): number {
    while (this.#prefixFilled < 4 && at < end) this.#prefix[this.#prefixFilled++] = bytes[at++] as number
    if (this.#prefixFilled < 4) return at
    this.#prefixFilled = 0
    const length = this.#prefix.readUInt32BE(0)
    if (length > 0) this.#start(length)
    else this.#onTick?.()
    return at
  }
}
