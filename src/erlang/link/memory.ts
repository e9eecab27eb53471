import type { Clock } from '../../base/clock.ts'
import { setImmediate } from '../../base/timers.ts'
import type { Carrier, CarrierHandler } from './carrier.ts'

/** Options of {@link memoryCarriers}. */
export interface MemoryOptions {
  /** @internal Whether the carriers report `isHealthy` while the cable works. Default false. */
  readonly reportsHealth?: boolean
  /** Schedules a delivery. Default `setImmediate`, which delivers one chunk at a time, like a socket. */
  readonly schedule?: (task: () => void) => void
  /** Required by `slow`. */
  readonly clock?: Clock
  /** Splits written data into chunks of at most this size. Default: no splitting. */
  readonly chunkBytes?: number
  /** `write` returns false while more bytes than this are queued. Default 64 KiB. */
  readonly highWater?: number
  /** Size of the length prefix during the handshake. Default 2, as on TCP. */
  readonly prefixBytes?: 2 | 4
}

/** Two connected carriers, and the simulated cable between them. */
export interface MemoryPair {
  readonly a: Carrier
  readonly b: Carrier
  readonly cable: MemoryCable
}

/** Creates two connected carriers within this process. */
export function memoryCarriers(options: MemoryOptions = {}): MemoryPair {
  const cable = new MemoryCable(options)
  const a = new MemoryCarrier(cable, options)
  const b = new MemoryCarrier(cable, options)
  a.join(b)
  b.join(a)
  cable.ends = [a, b]
  return { a, b, cable }
}

/** Simulates network problems in tests. */
export class MemoryCable {
  readonly #schedule: (task: () => void) => void
  readonly #clock: Clock | undefined
  ends: readonly MemoryCarrier[] = []
  isFrozen = false
  #delay = 0

  constructor({ clock, schedule = setImmediate }: MemoryOptions) {
    this.#schedule = schedule
    this.#clock = clock
  }

