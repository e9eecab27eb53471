import { describe, expect, it, vi } from 'vitest'
import { nextTurn, takeTurn } from '../../../src/base/turn.ts'
import { DFLAG, ourFlags } from '../../../src/erlang/link/flags.ts'
import { Link } from '../../../src/erlang/link/link.ts'
import { memoryCarriers } from '../../../src/erlang/link/memory.ts'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { A, B, type End, type JoinOptions, join, makeEnd, pid, settle } from './joined-links.ts'

const from = pid(A, 1)
const to = pid(B, 2)

/** A link whose peer is the test, which reads and writes its bytes. */
function scriptedPeer(options: JoinOptions = {}): {
  end: End
  say: (...bytes: number[]) => void
  received: Buffer[]
  clock: FakeClock
} {
  const clock = new FakeClock()
  const { a, b } = memoryCarriers({ clock })
  const end = makeEnd(b, B, A, clock, options)
  end.link.open()
  const received: Buffer[] = []
  a.open({ data: (chunk) => received.push(Buffer.from(chunk)), drain() {}, closed() {} })
  return { end, received, clock, say: (...bytes) => a.write(Uint8Array.from(bytes)) }
}

it('is not read while processes are still handling the messages it has delivered', async () => {
  const clock = new FakeClock()
  const carriers = memoryCarriers({ clock })
  const a = makeEnd(carriers.a, A, B, clock)
  const b = makeEnd(carriers.b, B, A, clock)
  const pause = vi.spyOn(carriers.b, 'pause')
  const resume = vi.spyOn(carriers.b, 'resume')
  b.received.knows = () => {
    // Simulates a process that is slow to handle each message.
    while (takeTurn());
    return true
  }
  a.link.open()
  b.link.open()
  resume.mockClear()
  a.link.send.sendToPid(from, to, 'first')
  await b.received.count(1)
  expect([pause.mock.calls.length, resume.mock.calls.length]).toEqual([1, 0])
  await new Promise<void>(nextTurn)
  expect(resume).toHaveBeenCalledOnce()
  a.link.send.sendToPid(from, to, 'second')
  expect(await b.received.count(2)).toHaveLength(2)
  a.link.close()
  b.link.close()
})

describe('ticks', () => {
  it('are sent after each quarter of netTickTime without other data', async () => {
    const { received, clock, say, end } = scriptedPeer({ netTickTime: 40_000 })
    clock.advance(9_999)
    await settle(2)
    expect(received).toEqual([])
    clock.advance(1)
    await settle(2)
    expect(Buffer.concat(received)).toEqual(Buffer.alloc(4))
    end.link.send.sendToPid(to, from, 'instead of a tick')
    say(0, 0, 0, 0)
    await settle(2)
    const length = Buffer.concat(received).length
    clock.advance(10_000)
    await settle(2)
    expect(Buffer.concat(received)).toHaveLength(length)
    clock.advance(10_000)
    await settle(2)
    expect(Buffer.concat(received)).toHaveLength(length + 4)
    end.link.close()
  })

  it('keep a link open while the peer sends them', async () => {
    const { a, b, clock } = join({ netTickTime: 40_000 })
    for (let i = 0; i < 50; i++) {
      clock.advance(10_000)
      await settle(2)
    }
    expect([a.link.down, b.link.down]).toEqual([false, false])
    expect(a.link.stats.messagesIn).toBe(0)
    a.link.close()
    b.link.close()
    expect(clock.pending).toBe(0)
  })

  it('are missed after four quarters of silence: the link closes between netTickTime and a quarter more', async () => {
    const { end, say, clock } = scriptedPeer({ netTickTime: 40_000 })
    clock.advance(10_000)
    say(0, 0, 0, 0)
    await settle(2)
    clock.advance(40_000)
    expect(end.link.down).toBe(false)
    clock.advance(10_000)
    expect(end.link.down).toBe(true)
    expect(await end.down).toEqual({ reason: 'net_tick_timeout', error: undefined })
    expect(clock.pending).toBe(0)
  })

  it('count as missed by this node from three quarters of a pause until one quarter after it', () => {
    let pauseMs = 29_000
    const { a, clock } = join({ netTickTime: 40_000 })
    const now = clock.now.bind(clock)
    // Time passes, but no timer runs.
    vi.spyOn(clock, 'now').mockImplementation(() => now() + pauseMs)
    expect(a.link.hasMissedTicks).toBe(false)
    pauseMs = 30_000
    expect(a.link.hasMissedTicks).toBe(true)

    clock.advance(10_000)
    expect(a.link.hasMissedTicks).toBe(true)
    clock.advance(10_000)
    expect(a.link.hasMissedTicks).toBe(false)
  })

  it('never close a link if netTickTime is Infinity', () => {
    const { end, clock } = scriptedPeer({ netTickTime: Number.POSITIVE_INFINITY })
    clock.advance(1e12)
    expect(end.link.down).toBe(false)
    expect(clock.pending).toBe(0)
  })

  it('are not added to the queue of a full carrier, and a partition is still noticed', async () => {
    const { a, cable, clock } = join({ netTickTime: 40_000, highWater: 10 })
    cable.freeze()
    a.link.send.sendToPid(from, to, 'is stuck')
    await settle(2)
    const { bytesOut } = a.link.stats
    clock.advance(30_000)
    expect(a.link.stats.bytesOut).toBe(bytesOut)
    clock.advance(10_000)
    expect((await a.down).reason).toBe('net_tick_timeout')
  })
})

