/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { TsunagiError } from '../../src/base/errors.ts'
import { atom, Pid, Reference, tuple } from '../../src/erlang/term/index.ts'
import { event } from '../support/cluster.ts'
import { message, type RawPeer } from '../support/raw-peer.ts'
import { Target } from './target.ts'

const KiB = 1024
const MONITOR_P = 19
const limits = { linkHighWater: 64 * KiB, linkMax: 512 * KiB }
const payload = new Uint8Array(16 * KiB)

/** Sends until `send` throws. Returns how many messages were accepted, and how many of them without backpressure. */
function fill(
  target: Target,
  peer: RawPeer,
  message: Uint8Array = payload,
): { taken: number; free: number; error: unknown } {
  let free = 0
  for (let taken = 0; ; taken++) {
    try {
      if (target.node.send({ name: 'sink', node: peer.name }, message)) free++
    } catch (error) {
      return { taken, free, error }
    }
  }
}

const queuedFor = (target: Target, peer: RawPeer) =>
  target.node.links().find(({ node }) => node === peer.name)?.queuedBytes ?? 0

/** Refills the link until the kernel's socket buffers are full too. */
async function fillSocketBuffers(target: Target, peer: RawPeer): Promise<number> {
  let taken = 0
  for (let idle = 0; idle < 20; ) {
    const { taken: more } = fill(target, peer)
    taken += more
    idle = more === 0 ? idle + 1 : 0
    await new Promise((resolve) => setImmediate(resolve))
  }
  return taken
}

it('a peer that stops reading stalls only its own link, within the limits, and loses nothing when it resumes', async () => {
  await using target = await Target.start({ limits })
  await using peer = await target.peer()
  peer.pause()
  const { free, taken, error } = fill(target, peer)
  // Messages are flushed together when the turn finishes, so nothing has been sent yet.
  expect(free).toBeGreaterThan(0)
  expect(free).toBeLessThan(taken)
  expect(error).toBeInstanceOf(TsunagiError)
  expect(error).toMatchObject({ code: 'ERR_LINK_FULL' })
  const total = taken + (await fillSocketBuffers(target, peer))
  expect(queuedFor(target, peer)).toBeGreaterThan(limits.linkHighWater)
  expect(queuedFor(target, peer)).toBeLessThan(limits.linkMax + 2 * payload.length)
  await target.survived()

  const order: string[] = []
  const drained = target.node.drained(peer.name).then(() => order.push('drained'))
  await target.survived()
  order.push('reads')
  peer.resume()
  await drained
  expect(order).toEqual(['reads', 'drained'])
  expect(queuedFor(target, peer)).toBeLessThan(limits.linkHighWater)
  expect(target.node.send({ name: 'sink', node: peer.name }, atom('last'))).toBe(true)
  // Every accepted message arrived, and no rejected message did.
  const frames = await peer.receive((all) => (all.at(-1)?.includes('last') ? all : undefined))
  expect(frames.filter((bytes) => bytes.length > payload.length)).toHaveLength(total)
  await target.survived()
})

/** Sends `count` monitors for an unregistered name. Each request and each reply has more than 1,000 bytes. */
function sendMonitors(peer: RawPeer, count: number): void {
  const from = new Pid(peer.name, 1, 0, 77)
  const nobody = atom('\u{1f47b}'.repeat(255))
  const monitors = Array.from({ length: count }, (_, i) =>
    message(tuple(MONITOR_P, from, nobody, new Reference(peer.name, [i, 1, 1], 77))),
  )
  peer.write(Buffer.concat(monitors))
}

it('a peer that sends requests without reading is paused, and gets every reply when it resumes reading', async () => {
  const few = { linkMax: 128 * KiB, fragmentedBytes: 128 * KiB }
  await using target = await Target.start({ limits: few })
  await using peer = await target.peer()
  peer.pause()
  // More than the socket buffers hold in both directions.
  const asked = 50_000
  sendMonitors(peer, asked)
  const most = few.linkMax + few.fragmentedBytes
  await vi.waitFor(() => expect(queuedFor(target, peer)).toBeGreaterThan(most), { timeout: 20_000, interval: 10 })
  await target.survived()
  // Allow for the replies to one more socket read.
  expect(queuedFor(target, peer)).toBeLessThan(most + 128 * KiB)
  expect(peer.socket.writableLength).toBeGreaterThan(0)

  peer.resume()
  const link = () => target.node.links().find(({ node }) => node === peer.name)
  const caughtUp = () => expect(link()).toMatchObject({ messagesIn: asked, queuedBytes: 0 })
  await vi.waitFor(caughtUp, { timeout: 20_000, interval: 10 })
  expect(link()?.messagesOut).toBeGreaterThanOrEqual(asked)
  await target.survived()
})

it('a peer that sends requests and never reads is disconnected after the tick time', async () => {
  await using target = await Target.start({
    limits: { linkMax: 64 * KiB, fragmentedBytes: 64 * KiB },
    netTickTime: 1000,
  })
  const name = 'silent@127.0.0.1'
  const down = event(target.node, 'nodedown', name)
  await using peer = await target.peer({ name })
  peer.pause()
  sendMonitors(peer, 50_000)
  expect((await down)[1].reason).toBe('net_tick_timeout')
})

it('waiting for a link to drain stops when the link closes', async () => {
  await using target = await Target.start({ limits })
  await using peer = await target.peer()
  peer.pause()
  await fillSocketBuffers(target, peer)
  const waiting = expect(target.node.drained(peer.name)).rejects.toMatchObject({ code: 'ERR_NOCONNECTION' })
  const down = event(target.node, 'nodedown', peer.name)
  peer.reset()
  expect((await down)[1].reason).toBe('connection_closed')
  await waiting
  await target.survived()
})

it('a peer that does not read is disconnected after the tick time, regardless of what was sent to it', async () => {
  await using target = await Target.start({ limits, netTickTime: 1000 })
  const name = 'silent@127.0.0.1'
  const down = event(target.node, 'nodedown', name)
  await using peer = await target.peer({ name })
  peer.pause()
  await fillSocketBuffers(target, peer)
  expect((await down)[1].reason).toBe('net_tick_timeout')
})

it('a large message to a peer that does not read does not delay small messages to other peers', async () => {
  await using target = await Target.start()
  await using peer = await target.peer()
  peer.pause()
  expect(target.node.send({ name: 'sink', node: peer.name }, new Uint8Array(32 * KiB * KiB))).toBe(false)
  await target.survived()
  peer.resume()
  await target.node.drained(peer.name)
  expect(target.node.send({ name: 'sink', node: peer.name }, atom('last'))).toBe(true)
  await target.survived()
})