  /** Runs `task` later, after the current delay. */
  later(task: () => void): void {
    if (this.#delay === 0) this.#schedule(task)
    else this.#clock?.after(this.#delay, task)
  }

  /** Stops all deliveries until `thaw`. Written data stays queued. */
  freeze(): void {
    this.isFrozen = true
  }

  thaw(): void {
    this.isFrozen = false
    for (const end of this.ends) end.pump()
  }

  /** Delays each delivery by `ms` milliseconds, as measured by `clock`. */
  slow(ms: number): void {
    if (this.#clock === undefined) throw new TypeError('a slow cable needs a clock')
    this.#delay = ms
  }

  /** Makes the connection fail with `error` on both sides. Queued data is lost. */
  fail(error: Error): void {
    for (const end of this.ends) end.lose(error)
  }
}

interface QueuedChunk {
  /** Undefined marks the end of the connection. */
  readonly bytes: Uint8Array | undefined
  readonly written: (() => void) | undefined
}

/** One side of the connection. Its queue holds data that the other side has not received yet. */
class MemoryCarrier implements Carrier {
  readonly kind = 'memory'
  readonly prefixBytes: 2 | 4
  readonly remoteAddress = undefined
  readonly remotePort = undefined
  readonly localAddress = undefined
  readonly #cable: MemoryCable
  readonly #chunkBytes: number
  readonly #highWater: number
  readonly #reportsHealth: boolean
  #peer!: MemoryCarrier
  #handler: CarrierHandler | undefined
  #queue: QueuedChunk[] = []
  #queuedBytes = 0
  #needsDrain = false
  #isScheduled = false
  #isPaused = true
  #isClosing = false
  #end: { readonly error: Error | undefined } | undefined
  #closedCalled = false

  constructor(cable: MemoryCable, options: MemoryOptions) {
    this.#cable = cable
    this.#chunkBytes = options.chunkBytes ?? Number.POSITIVE_INFINITY
    this.#highWater = options.highWater ?? 65_536
    this.#reportsHealth = options.reportsHealth ?? false
    this.prefixBytes = options.prefixBytes ?? 2
  }

  join(peer: MemoryCarrier): void {
    this.#peer = peer
  }

  get queuedBytes(): number {
    return this.#queuedBytes
  }

  /** A paused peer is still healthy, because a busy link pauses for a turn of the event loop. */
  get isHealthy(): boolean {
    return this.#reportsHealth && !this.#cable.isFrozen
  }

  open(handler: CarrierHandler): void {
    this.#handler = handler
    this.#closedCalled = false
    this.resume()
  }

  write(chunk: Uint8Array, written?: () => void): boolean {
    if (this.#isClosing || this.#end !== undefined) {
      if (written !== undefined) this.#cable.later(written)
      return true
    }

    if (chunk.length === 0) this.#queue.push({ bytes: chunk, written })
    for (let at = 0; at < chunk.length; ) {
      const end = Math.min(chunk.length, at + this.#chunkBytes)
      // Copied, because the receiver may keep the chunk while the sender reuses its buffer after `written`.
      this.#queue.push({
        bytes: new Uint8Array(chunk.subarray(at, end)),
        written: end === chunk.length ? written : undefined,
      })
      at = end
    }
    this.#queuedBytes += chunk.length

    this.pump()
    if (this.#queuedBytes <= this.#highWater) return true
    this.#needsDrain = true
    return false
  }

  pause(): void {
    this.#isPaused = true
  }

  resume(): void {
    this.#isPaused = false
    this.#peer.pump()
    this.#callClosed()
  }

  close(): void {
    if (this.#isClosing || this.#end !== undefined) return
    this.#isClosing = true
    this.#isPaused = false
    this.#peer.pump()

    this.#queue.push({ bytes: undefined, written: undefined })
    this.pump()
  }

  destroy(): void {
    if (this.#end !== undefined) return
    this.#isClosing = true
    this.#isPaused = false
    this.lose(undefined)
    // The peer sees this as a connection reset.
    this.#cable.later(() => this.#peer.lose(undefined))
  }

  /** Delivers the queue piece by piece while the peer accepts data. */
  pump(): void {
    if (this.#isScheduled || this.#queue.length === 0 || !this.#canDeliver()) return
    this.#isScheduled = true
    this.#cable.later(() => {
      this.#isScheduled = false
      if (this.#queue.length === 0 || !this.#canDeliver()) return

      const { bytes, written } = this.#queue.shift() as QueuedChunk
      if (bytes === undefined) {
        this.#peer.lose(undefined)
        this.lose(undefined)
        return
      }

      this.#queuedBytes -= bytes.length
      if (!this.#peer.#isClosing && bytes.length > 0) this.#peer.#deliver(bytes)
      written?.()

      if (this.#needsDrain && this.#queue.length === 0) {
        this.#needsDrain = false
        this.#handler?.drain()
      }
      this.pump()
    })
  }

  /** Overwrites the chunk afterwards, to expose handlers that set `consumes` but keep a reference to it. */
  #deliver(bytes: Uint8Array): void {
    const handler = this.#handler
    handler?.data(bytes)
    if (handler?.consumes === true) bytes.fill(0xaa)
  }

  #canDeliver(): boolean {
    return !this.#cable.isFrozen && !this.#peer.#isPaused
  }

  /** Marks this side of the connection as closed and drops its queue. */
  lose(error: Error | undefined): void {
    if (this.#end !== undefined) return
    this.#end = { error }
    for (const { written } of this.#queue.splice(0)) written?.()
    this.#queuedBytes = 0
    this.#callClosed()
  }

  /**
   * Schedules `closed`. It is never called synchronously or while paused, because a real socket also detects a close
   * only by reading.
   */
  #callClosed(): void {
    if (this.#end === undefined || this.#isPaused || this.#closedCalled) return
    this.#closedCalled = true
    const { error } = this.#end
    this.#cable.later(() => this.#handler?.closed(error))
  }
}
