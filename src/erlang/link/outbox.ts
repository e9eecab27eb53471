import { nextTick, queueMicrotask } from '../../base/timers.ts'
import { bufferPool, Writer } from '../term/writer.ts'
import type { Carrier } from './carrier.ts'

/** Initial size of an output buffer. */
const INITIAL_BYTES = 8 * 1024

/** Size of a new output buffer after a large message has taken the old one. */
const NEW_BUFFER_BYTES = 16 * 1024

/**
 * If nothing else is queued, a batch of this size is flushed before the event loop turn finishes. The peer can then
 * handle the first of many calls while the rest are still being encoded.
 */
const EARLY_FLUSH_BYTES = 2048

/** A buffer that messages are written into. It is reused when all its data has been sent. */
export interface Slab {
  /** Reference count: unsent chunks, plus large messages that are still being fragmented. */
  pending: number
  /** The buffer to reuse once everything is sent. Undefined while messages are still written into it. */
  sealed: Buffer | undefined
}

/** Data for the carrier. `slab` is undefined if the memory belongs to the sender. */
interface Chunk {
  readonly bytes: Buffer
  readonly slab: Slab | undefined
}

/**
 * A carrier's output queue. Messages are encoded into `writer`. Everything written during one event loop turn is
 * flushed when the turn finishes, in one or two writes, or earlier if a buffer fills up. While the carrier is above its
 * high-water mark, data waits here. Buffers are reused once their data has been sent.
 */
export class Outbox {
  readonly writer = new Writer(INITIAL_BYTES)
  readonly #carrier: Carrier
  /** Called when the carrier accepts data again and the queue is empty. */
  readonly #onRoom: () => void
  /** Called when bytes have been sent. */
  readonly #onWritten: () => void
  /** Offset in the writer's buffer of the first complete message not yet passed to the carrier. */
  #flushedOffset = 0
  /** The slab of the writer's buffer. */
  #slab: Slab = { pending: 0, sealed: undefined }
  readonly #waiting: Chunk[] = []
  #blocked = false
  #scheduled = false
  #closed = false
  #accepted = 0
  #written = 0

  constructor(carrier: Carrier, events: { onRoom(): void; onWritten(): void }) {
    this.#carrier = carrier
    this.#onRoom = events.onRoom
    this.#onWritten = events.onWritten
    this.writer.onSeal = (bytes, end) => this.#seal(bytes, end)
  }

  /** Bytes that have not left this process yet. */
  get queuedBytes(): number {
    return this.#accepted - this.#written
  }

  /** Bytes accepted so far. */
  get acceptedBytes(): number {
    return this.#accepted
  }

  /** Bytes sent so far, or dropped because the carrier has closed. */
  get writtenBytes(): number {
    return this.#written
  }

  /** Whether the carrier is above its high-water mark. */
  get blocked(): boolean {
    return this.#blocked
  }

  /** Completes a frame of `size` bytes in the writer. */
  commit(size: number): void {
    this.writer.start = this.writer.position
    this.#accepted += size
    if (!this.#scheduled) return this.#schedule()
    const ready = this.writer.start - this.#flushedOffset
    if (ready >= EARLY_FLUSH_BYTES && this.#accepted - this.#written === ready) this.#flushWriter()
  }

  /** Queues a buffer behind everything written before. It must not change until it has been sent. */
  push(bytes: Buffer, slab?: Slab): void {
    this.#flushWriter()
    this.#accepted += bytes.length
    this.#enqueue({ bytes, slab })
  }

  /**
   * Takes the last message out of this outbox's writer or another one. The caller pushes it in parts, then releases its
   * slab.
   */
  take(writer: Writer): { frame: Buffer; slab: Slab } {
    if (writer !== this.writer) {
      const { bytes, position, start } = writer
      return { frame: bytes.subarray(start, position), slab: { pending: 1, sealed: bytes } }
    }
    const slab = this.#slab
    slab.pending++
    return { frame: writer.detach(NEW_BUFFER_BYTES), slab }
  }

  /** Call this after all parts of a message from {@link take} have been pushed. */
  release(slab: Slab): void {
    if (--slab.pending === 0) this.#recycle(slab)
  }

  /** Passes everything to the carrier, even if it is full. Later data is dropped. */
  close(): void {
    this.#blocked = false
    for (const chunk of this.#waiting.splice(0)) this.#write(chunk)
    this.#blocked = false
    this.#flushWriter()
    this.#closed = true
  }

  /** Call this when the carrier is below its high-water mark again. */
  drained(): void {
    this.#blocked = false
    while (this.#waiting.length > 0 && !this.#blocked) this.#write(this.#waiting.shift() as Chunk)
    if (this.#blocked) return
    this.#flushWriter()
    if (!this.#blocked) this.#onRoom()
  }

  /** Schedules a flush after this turn's microtasks, so that the messages they send join the batch. */
  #schedule(): void {
    this.#scheduled = true
    queueMicrotask(this.#deferred)
  }

  readonly #deferred = (): void => nextTick(this.#flush)

  readonly #flush = (): void => {
    this.#scheduled = false
    if (!this.#blocked) this.#flushWriter()
  }

  #flushWriter(): void {
    const { writer } = this
    if (writer.start === this.#flushedOffset) return
    const bytes = writer.bytes.subarray(this.#flushedOffset, writer.start)
    this.#flushedOffset = writer.start
    this.#enqueue({ bytes, slab: this.#slab })
  }

  /** Called when the writer moves on to another buffer. */
  #seal(bytes: Buffer, end: number): void {
    const [from, slab] = [this.#flushedOffset, this.#slab]
    this.#flushedOffset = 0
    this.#slab = { pending: 0, sealed: undefined }
    slab.sealed = bytes
    if (from < end) this.#enqueue({ bytes: bytes.subarray(from, end), slab })
    else if (slab.pending === 0) this.#recycle(slab)
  }

  #enqueue(chunk: Chunk): void {
    if (chunk.slab !== undefined) chunk.slab.pending++
    if (this.#blocked) this.#waiting.push(chunk)
    else this.#write(chunk)
  }

  #write({ bytes, slab }: Chunk): void {
    if (this.#closed) return
    const { length } = bytes
    const room = this.#carrier.write(bytes, () => {
      this.#written += length
      if (slab !== undefined) this.release(slab)
      this.#onWritten()
    })
    if (!room) this.#blocked = true
  }

  /** Called when all data of a slab has been sent. */
  #recycle(slab: Slab): void {
    if (slab.sealed !== undefined) return bufferPool.release(slab.sealed)
    const { writer } = this
    if (slab !== this.#slab || writer.start !== this.#flushedOffset || writer.position !== writer.start) return
    writer.start = 0
    writer.position = 0
    this.#flushedOffset = 0
  }
}
