import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { DFLAG, ourFlags } from '../../src/erlang/link/flags.ts'
import { atom, Pid, tuple } from '../../src/erlang/term/index.ts'
import { event } from '../support/cluster.ts'
import { bare, frame, type RawPeer } from '../support/raw-peer.ts'
import { Target } from './target.ts'

const REG_SEND = 6

function fragment(kind: 69 | 70, sequence: bigint, left: bigint, ...data: readonly Uint8Array[]): Buffer {
  const head = Buffer.alloc(18)
  head[0] = 131
  head[1] = kind
  head.writeBigUInt64BE(sequence, 2)
  head.writeBigUInt64BE(left, 10)
  return frame(head, ...(kind === 69 ? [Uint8Array.of(0)] : []), ...data)
}

const first = (sequence: bigint, left: bigint, ...data: readonly Uint8Array[]) => fragment(69, sequence, left, ...data)
const next = (sequence: bigint, left: bigint, ...data: readonly Uint8Array[]) => fragment(70, sequence, left, ...data)

const some = Buffer.alloc(100, 97)
const limits = { fragmentSequences: 4, fragmentedBytes: 64 * 1024 }

describe('fragments', () => {
  let target: Target

  beforeAll(async () => {
    target = await Target.start({ limits })
  })

  afterAll(async () => {
    await target?.[Symbol.asyncDispose]()
  })

  it.each<[string, Uint8Array[], RegExp]>([
    ['with a gap', [first(1n, 3n, some), next(1n, 1n, some)], /fragment 1 of sequence 1 instead of 2/],
    ['that arrive twice', [first(1n, 3n, some), next(1n, 2n, some), next(1n, 2n, some)], /instead of 1/],
    ['that count upwards', [first(1n, 3n, some), next(1n, 4n, some)], /fragment 4 of sequence 1 instead of 2/],
    ['that begin in the middle', [next(7n, 2n, some)], /sequence 7, which has not started/],
    ['that begin twice', [first(1n, 2n, some), first(1n, 2n, some)], /sequence 1 starts twice/],
    ['that continue after the last one', [first(1n, 2n, some), next(1n, 1n), next(1n, 0n)], /\S/],
    ['with a count of zero', [first(1n, 0n, some)], /sequence 1 has no fragments/],
    ['that count down to zero', [first(1n, 2n, some), next(1n, 0n, some)], /instead of 1/],
    ['of too many messages', [1n, 2n, 3n, 4n, 5n].map((n) => first(n, 9n, some)), /more than 4 incomplete/],
    ['that reassemble to garbage', [first(1n, 2n, some), next(1n, 1n, some)], /\S/],
    ['truncated inside their counters', [frame(Uint8Array.of(131, 69, 0, 0, 0, 1))], /\S/],
    ['of oversized garbage', [...lots()], /a control message is not a tuple/],
    ['that are empty and never stop', [first(1n, 2n ** 64n - 1n), ...empties()], /more than 65536 bytes/],
  ])('%s close the link', async (_what, frames, reason) => {
    await target.endsLink((peer) => {
      for (const bytes of frames) peer.write(bytes)
    }, reason)
  })

  it('that were not negotiated close the link', async () => {
    const flags = ourFlags({ without: DFLAG.FRAGMENTS })
    await target.endsLink((peer) => peer.write(first(1n, 2n, some)), /not negotiated/, { flags })
  })

  it('that are never completed block no other traffic, and are freed with their link', async () => {
    await using peer = await target.peer()
    for (const n of [1n, 2n, 3n, 4n]) peer.write(first(n, 1000n, Buffer.alloc(10_000)))
    expect(await callSucceeds(peer, 'one')).toBe(true)
    await target.survived()
    const down = event(target.node, 'nodedown', peer.name)
    peer.socket.end()
    expect((await down)[1].reason).toBe('connection_closed')
    // A new peer with the same name starts from a clean state.
    await using again = await target.peer({ name: peer.name })
    for (const n of [1n, 2n, 3n, 4n]) again.write(first(n, 1000n, Buffer.alloc(10_000)))
    expect(await callSucceeds(again, 'two')).toBe(true)
  })

  it('of several messages may interleave', async () => {
    await using peer = await target.peer()
    const me = new Pid(peer.name, 9, 0, 77)
    const halves = ['left', 'right'].map((word) => {
      const call = tuple(atom('$gen_call'), tuple(me, 'tag'), word.repeat(100))
      const body = Buffer.concat([bare(tuple(REG_SEND, me, atom(''), atom('echo'))), bare(call)])
      return [body.subarray(0, 90), body.subarray(90)] as [Buffer, Buffer]
    })
    for (const [n, [head]] of halves.entries()) peer.write(first(BigInt(n), 2n, head))
    for (const [n, [, rest]] of halves.entries()) peer.write(next(BigInt(n), 1n, rest))
    for (const word of ['left', 'right']) {
      await peer.receive((frames) => frames.find((bytes) => bytes.includes(word.repeat(100))))
    }
    await target.survived()
  })
})

function* lots(): Iterable<Uint8Array> {
  yield first(1n, 9n, Buffer.alloc(30_000))
  for (let left = 8n; left > 0n; left--) yield next(1n, left, Buffer.alloc(30_000))
}

function* empties(): Iterable<Uint8Array> {
  for (let n = 2n; n < 70_000n; n++) yield next(1n, 2n ** 64n - n)
}

/** Whether a call on this link gets a reply. */
async function callSucceeds(peer: RawPeer, word: string): Promise<boolean> {
  const me = new Pid(peer.name, 9, 0, 77)
  peer.send(tuple(REG_SEND, me, atom(''), atom('echo')), tuple(atom('$gen_call'), tuple(me, 'tag'), word))
  return (await peer.receive((frames) => frames.find((bytes) => bytes.includes(word)))) !== undefined
}
