import { describe, expect, it } from 'vitest'
import { PacketAssembler, splitPacket } from '../../../../src/engines/nats/pubsub/fragments.ts'
import { header, MESSAGES_KIND, type Packet, readPacket } from '../../../../src/engines/nats/pubsub/packet.ts'

const packetOf = (sender: number) =>
  Buffer.concat([header(MESSAGES_KIND, sender, 'a@host', undefined), Buffer.alloc(9000, `part ${sender}`)])
const fragmentsOf = (sender: number) => splitPacket(packetOf(sender), 1000)
const interleaved = (...senders: number[]) =>
  fragmentsOf(1).flatMap((_, i) => senders.map((sender) => fragmentsOf(sender)[i] as Buffer))

function assemble(fragments: readonly Buffer[], maxBytes = 12_000): unknown[] {
  const assembler = new PacketAssembler(maxBytes)
  return fragments.flatMap((bytes) => assembler.add('subject', readPacket(bytes) as Packet, bytes, 0) ?? [])
}

describe('a split packet', () => {
  it("is reassembled despite duplicates and other senders' fragments", () => {
    expect(Math.max(...fragmentsOf(1).map(({ length }) => length))).toBe(1000)
    expect(assemble(interleaved(1, 1, 2))).toEqual([packetOf(1), packetOf(2)])
  })

  it('is discarded if any fragment is lost, without affecting the next packet', () => {
    const fragments = fragmentsOf(1)
    for (const i of fragments.keys())
      expect(assemble([...fragments.toSpliced(i, 1), ...fragments])).toEqual([packetOf(1)])
  })

  it('is rejected if it is malformed or exceeds the limits', () => {
    expect(assemble([(fragmentsOf(1)[0] as Buffer).subarray(0, 25)])).toEqual(['undecodable'])
    expect(assemble(fragmentsOf(1), 9000)).toEqual(['too-large'])
    expect(assemble(interleaved(1, 2, 3))).toEqual([packetOf(2), packetOf(3)])
  })
})
