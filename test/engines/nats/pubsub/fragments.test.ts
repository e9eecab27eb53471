import { describe, expect, it } from 'vitest'
import { PacketAssembler, splitPacket } from '../../../../src/engines/nats/pubsub/fragments.ts'
import { header, MESSAGES_KIND, type Packet, readPacket, stamp } from '../../../../src/engines/nats/pubsub/packet.ts'

const packetOf = (sender: number) =>
  Buffer.concat([header(MESSAGES_KIND, sender, 'a@host', undefined), Buffer.alloc(9000, `part ${sender}`)])
const fragmentsOf = (sender: number) => splitPacket(packetOf(sender), 1000)
const interleaved = (...senders: number[]) =>
  fragmentsOf(1).flatMap((_, i) => senders.map((sender) => fragmentsOf(sender)[i] as Buffer))

/** Strings compare much faster than buffers. */
const textOf = (sender: number) => packetOf(sender).toString('latin1')

function assemble(fragments: readonly Buffer[], maxBytes = 12_000): string[] {
  const assembler = new PacketAssembler(maxBytes)
  return fragments.flatMap(
    (bytes) => assembler.add('subject', readPacket(bytes) as Packet, bytes, 0)?.toString('latin1') ?? [],
  )
}

describe('a split packet', () => {
  it("is reassembled despite duplicates and other senders' fragments", () => {
    expect(Math.max(...fragmentsOf(1).map(({ length }) => length))).toBe(1000)
    expect(assemble(interleaved(1, 1, 2))).toEqual([textOf(1), textOf(2)])
  })

  it('is discarded if any fragment is lost, without affecting the next packet', () => {
    const fragments = fragmentsOf(1)
    for (const i of fragments.keys())
      expect(assemble([...fragments.toSpliced(i, 1), ...fragments])).toEqual([textOf(1)])
  })

  it('is rejected if it is malformed or exceeds the limits', () => {
    expect(assemble([(fragmentsOf(1)[0] as Buffer).subarray(0, 25)])).toEqual(['undecodable'])
    expect(assemble(fragmentsOf(1), 9000)).toEqual(['too-large'])
    expect(assemble(interleaved(1, 2, 3))).toEqual([textOf(2), textOf(3)])
  })
})

describe('the byte budget', () => {
  const halfOf = (sender: number) => fragmentsOf(sender).slice(0, 5)

  it.for([
    ['is complete', () => fragmentsOf(1)],
    ["is replaced by its sender's next packet", () => halfOf(1)],
    ['is evicted', (round: number) => halfOf(10 + round)],
  ] as const)('is released in full when a packet %s', ([, fragmentsIn]) => {
    const earlier = Array.from({ length: 50 }, (_, round) => fragmentsIn(round)).flat()
    // These two packets need most of the budget.
    expect(assemble([...earlier, ...interleaved(1, 2)]).slice(-2)).toEqual([textOf(1), textOf(2)])
  })

  it('counts each part as more than its size, which bounds the number of tiny parts', () => {
    expect(assemble(splitPacket(packetOf(1), 60))).toEqual([])
  })
})

describe('an incomplete packet', () => {
  function assembleWithPauses(pauseMs: number): unknown[] {
    const assembler = new PacketAssembler(12_000)
    return fragmentsOf(1).flatMap((bytes, i) => {
      assembler.trim(i * pauseMs)
      return assembler.add('subject', readPacket(bytes) as Packet, bytes, i * pauseMs)?.toString('latin1') ?? []
    })
  }

  it('is kept for a minute after its latest fragment', () => {
    expect(assembleWithPauses(59_999)).toEqual([textOf(1)])
    expect(assembleWithPauses(60_000)).toEqual([])
  })

  it("is not continued by the fragments of its sender's next packet", () => {
    const next = packetOf(1)
    stamp(next, 7, false)
    expect(assemble([...fragmentsOf(1).slice(0, 5), ...splitPacket(next, 1000).slice(5)])).toEqual([])
  })
})
