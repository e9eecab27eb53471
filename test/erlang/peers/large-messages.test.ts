/** @module-tag slow */
import { afterEach, beforeEach, expect, it } from 'vitest'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Inbox } from '../../pubsub/inbox.ts'
import { Cluster } from '../../support/cluster.ts'

const MiB = 1024 * 1024
const large = new Uint8Array(2 * MiB)

let cluster: Cluster
let sender: TsunagiNode
let receiver: TsunagiNode
const received: Term[] = []
beforeEach(async () => {
  cluster = await Cluster.create()
  received.length = 0
  receiver = await cluster.start('receiver', { limits: { fragmentedBytes: MiB } })
  sender = await cluster.start('sender', { connectTo: receiver.name })
  await Promise.all([sender.ready(), receiver.ready()])
  const note = (message: Term): Term => {
    received.push(message instanceof Uint8Array ? message.length : message)
    return received.length
  }
  await receiver.start(
    { handleCall: note, handleCast: (it) => void note(it), handleInfo: (it) => void note(it) },
    { name: 'sink' },
  )
  await receiver.start({ handleCall: () => large }, { name: 'source' })
  receiver.expose('m', { size: (bytes: Uint8Array) => bytes.length, large: () => large })
  await sender.ping(receiver.name)
})
afterEach(() => cluster[Symbol.asyncDispose]())

const sink = () => ({ name: 'sink', node: receiver.name })
const limit = { code: 'ERR_LIMIT', message: expect.stringMatching(/a message of 209\d{4} bytes .* accepts 1048576/) }

it('a message that is too large for the other node is rejected, and nothing is sent', async () => {
  await expect(sender.call(sink(), large)).rejects.toMatchObject(limit)
  expect(() => sender.cast(sink(), large)).toThrow(expect.objectContaining(limit))
  expect(() => sender.send(sink(), large)).toThrow(expect.objectContaining(limit))
  await expect(sender.rpc(receiver.name, 'm', 'size', [large])).rejects.toMatchObject(limit)
  // The third node could get the broadcast.
  const third = await cluster.start('a', { connectTo: sender.name })
  const topics = [sender, receiver, third].map((node) => node.pubsub('P'))
  await Promise.all(topics.map((topic) => topic.ready({ nodes: 2 })))
  const inboxes = topics.map((topic) => new Inbox(topic, 't'))
  const ours = sender.pubsub('P')
  expect(() => ours.broadcast('t', large)).toThrow(expect.objectContaining(limit))
  ours.broadcast('t', 'small')
  for (const inbox of inboxes) expect(await inbox.atLeast(1)).toEqual(['small'])
  expect(await sender.call(sink(), 'small')).toBe(1)
  expect(sender.nodes()).toContain(receiver.name)
})

it('an oversized reply or result fails the call with the reason', async () => {
  const [link] = [internalsOf(receiver).linkTo(atom(sender.name))]
  if (link !== undefined) link.send.maxMessageBytes = MiB
  const source = { name: 'source', node: receiver.name }
  await expect(sender.call(source, 1)).rejects.toThrow(/a message of \d+ bytes is too large/)
  await expect(sender.rpc(receiver.name, 'm', 'large', [])).rejects.toThrow(/a message of \d+ bytes is too large/)
  await expect(sender.call(source, 1)).rejects.toThrow(/too large/)
})

it('a message that is too large for this node is discarded, its caller is told, and the link stays up', async () => {
  // Simulate a sender that is unaware of this limit.
  const link = internalsOf(sender).linkTo(atom(receiver.name))
  if (link !== undefined) link.send.maxMessageBytes = Number.POSITIVE_INFINITY
  const during = sender.call(sink(), 'during')
  await expect(sender.call(sink(), large)).rejects.toThrow(
    /a message of \d+ bytes is too large: this node accepts 1048576/,
  )
  expect(await during).toBe(1)
  sender.cast(sink(), large)
  sender.send(sink(), large)
  await expect(sender.rpc(receiver.name, 'm', 'size', [large])).rejects.toMatchObject({ code: 'ERR_RPC_REFUSED' })
  const ended = new Promise<Term>((resolve) => {
    receiver.spawn(async (self) => resolve(await self.receive()), { name: 'linked', trapExit: true })
  })
  const linked = await sender.rpc(receiver.name, 'm', 'size', [new Uint8Array(1)])
  expect(linked).toBe(1)
  const pid = receiver.whereis('linked')
  if (pid !== undefined) sender.exit(pid, large)
  expect(String((await ended) as Term)).toMatch(/EXIT.*a message of \d+ bytes is too large/)
  await sender.call(sink(), 'after')
  expect(received).toEqual(['during', 'after'])
  expect(cluster.lines('warn', 'is too large')).toHaveLength(3)
  expect(sender.nodes()).toEqual([receiver.name])
})
