/** @module-tag slow */
import { once } from 'node:events'
import { type AddressInfo, Socket } from 'node:net'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { WebSocket, WebSocketServer } from 'ws'
import { ActorCall } from '../../../../src/actors/caller/actor-call.ts'
import { rawSocketOf } from '../../../../src/actors/caller/sockets/outgoing-message.ts'
import { AcceptedSocket } from '../../../../src/actors/caller/sockets/socket.ts'
import { CLOSE } from '../../../../src/actors/protocol/connection-wire.ts'
import { defaultLimits } from '../../../../src/base/limits.ts'
import { deferred } from '../../../../src/base/wait.ts'
import { ConnectedActor, type Connection, type ConnectionMessage } from '../../../../src/index.ts'
import { FakeClock, TestSocket } from '../../../../src/testing/index.ts'
import { EVENTUALLY, range, startHosts } from '../../hosts.ts'

let gate = deferred()

class Board extends ConnectedActor {
  override state = { edits: [] as unknown[] }
  #handled = 0

  override onConnect(connection: Connection): void {
    connection.send(this.node.name)
  }

  override onReattach(connection: Connection): void {
    this.onConnect(connection)
  }

  override onMessage(connection: Connection, edit: ConnectionMessage): unknown {
    if (edit === 'wait') return gate.promise
    if (edit === 'count') return connection.send(String(this.#handled))
    if (edit === String(this.#handled)) return this.#handled++
    return this.state.edits.push(edit)
  }

  edits(): unknown[] {
    return this.state.edits
  }
}

async function listen(): Promise<{ client: WebSocket; socket: WebSocket }> {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
  await once(server, 'listening')
  const client = new WebSocket(`ws://127.0.0.1:${(server.address() as AddressInfo).port}`)
  const [[socket]] = await Promise.all([once(server, 'connection'), once(client, 'open')])
  onTestFinished(() => {
    client.terminate()
    server.close()
  })
  return { client, socket }
}

describe("a socket's messages", () => {
  it('are not handled after an earlier one has timed out, while those of other sockets are', async () => {
    gate = deferred()
    const { caller } = await startHosts({ Board })
    const [ada, bob] = [new TestSocket(), new TestSocket()]
    for (const socket of [ada, bob]) caller.connectActor('Board', 'a', socket)
    ada.say('a', 'count')
    await Promise.all([ada.next(), ada.next(), bob.next()])

    using attempt = vi.spyOn(ActorCall.prototype, 'attempt')
    bob.say('wait')
    ada.say('b')
    bob.say('other')
    ada.say('c')
    await expect.poll(() => attempt.mock.contexts, EVENTUALLY).toHaveLength(4)
    ;(attempt.mock.contexts[1] as ActorCall).outgoing.timeOut()
    ada.say('d')

    expect(await ada.closed).toMatchObject({ code: 1011 })
    await caller.ping(caller.nodes()[0] as string)
    gate.resolve()
    expect(await caller.actor<Board>('Board', 'a').edits()).toEqual(['a', 'other'])
  })

  it('are all handled in order after a burst that exceeds the queue', async () => {
    // The client blocks the host's event loop while it sends. On a busy machine, that outlasts the default lease.
    const { host } = await startHosts({ Board }, { store: { lease: 120_000 } })
    const { client, socket } = await listen()
    host.connectActor('Board', 'a', socket)
    await once(client, 'message')

    for (const edit of range(6000)) client.send(String(edit))
    client.send('count')
    const [answer] = await Promise.race([once(client, 'message'), once(client, 'close')])
    expect(String(answer)).toBe('6000')
  })

  it('are written directly only to the TCP socket that ws itself writes to', async () => {
    class Imitation {
      readonly _isServer = true
      readonly _socket = new Socket()
      readonly extensions = ''
      setSocket(): void {}
    }
    expect(rawSocketOf(new Imitation())).toBeUndefined()
    expect(rawSocketOf((await listen()).socket)).toBeInstanceOf(Socket)
  })
})

describe('a socket that can be paused', () => {
  function fill() {
    const clock = new FakeClock()
    const socket = Object.assign(new TestSocket(), { pause: vi.fn(), resume: vi.fn() })
    const accepted = new AcceptedSocket(socket, { ...defaultLimits, connectionReceiveBytes: 8192 }, clock)
    socket.say('1', '2', '3')
    expect(socket.pause).not.toHaveBeenCalled()
    socket.say('4')
    expect(socket.pause).toHaveBeenCalledOnce()
    return { accepted, clock, socket }
  }

  it('resumes when its actor catches up, and is paused again for the next backlog', async () => {
    const { accepted, clock, socket } = fill()
    expect(accepted.take()).toBe('1')
    await Promise.resolve()
    expect([socket.resume.mock.calls.length, clock.pending]).toEqual([1, 0])

    socket.say('5')
    expect(socket.pause).toHaveBeenCalledTimes(2)
  })

  it('resumes after 15 s, and is closed if the client keeps sending', async () => {
    const { clock, socket } = fill()
    clock.advance(15_000)
    await Promise.resolve()
    expect(socket.resume).toHaveBeenCalledOnce()

    socket.say(...range(5).map(String))
    expect(await socket.closed).toMatchObject({ code: 1008 })
    expect(socket.pause).toHaveBeenCalledOnce()
  })

  it('is closed if pausing has no effect', async () => {
    const { socket } = fill()
    socket.say(...range(65).map(String))
    expect(await socket.closed).toMatchObject({ code: 1008 })
  })

  it.for(['server', 'client'])('resumes when the %s closes it', async (side) => {
    const { accepted, clock, socket } = fill()
    // A real socket that is paused cannot finish the closing handshake.
    if (side === 'server') vi.spyOn(socket, 'close').mockImplementation(() => {})
    if (side === 'server') accepted.close(CLOSE.leaving)
    else socket.hangUp()
    await expect.poll(() => socket.resume, EVENTUALLY).toHaveBeenCalledOnce()
    expect(clock.pending).toBe(0)
  })
})

describe('sockets that only listen', () => {
  it('follow their actor when its host freezes', { tags: ['long'], timeout: 40_000 }, async () => {
    const { caller, cluster, hosts, named } = await startHosts({ Board }, { hosts: 3 })
    const socket = new TestSocket()
    caller.connectActor('Board', 'a', socket)
    const frozen = named(String(await socket.next()))

    cluster.pause(frozen)
    expect(hosts.filter((host) => host !== frozen).map(({ name }) => name)).toContain(await socket.next())
    expect(caller.nodes()).toContain(frozen.name)
  })

  it('are reattached before waiting calls run, without filling the mailbox', async () => {
    gate = deferred()
    const reattaching = deferred()
    class Large extends Board {
      #reattached = 0

      override async onReattach(): Promise<void> {
        reattaching.resolve()
        await gate.promise
        this.#reattached++
      }

      reattached(): number {
        return this.#reattached
      }
    }
    const { host } = await startHosts({ Large }, { node: { limits: { actorMailbox: 10 } } })
    const sockets = range(30).map(() => new TestSocket())
    for (const socket of sockets) host.connectActor('Large', 'a', socket)
    await Promise.all(sockets.map((socket) => socket.next()))
    await host.stopActor('Large', 'a')

    const large = host.actor<Large>('Large', 'a')
    const first = large.reattached()
    await reattaching.promise
    const calls = Promise.all([first, large.reattached()])
    await Promise.race([calls, host.actor<Large>('Large', 'b').reattached()])
    gate.resolve()
    expect(await calls).toEqual([30, 30])
  })
})