describe("a peer's ticks", () => {
  it('are answered only if nothing was sent since the previous one', async () => {
    const { end, say } = scriptedPeer({ netTickTime: 60_000 })
    const isAnswered = async (): Promise<boolean> => {
      await settle(2)
      const before = end.link.stats.bytesOut
      say(0, 0, 0, 0)
      await settle(2)
      return end.link.stats.bytesOut > before
    }
    expect([await isAnswered(), await isAnswered(), await isAnswered(), await isAnswered()]).toEqual([
      true,
      false,
      true,
      false,
    ])
    end.link.send.sendToPid(to, from, 'instead of an answer')
    expect([await isAnswered(), await isAnswered()]).toEqual([false, true])
    end.link.close()
  })

  it('do not echo if the peer answers every tick, as a C node does', async () => {
    const clock = new FakeClock()
    const { a, b } = memoryCarriers({ clock })
    const { link } = makeEnd(b, B, A, clock, { netTickTime: 40_000 })
    link.open()
    a.open({ data: (chunk) => void a.write(Buffer.from(chunk)), drain() {}, closed() {} })
    for (let i = 0; i < 10; i++) {
      clock.advance(10_000)
      await settle()
    }
    expect(link.stats).toMatchObject({ bytesOut: 10 * 4, bytesIn: 10 * 4 })
    link.close()
  })

  it('do not put off the timeout by being answered', async () => {
    const { end, say, clock } = scriptedPeer({ netTickTime: 40_000 })
    say(0, 0, 0, 0)
    await settle(2)
    expect(end.link.stats.bytesOut).toBe(4)
    clock.advance(49_999)
    expect(end.link.down).toBe(false)
    clock.advance(1)
    expect(end.link.down).toBe(true)
  })
})

