import { describe, expect, it, vi } from 'vitest'
import { OutgoingMessage } from '../../../../src/actors/caller/sockets/outgoing-message.ts'
import { AcceptedSocket } from '../../../../src/actors/caller/sockets/socket.ts'
import { CLOSE } from '../../../../src/actors/protocol/connection-wire.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { FakeSocket } from '../../connections/fake-socket.ts'

/** The queue holds four small messages, and the socket pauses at two. */
const LIMITS = { connectionMessageBytes: 10, connectionReceiveBytes: 4096, connectionSendBytes: 100 }

function accept(overrides: Partial<FakeSocket> | { pause: undefined } = {}) {
  const clock = new FakeClock()
  const [pause, resume] = [vi.fn(), vi.fn()]
  const client = Object.assign(Object.assign(new FakeSocket(), { pause, resume }), overrides as object)
  const socket = new AcceptedSocket(client, LIMITS, clock)
  const onChange = vi.fn()
  socket.onChange = onChange
  return { client, clock, onChange, pause, resume, socket }
}

describe('a socket whose queue is half full', () => {
  it('is paused until the actor catches up, and again for the next backlog', async () => {
    const { client, clock, pause, resume, socket } = accept()
    for (const round of [1, 2]) {
      client.say('a', 'b', 'c')
      expect([pause.mock.calls.length, clock.pending]).toEqual([round, 1])
      expect([socket.take(), socket.take(), socket.take()]).toEqual(['a', 'b', 'c'])
      await Promise.resolve()
      expect([resume.mock.calls.length, clock.pending]).toEqual([round, 0])
    }
  })

  it('stays paused if the queue fills up again before it has resumed', async () => {
    const { client, resume, socket } = accept()
    client.say('a', 'b')
    socket.take()
    client.say('c')
    await Promise.resolve()
    expect(resume).not.toHaveBeenCalled()
  })

  it('resumes after 15 seconds, and is not paused again for the same backlog', async () => {
    const { client, clock, pause, resume, socket } = accept()
    client.say('a', 'b')
    clock.advance(15_000)
    await Promise.resolve()
    client.say('c')
    socket.take()
    client.say('d')
    expect([pause.mock.calls.length, resume.mock.calls.length]).toEqual([1, 1])
  })

  it.for(['client', 'actor'])('resumes when the %s closes it, and keeps only its earlier messages', async (side) => {
    const { client, clock, onChange, resume, socket } = accept()
    client.say('a', 'b')
    if (side === 'client') client.hangUp()
    else socket.close(CLOSE.leaving)
    client.say('late')
    await Promise.resolve()
    expect([resume.mock.calls.length, clock.pending, onChange.mock.calls.length]).toEqual([1, 0, 3])
    expect([socket.take(), socket.take(), socket.take()]).toEqual(['a', 'b', undefined])
  })
})

describe('a limit', () => {
  it('closes a flooding client that cannot be paused, and discards its messages', () => {
    const { client, socket } = accept({ pause: undefined })
    client.say(...'abcd')
    expect(socket.status).toBeUndefined()
    client.say('e')
    expect([socket.status, socket.exceeded, socket.take()]).toEqual([
      CLOSE.flooding,
      'connectionReceiveBytes',
      undefined,
    ])
  })

  it('on the size of a message counts bytes', () => {
    const { client, socket } = accept()
    client.say('é'.repeat(5))
    expect(socket.status).toBeUndefined()
    client.say('é'.repeat(6))
    expect(socket.status).toEqual(CLOSE.tooLarge)
  })

  it('closes a client that reads too slowly', () => {
    const { client, socket } = accept()
    for (const bytes of [100, 101]) {
      client.bufferedAmount = bytes
      socket.send(new OutgoingMessage(`${bytes}`))
    }
    expect([client.received, client.closeCode]).toEqual([['100'], CLOSE.slow[0]])
  })
})

it('keeps the first close status, and sends nothing afterward', () => {
  const close = vi.fn()
  const { client, socket } = accept({ close })
  socket.close(CLOSE.leaving)
  socket.close(CLOSE.failed)
  socket.send(new OutgoingMessage('late'))
  expect([close.mock.calls, client.received]).toEqual([[CLOSE.leaving], []])
  client.hangUp()
  expect(socket.status).toEqual(CLOSE.leaving)
})

it('waits for a socket that is connecting, and takes one that is already closing as lost', () => {
  const { client, onChange, socket } = accept({ readyState: 0 })
  socket.send(new OutgoingMessage('early'))
  expect([socket.isConnecting, client.received]).toEqual([true, []])
  client.open()
  expect([socket.isConnecting, onChange.mock.calls.length]).toEqual([false, 1])
  expect(accept({ readyState: 2 }).socket.status).toEqual(CLOSE.lost)
})

it('closes a socket whose `send` throws, with a private code if it rejects the standard one', () => {
  const fail = (): never => {
    throw new Error('not allowed')
  }
  const close = vi.fn().mockImplementationOnce(fail)
  accept({ close, send: fail }).socket.send(new OutgoingMessage('a'))
  expect(close).toHaveBeenLastCalledWith(CLOSE.failed[0] + 3000, CLOSE.failed[1])
})

it('a muted socket still queues input, but sends nothing, and tells its client to reconnect whoever closes it', () => {
  const { client, socket } = accept()
  socket.mute()

  client.say('goodbye')
  socket.send(new OutgoingMessage('missed'))
  expect([socket.take(), client.received]).toEqual(['goodbye', []])

  socket.abort([4000, 'done'])
  expect([client.closeCode, socket.status]).toEqual([1012, CLOSE.leaving])
})
