import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { Callbacks } from '../../../src/base/events.ts'
import { CallTransport } from '../../../src/calls/protocol/transport.ts'
import type { NodeCore } from '../../../src/erlang/peers/node-core.ts'
import { atom } from '../../../src/erlang/term/index.ts'

const [SELF, PEER] = [atom('a@host'), atom('b@host')]

/** A transport whose connection to the peer refuses messages while it is full. */
function callTransport() {
  const sent: unknown[] = []
  const send = {
    full: false,
    sendToName(_from: unknown, _to: unknown, message: unknown): void {
      if (send.full) throw new TsunagiError('ERR_LINK_FULL', 'full')
      sent.push(message)
    },
  }
  const drained = new Callbacks<[]>()
  const logger = { error: vi.fn() }
  const core = {
    self: SELF,
    drained,
    options: { logger },
    peers: { linkTo: () => ({ send }) },
    processes: { standIn: () => ({}) },
  }
  const receive = vi.fn()
  const transport = new CallTransport(core as unknown as NodeCore, receive)
  const received = () => receive.mock.calls.map(([, [id]]) => id)
  return { drained, logger, receive, received, send, sent, transport }
}

describe('a full connection', () => {
  it('gets a notification once it has room, and only once', async () => {
    const { drained, send, sent, transport } = callTransport()
    send.full = true
    transport.notify(PEER, [1])
    send.full = false
    for (let i = 0; i < 2; i++, await setImmediate()) drained.call()
    expect(sent).toEqual([[1]])
  })

  it('keeps a writer waiting when another connection drains', async () => {
    const { drained, send, transport } = callTransport()
    expect(transport.whenWritable(PEER)).toBeUndefined()
    send.full = true
    const writable = transport.whenWritable(PEER)?.then(() => 'writable')
    drained.call()
    expect(await Promise.race([writable, setImmediate('full')])).toBe('full')

    send.full = false
    drained.call()
    expect([await writable, drained.size]).toEqual(['writable', 0])
  })
})

describe('a local message', () => {
  it('is copied, and delivered later and in order, as is one that its handler sends', async () => {
    const { receive, received, transport } = callTransport()
    const message = [1]
    receive.mockImplementationOnce(() => transport.send(SELF, [3]))
    transport.send(SELF, message)
    message[0] = 2
    transport.send(SELF, message)
    expect(received()).toEqual([])

    // Each delivery can be put off by a turn.
    for (let i = 0; i < 3; i++) await setImmediate()
    transport.send(SELF, [4])
    await setImmediate()
    expect(received()).toEqual([1, 2, 3, 4])
  })

  it('is delivered although the handler of the previous one has thrown', async () => {
    const { logger, receive, received, transport } = callTransport()
    receive.mockImplementationOnce(() => {
      throw new Error('crash')
    })
    for (const id of [1, 2]) transport.send(SELF, [id])
    await setImmediate()
    expect([received(), logger.error.mock.calls.length]).toEqual([[1, 2], 1])
  })
})
