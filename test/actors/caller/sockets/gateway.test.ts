import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { Gateway } from '../../../../src/actors/caller/sockets/gateway.ts'
import type { AcceptedSocket } from '../../../../src/actors/caller/sockets/socket.ts'
import {
  CLOSE,
  CLOSE_METHOD,
  type CloseStatus,
  FRAME,
  MESSAGE_METHOD,
  STOPPED,
  SYNC_METHOD,
} from '../../../../src/actors/protocol/connection-wire.ts'
import { type Deferred, deferred } from '../../../../src/base/wait.ts'

const ADDRESS = 'Room:a'

/** A gateway whose calls the test answers. Its channels are numbered from 1. */
function manualGateway() {
  const inFlight: (Deferred<unknown> & { method: string; args: readonly unknown[] })[] = []
  let lastId = 0
  const gateway = new Gateway({
    creation: 1,
    createId: () => String(++lastId),
    warn: () => {},
    call(_address, method, args) {
      const reply = deferred<unknown>()
      inFlight.push({ ...reply, method, args })
      return reply.promise
    },
  })

  const connect = (messages = 0, address = ADDRESS) => {
    const socket = {
      status: undefined as CloseStatus | undefined,
      onChange: () => {},
      take: () => (messages-- > 0 ? 'message' : undefined),
      send: vi.fn(),
      mute: vi.fn(),
      close: (status: CloseStatus): void => socket.abort(status),
      abort(status: CloseStatus): void {
        socket.status ??= status
        socket.onChange()
      },
    }
    gateway.connect(address, socket as unknown as AcceptedSocket, undefined)
    return socket
  }
  /** Answers the calls that are in flight, or only the first `count` of them. */
  const answer = async (error?: Error, count = inFlight.length): Promise<void> => {
    for (const { method, reject, resolve } of inFlight.splice(0, count)) {
      if (error !== undefined) reject(error)
      else resolve(method === SYNC_METHOD ? [1, []] : true)
    }
    await setImmediate()
  }
  const frame = (fence: number, previous: number, number: number): void =>
    gateway.receive('b', [FRAME, '1', ADDRESS, fence, previous, number, [['hello', [1]]]])
  const methods = () => inFlight.map(({ method }) => method)
  return { answer, connect, frame, gateway, inFlight, methods }
}

describe('the events in flight', () => {
  it('are at most 8 for a socket, and each answer makes room for one more', async () => {
    const { answer, connect, inFlight } = manualGateway()
    connect(100)
    expect(inFlight).toHaveLength(8)
    await answer(undefined, 3)
    expect(inFlight).toHaveLength(8)
  })

  it('are at most 128 for an actor, and the waiting sockets take turns', async () => {
    const { answer, connect, inFlight } = manualGateway()
    for (let i = 0; i < 20; i++) connect(100)
    expect(inFlight).toHaveLength(128)

    await answer()
    expect([inFlight.length, new Set(inFlight.map(({ args }) => args[1])).size]).toEqual([128, 20])
  })

  it('make room when they fail, so that the close still reaches the actor', async () => {
    const { answer, connect, methods } = manualGateway()
    const socket = connect(7)
    expect(methods().at(-1)).toBe(MESSAGE_METHOD)
    await answer(new Error('timeout'))
    expect([socket.status, methods()]).toEqual([CLOSE.failed, [CLOSE_METHOD]])
  })
})

describe('a channel', () => {
  it('is removed once its last close is answered, and the next socket gets a new one', async () => {
    const { answer, connect, gateway, inFlight } = manualGateway()
    connect().abort(CLOSE.lost)
    await answer(undefined, 1)
    expect(gateway.addresses).toEqual([ADDRESS])
    await answer()
    expect([gateway.addresses, gateway.isEmpty]).toEqual([[], true])

    connect()
    expect(inFlight[0]?.args[0]).toBe('2')
  })

  it('syncs if a close has failed, so that the actor does not keep the connection', async () => {
    const { answer, connect, methods } = manualGateway()
    const socket = connect()
    await answer()
    socket.abort(CLOSE.lost)
    await answer(new Error('timeout'))
    expect(methods()).toEqual([SYNC_METHOD])
  })

  it("is not removed by the sync that answers a late frame for the actor's previous channel", async () => {
    const { answer, connect, frame, gateway, methods } = manualGateway()
    connect().abort(CLOSE.lost)
    await answer()
    connect()
    frame(1, 0, 1)
    expect(methods()).toContain(SYNC_METHOD)
    await answer()
    expect(gateway.addresses).toEqual([ADDRESS])
  })

  it('reports a gap in its frames to one sync only', async () => {
    const { answer, connect, frame, gateway, inFlight } = manualGateway()
    connect()
    await answer()
    frame(1, 0, 1)
    frame(1, 1, 2)
    expect(inFlight).toEqual([])

    frame(1, 3, 4)
    gateway.sync()
    expect(inFlight.map(({ args }) => args[2])).toEqual([true])
    await answer()
    expect(inFlight.map(({ args }) => args[2])).toEqual([false])
  })

  it('follows a later instance with a lower fence, and reports the frames that it dropped', async () => {
    const { answer, connect, frame, inFlight } = manualGateway()
    const socket = connect()
    await answer()
    frame(2, 0, 1)
    frame(1, 0, 1)
    await answer()
    expect(inFlight.map(({ args }) => args[2])).toEqual([true])

    frame(1, 1, 2)
    expect(socket.send).toHaveBeenCalledTimes(2)
  })

  it('drops the frames of an instance that has been replaced', () => {
    const { connect, frame } = manualGateway()
    const socket = connect()
    frame(2, 0, 1)
    frame(1, 0, 1)
    expect(socket.send).toHaveBeenCalledOnce()
  })
})