describe('a link', () => {
  it('counts the same messages and bytes on both sides', async () => {
    const { a, b } = join()
    a.link.send.sendToPid(from, to, 'small')
    a.link.send.sendToPid(from, to, new Uint8Array(200_000))
    a.link.send.link(from, to)
    await b.received.count(3)
    await settle(2)
    expect(a.link.stats).toEqual({
      bytesIn: 0,
      messagesIn: 0,
      messagesOut: 3,
      bytesOut: b.link.stats.bytesIn,
      queuedBytes: 0,
    })
    expect(b.link.stats).toEqual({
      bytesOut: 0,
      messagesOut: 0,
      messagesIn: 3,
      bytesIn: a.link.stats.bytesOut,
      queuedBytes: 0,
    })
    expect(b.received.noted.map(([, , , size]) => size).slice(0, 2)).toEqual([expect.any(Number), expect.any(Number)])
    expect(Number(b.received.noted[1]?.[3])).toBeGreaterThan(200_000)
  })

  it('sends queued data before it disconnects, and delivers nothing more', async () => {
    const { a, b } = join()
    a.link.send.sendToPid(from, to, 'last words')
    b.link.send.sendToPid(to, from, 'too late')
    a.link.close('disconnect')
    expect(a.link.down).toBe(true)
    expect((await a.down).reason).toBe('disconnect')
    expect((await b.down).reason).toBe('connection_closed')
    expect(b.received.noted).toHaveLength(1)
    expect(a.received.noted).toEqual([])
  })

  it('closes once, with the first reason', async () => {
    const reasons: string[] = []
    const { a, b } = join({ more: { onDown: (reason) => reasons.push(reason) } })
    a.link.close('replaced')
    a.link.close('disconnect')
    b.link.close('disconnect')
    await settle(3)
    expect(reasons).toEqual(['replaced', 'disconnect'])
  })

  it('reports why its connection was lost', async () => {
    const { a, b, cable } = join()
    cable.fail(new Error('reset by peer'))
    expect(await a.down).toEqual({ reason: 'connection_closed', error: new Error('reset by peer') })
    expect((await b.down).reason).toBe('connection_closed')
  })

  it('first processes the data received after the handshake', () => {
    const { a, b } = memoryCarriers()
    const clock = new FakeClock()
    const chunks: Buffer[] = []
    const sender = makeEnd(a, A, B, clock)
    const { write } = a
    a.write = (chunk, written) => {
      chunks.push(Buffer.from(chunk))
      return write.call(a, chunk, written)
    }
    sender.link.send.sendToPid(from, to, atom('early'))
    sender.link.send.close()
    const early = makeEnd(b, B, A, clock, {
      more: {
        established: {
          carrier: b,
          leftover: Buffer.concat(chunks),
          own: { name: B, creation: 2 },
          peer: { name: A, creation: 1, flags: ourFlags() },
          flags: ourFlags(),
        },
      },
    })
    early.link.open()
    expect(early.received.noted[0]?.slice(0, 3)).toEqual(['pid', '2.0.2', atom('early')])
  })

  it('that was closed before it opened does not read or tick', async () => {
    const clock = new FakeClock()
    const { a, b } = memoryCarriers()
    const end = makeEnd(a, A, B, clock, { netTickTime: 40_000 })
    const other = makeEnd(b, B, A, clock)
    other.link.open()
    end.link.close()
    end.link.open()
    other.link.send.sendToPid(to, from, 1)
    await other.down
    expect(clock.pending).toBe(0)
    expect(end.received.noted).toEqual([])
  })

  it('handles no further signal after one that closed it', async () => {
    const seen: Term[] = []
    const { a, b } = join()
    b.received.knows = () => {
      b.link.close()
      seen.push('closed')
      return true
    }
    for (let i = 0; i < 3; i++) a.link.send.sendToPid(from, to, i)
    await a.down
    expect(seen).toEqual(['closed'])
  })

  it('closes with protocol_error if a handler throws, and the peer only loses the connection', async () => {
    const { a, b } = join()
    b.received.knows = () => {
      throw new TypeError('a mistake')
    }
    a.link.send.sendToPid(from, to, 1)
    const { reason, error } = await b.down
    expect(reason).toBe('protocol_error')
    expect(error).toMatchObject({ code: 'ERR_PROTOCOL', cause: new TypeError('a mistake') })
    expect((await a.down).reason).toBe('connection_closed')
  })

  const header = ourFlags()
  const plain = ourFlags({ without: DFLAG.DIST_HDR_ATOM_CACHE | DFLAG.FRAGMENTS })
  const whole = ourFlags({ without: DFLAG.FRAGMENTS })
  const fragment = [131, 69, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0]

  it.each<[string, bigint, number[]]>([
    ['a frame without a header', header, [0, 0, 0, 4, 112, 131, 97, 1]],
    ['a frame of two bytes', header, [0, 0, 0, 2, 131, 68]],
    ['a header with an unknown tag', header, [0, 0, 0, 3, 131, 71, 0]],
    ['a truncated header', header, [0, 0, 0, 3, 131, 68, 9]],
    ['a truncated control message', header, [0, 0, 0, 5, 131, 68, 0, 104, 3]],
    ['an empty message', header, [0, 0, 0, 3, 131, 68, 0]],
    ['a truncated fragment header', header, [0, 0, 0, 5, 131, 69, 0, 0, 0]],
    ['a fragment of nothing', header, [0, 0, 0, 18, 131, 70, ...fragment.slice(2, 18)]],
    ['a fragment that was not agreed on', whole, [0, 0, 0, fragment.length, ...fragment]],
    ['a header where none was agreed on', plain, [0, 0, 0, 4, 131, 68, 0, 104]],
    ['an empty pass-through message', plain, [0, 0, 0, 1, 112]],
    ['a length of 4 GiB', header, [255, 255, 255, 255]],
  ])('closes with protocol_error after %s', async (_name, flags, bytes) => {
    const { end, say } = scriptedPeer({ flags })
    say(...bytes)
    const { reason, error } = await end.down
    expect(reason).toBe('protocol_error')
    expect(error).toMatchObject({ code: expect.stringMatching(/^ERR_(PROTOCOL|DECODE)$/) })
    expect(end.received.noted).toEqual([])
  })

  it('limits the incomplete messages of a peer', async () => {
    const { end, say } = scriptedPeer({ limits: { fragmentSequences: 2 } })
    for (const id of [1, 2, 3]) say(0, 0, 0, fragment.length, ...fragment.slice(0, 9), id, ...fragment.slice(10))
    expect((await end.down).error?.message).toContain('more than 2 incomplete fragmented messages')
  })

  it("has the peer's data from the handshake", () => {
    const { a } = join()
    expect(a.link).toBeInstanceOf(Link)
    expect(a.link).toMatchObject({
      peer: atom(B),
      peerCreation: 2,
      hidden: true,
      flags: ourFlags(),
      remoteAddress: undefined,
    })
  })
})
