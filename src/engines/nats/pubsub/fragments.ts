// A packet that exceeds the server's `max_payload` travels as consecutive fragments on its own subject. Each fragment
// has a header with the packet's sender and sequence number, followed by:
//
// | bytes | |
// |---|---|
// | 4 | the offset of this part within the packet |
// | 4 | the size of the packet |
// | n | the part |
import { header, type Packet, readPacket, stamp } from './packet.ts'

export const FRAGMENT_KIND = 6
const RANGE_BYTES = 8
/** What each part counts in addition to its size, so that the limit also bounds the number of parts. */
const PART_OVERHEAD_BYTES = 128
/** An incomplete packet is discarded after this long without a fragment. */
const FRAGMENT_TIMEOUT_MS = 60_000

/** Returns no fragments if not even their header fits into `maxBytes`. */
export function splitPacket(packet: Buffer, maxBytes: number): Buffer[] {
  const { sender, node, sequence } = readPacket(packet) as Packet
  const head = header(FRAGMENT_KIND, sender, node, undefined)
  stamp(head, sequence, false)

  const partBytes = maxBytes - head.length - RANGE_BYTES
  const range = Buffer.alloc(RANGE_BYTES)
  range.writeUInt32BE(packet.length, 4)
  const fragments: Buffer[] = []
  for (let offset = 0; partBytes > 0 && offset < packet.length; offset += partBytes) {
    range.writeUInt32BE(offset)
    fragments.push(Buffer.concat([head, range, packet.subarray(offset, offset + partBytes)]))
  }
  return fragments
}

interface PartialPacket {
  readonly subject: string
  readonly sequence: number
  readonly parts: Buffer[]
  bytes: number
  updatedAt: number
}

/**
 * Reassembles packets. A sender finishes one packet before it starts the next, so each has at most one incomplete
 * packet. A packet that lacks a fragment is discarded, and shows as a gap in its subject's sequence numbers.
 */
export class PacketAssembler {
  readonly #maxBytes: number
  /** By sender, oldest first. */
  readonly #partial = new Map<number, PartialPacket>()
  #bytes = 0

  /** @param maxBytes the limit for one packet. All incomplete packets together may take twice as much */
  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes
  }

  /** Returns the packet once it is complete, or the reason why it is rejected. */
  add(
    subject: string,
    { sender, sequence, body }: Packet,
    fragment: Buffer,
    now: number,
  ): Buffer | 'undecodable' | 'too-large' | undefined {
    const part = fragment.subarray(body + RANGE_BYTES)
    if (part.length === 0) return 'undecodable'
    const [offset, size] = [fragment.readUInt32BE(body), fragment.readUInt32BE(body + 4)]
    if (offset + part.length > size) return 'undecodable'
    if (size > this.#maxBytes) return offset === 0 ? 'too-large' : undefined

    if (offset === 0) {
      this.#discard(sender)
      this.#partial.set(sender, { subject, sequence, parts: [], bytes: 0, updatedAt: now })
    }
    const packet = this.#partial.get(sender)
    // This also skips the duplicates that overlapping subscriptions cause.
    if (packet?.subject !== subject || packet.sequence !== sequence || packet.bytes !== offset) return undefined

    // A copy, because the part can be a view of a much larger read buffer.
    packet.parts.push(Buffer.from(part))
    packet.bytes += part.length
    packet.updatedAt = now
    this.#bytes += part.length + PART_OVERHEAD_BYTES
    if (packet.bytes === size) this.#discard(sender)
    this.trim(now)
    return packet.bytes === size ? Buffer.concat(packet.parts) : undefined
  }

  /** Discards the packets of senders that have stopped midway, and the oldest packets beyond the limit. */
  trim(now: number): void {
    for (const [sender, { updatedAt }] of this.#partial) {
      if (this.#bytes <= 2 * this.#maxBytes && now - updatedAt < FRAGMENT_TIMEOUT_MS) return
      this.#discard(sender)
    }
  }

  #discard(sender: number): void {
    const packet = this.#partial.get(sender)
    if (packet !== undefined) this.#bytes -= packet.bytes + packet.parts.length * PART_OVERHEAD_BYTES
    this.#partial.delete(sender)
  }
}