it('runs at most 256 syncs at once, and starts the others as those end', async () => {
  const { answer, connect, gateway, inFlight } = manualGateway()
  for (let i = 0; i < 260; i++) connect(0, `Room:${i}`)
  await answer()
  gateway.sync()
  expect(inFlight).toHaveLength(256)
  await answer()
  expect(inFlight).toHaveLength(4)
})

it('closes its sockets when it is closed, and any that connect later', () => {
  const { connect, gateway } = manualGateway()
  const early = connect()
  gateway.close()
  expect([early.status, connect().status]).toEqual([CLOSE.leaving, CLOSE.leaving])
})

it('syncs only the channels of the given host, and forgets a host when its own instance stops', async () => {
  const { answer, connect, frame, gateway, inFlight } = manualGateway()
  connect()
  connect(0, 'Room:other')
  frame(2, 0, 1)
  await answer()
  gateway.sync('b')
  expect(inFlight.map(({ args }) => args[0])).toEqual(['1'])
  await answer()

  gateway.receive('c', [STOPPED, '1', ADDRESS, 1, true])
  expect([[...gateway.hosts], inFlight]).toEqual([['b'], []])
  gateway.receive('b', [STOPPED, '1', ADDRESS, 2, false])
  expect([gateway.hosts.size, inFlight.length]).toEqual([0, 1])
})

it('starts no actor with a sync after it is closed', () => {
  const { connect, gateway, methods } = manualGateway()
  connect()
  gateway.close()
  gateway.sync()
  expect(methods()).not.toContain(SYNC_METHOD)
})

it('reports no close to an actor that was deleted, because that would start it again', async () => {
  const { answer, connect, gateway, inFlight } = manualGateway()
  const socket = connect()
  await answer()
  gateway.receive('b', [FRAME, '1', ADDRESS, 1, 0, 1, [[null, [1]]]])
  expect([socket.status, inFlight, gateway.isEmpty]).toEqual([CLOSE.deleted, [], true])
})

it('closes a socket that the actor does not know, unless its connect is still in flight', async () => {
  const { answer, connect, gateway, inFlight } = manualGateway()
  const established = connect()
  await answer()
  const joining = connect()
  gateway.sync()
  inFlight.pop()?.resolve([1, [1, 2]])
  await setImmediate()
  expect([established.status, joining.status]).toEqual([CLOSE.forgotten, undefined])
})

it('closes the sockets of a channel whose sync has failed', async () => {
  const { answer, connect, gateway } = manualGateway()
  const socket = connect()
  await answer()
  gateway.sync()
  await answer(new Error('timeout'))
  expect(socket.status).toEqual(CLOSE.failed)
})

it('syncs with each new instance after a close has failed, because it may have inherited the connection', async () => {
  const { answer, connect, frame, methods } = manualGateway()
  const [socket] = [connect(), connect()]
  frame(1, 0, 1)
  await answer()
  socket.abort(CLOSE.lost)
  await answer(new Error('timeout'))
  await answer()
  frame(1, 1, 2)
  expect(methods()).toEqual([])
  frame(2, 0, 1)
  expect(methods()).toEqual([SYNC_METHOD])
})

it('takes a frame of a new instance that has a predecessor as a gap, even if the numbers match', () => {
  const { connect, frame, methods } = manualGateway()
  connect()
  frame(1, 0, 1)
  frame(2, 1, 2)
  expect(methods()).toContain(SYNC_METHOD)
})

it('closes a socket whose message the actor answers with "unknown"', async () => {
  const { answer, connect, inFlight } = manualGateway()
  const socket = connect(1)
  await answer(undefined, 1)
  inFlight.shift()?.resolve(false)
  await setImmediate()
  expect(socket.status).toEqual(CLOSE.forgotten)
})

it('reports the close of a socket that the actor has closed', async () => {
  const { answer, connect, gateway, methods } = manualGateway()
  connect()
  await answer()
  gateway.receive('b', [FRAME, '1', ADDRESS, 1, 0, 1, [[[4000, 'bye'], [1]]]])
  expect(methods()).toEqual([CLOSE_METHOD])
})

it('keeps no channel after the sync that answers a frame for an unknown one', async () => {
  const { answer, frame, gateway } = manualGateway()
  frame(1, 0, 1)
  await answer()
  expect(gateway.isEmpty).toBe(true)
})

it('a gateway that stops mutes its sockets, leaves closing them to its caller, and refuses new ones', () => {
  const { connect, gateway } = manualGateway()
  const sockets = [connect(), connect(0, 'Room:b')]

  expect(gateway.stop()).toEqual(sockets)

  for (const { mute, status } of sockets) expect([mute.mock.calls.length, status]).toEqual([1, undefined])
  expect(connect().status).toEqual(CLOSE.leaving)
})
