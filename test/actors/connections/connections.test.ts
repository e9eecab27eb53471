/** @module-tag slow */
import { deepStrictEqual } from 'node:assert'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { WebSocket, WebSocketServer } from 'ws'
import { Gateway } from '../../../src/actors/caller/sockets/gateway.ts'
import { createLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { tuple } from '../../../src/erlang/term/index.ts'
import { Actor, ConnectedActor, type Connection, type ConnectionMessage, type TsunagiNode } from '../../../src/index.ts'
import { countPerTurn } from '../../support/turns.ts'
import { EVENTUALLY, Log, liveActors, range, startHosts } from '../hosts.ts'
import { FakeSocket } from './fake-socket.ts'

interface User {
  name: string
}

let gate = deferred()

class Chat extends ConnectedActor<User> {
  override state = { log: [] as string[] }

  override onConnect(connection: Connection<User>): unknown {
    const { name } = connection.data
    connection.send('welcome')
    if (name === 'banned') throw new Error('banned')
    if (name !== 'unchecked') return this.state.log.push(`+${name}`)

    this.#tick.resolve()
    return gate.promise.then(() => connection.close(4401))
  }

  override async onMessage(connection: Connection<User>, message: ConnectionMessage): Promise<void> {
    if (message === 'wait') return await gate.promise
    if (message === 'quit') return connection.close(4000, 'bye')
    if (message === 'others') return this.broadcast(message, { except: connection })

    this.broadcast(message)
    if (typeof message !== 'string') return void message.fill(0)
    this.state.log.push(message)
    if (message === 'throw') throw new Error('bad message')
  }

  override onReattach(connection: Connection<User>): void {
    connection.send(`again ${connection.data.name}`)
  }

  override onClose({ data }: Connection<User>, code: number): void {
    this.state.log.push(`-${data.name} ${code}`)
    if (data.name === 'clumsy') throw new Error('bad close')
  }

  readonly #tick = deferred()

  broadcastOnTick(): void {
    this.runInBackground(() => this.#tick.promise.then(() => this.broadcast('tick')))
  }

  announce(text: string): void {
    this.broadcast(text)
  }

  rename(name: string, fails = false): void {
    for (const connection of this.connections) {
      connection.data.name = name
      connection.send('renamed')
      if (fails) connection.close()
    }
    if (fails) throw new Error('not renamed')
  }

  kick(code: number, reason = ''): void {
    this.connections[0]?.close(code, reason)
  }

  end(): void {
    this.broadcast('the end')
    this.deleteSelf()
  }

  async view() {
    const names = this.connections.map(({ data }) => data.name)
    return { ...this.state, names, host: this.node.name, keys: (await this.storage.list()).size }
  }
}

async function startChat(setup: Parameters<typeof startHosts>[1] = {}) {
  gate = deferred()
  const logged: string[] = []
  const logger = createLogger((_level, _data, message) => logged.push(message))
  const started = await startHosts({ Chat, Log }, { ...setup, node: { logger, ...setup.node } })
  const chat = started.caller.actor<Chat>('Chat', 'lobby')

  function connect(name: string, node: TsunagiNode = started.caller, socket = new FakeSocket()): FakeSocket {
    node.connectActor<Chat>('Chat', 'lobby', socket, { name })
    return socket
  }
  async function join(name: string, node?: TsunagiNode): Promise<FakeSocket> {
    const socket = connect(name, node)
    await eventually(() => socket.received.shift()).toBe('welcome')
    return socket
  }
  const log = async (): Promise<string[]> => (await chat.view()).log
  const owner = async (): Promise<TsunagiNode> => started.named((await chat.view()).host)
  return { ...started, chat, connect, join, log, logged, owner }
}

const eventually = <T>(read: () => T) => expect.poll(read, EVENTUALLY)

describe('a connection', () => {
  it.for([false, true])('carries text, bytes and close codes for ws (compression: %s)', async (perMessageDeflate) => {
    const { caller, log } = await startChat()
    const server = new WebSocketServer({ host: '127.0.0.1', port: 0, perMessageDeflate })
    onTestFinished(() => server.close())
    server.on('connection', (socket) => caller.connectActor<Chat>('Chat', 'lobby', socket, { name: 'ada' }))
    await once(server, 'listening')

    const client = new WebSocket(`ws://127.0.0.1:${(server.address() as AddressInfo).port}`)
    const received: unknown[] = []
    client.onmessage = ({ data }) => received.push(data)
    await once(client, 'open')
    const sized = [0, 125, 126, 65_535, 65_536, 1].map((size) => Buffer.alloc(size, 255))
    const messages = ['繋ぎ', '', Buffer.from('text as bytes'), ...sized]
    for (const message of [...messages, 'quit', 'too late']) client.send(message)

    expect((await once(client, 'close')).map(String)).toEqual(['4000', 'bye'])
    deepStrictEqual(received, ['welcome', ...messages])
    await eventually(log).toEqual(['+ada', '繋ぎ', '', '-ada 4000'])
  })

  it('works with a standard WebSocket, which may still be connecting and cannot send reserved codes', async () => {
    class StandardSocket extends FakeSocket {
      override readyState = 0
      override close(code = 1000): void {
        if (code !== 1000 && code < 3000) throw new DOMException('invalid code', 'InvalidAccessError')
        super.close(code)
      }
    }
    const { caller, connect, log } = await startChat()
    const socket = connect('ada', caller, new StandardSocket())
    expect(await log()).toEqual([])

    socket.open()
    socket.say(Uint8Array.of(1, 2).buffer)
    await eventually(() => socket.received).toEqual(['welcome', Buffer.of(1, 2)])
    await caller.close()
    expect(socket).toMatchObject({ binaryType: 'arraybuffer', closeCode: 4012 })
  })

  it('delivers all messages that came before its close, in order', async () => {
    const { connect, log } = await startChat()
    const socket = connect('ada')
    socket.say(...range(50).map(String))
    socket.hangUp(1001)
    await eventually(log).toEqual(['+ada', ...range(50).map(String), '-ada 1001'])
  })

  it('gets a broadcast that has crossed the network once for its node', async () => {
    const { chat, host, join } = await startChat()
    const sockets = [await join('a'), await join('b'), await join('c'), await join('d', host)]
    using receive = vi.spyOn(Gateway.prototype, 'receive')

    sockets[0]?.say('others')
    await eventually(() => sockets.map(({ received }) => received.join())).toEqual(['', 'others', 'others', 'others'])
    expect(JSON.stringify(receive.mock.calls.map(([, frame]) => frame.at(-1))).match(/others/g)).toHaveLength(2)
    expect(await chat.view()).toMatchObject({ keys: 0 })
  })

  it('is unaffected by a turn that rolls back', async () => {
    const { chat, join } = await startChat()
    const ada = await join('ada')

    await expect(chat.rename('eve', true)).rejects.toThrow('not renamed')
    await expect(chat.announce({} as never)).rejects.toThrow('a string or a Uint8Array')
    await expect(chat.kick(1006)).rejects.toThrow('close code')
    await expect(chat.kick(1000, 'x'.repeat(124))).rejects.toThrow('123 bytes')
    await chat.announce('next')

    await eventually(() => ada.received).toEqual(['next'])
    expect(await chat.view()).toMatchObject({ names: ['ada'] })
  })

  it('is closed when one of its hooks throws, and its later messages are dropped', async () => {
    const { chat, connect, join, log, logged, owner } = await startChat({ hosts: 2 })
    const [ada, bob, clumsy] = [await join('ada'), await join('bob'), await join('clumsy')]
    const banned = connect('banned')
    banned.say('hello')
    clumsy.hangUp()
    bob.say('throw', 'later')

    await eventually(log).toEqual(['+ada', '+bob', '+clumsy', '-bob 1011'])
    await eventually(() => [banned.closeCode, bob.closeCode]).toEqual([1011, 1011])
    expect([...ada.received, ...banned.received]).toEqual([])
    for (const hook of ['onConnect', 'onMessage', 'onClose']) expect(logged.join()).toContain(`${hook} failed`)

    await (await owner()).leave()
    expect(await chat.view()).toMatchObject({ names: ['ada'] })
  })

  it('gets no broadcast from background work while onConnect may still refuse it', async () => {
    const { chat, connect, join } = await startChat()
    const ada = await join('ada')
    await chat.broadcastOnTick()
    const unchecked = connect('unchecked')
    await eventually(() => ada.received).toEqual(['tick'])

    gate.resolve()
    await eventually(() => unchecked).toMatchObject({ closeCode: 4401, received: ['welcome'] })
  })

  it('is closed when its actor deletes itself', async () => {
    const { chat, join } = await startChat()
    const ada = await join('ada')
    await chat.end()
    await eventually(() => ada).toMatchObject({ closeCode: 1000, received: ['the end'] })
    expect(await chat.view()).toMatchObject({ names: [], log: [] })
  })

  it('does not start its deleted actor again by closing', async () => {
    const { caller, chat, host, join } = await startChat()
    const ada = await join('ada')
    await chat.end()
    await eventually(() => [ada.closeCode, liveActors(host)]).toEqual([1000, 0])

    ada.hangUp()
    // A leaving node waits until the events of its sockets have been handled.
    await caller.leave()
    expect(liveActors(host)).toBe(0)
  })

  it('survives stopActor, and is closed by deleteActor without the actor starting', async () => {
    const { caller, chat, join } = await startChat()
    const ada = await join('ada')
    await caller.stopActor('Chat', 'lobby')
    expect(ada.closeCode).toBeUndefined()

    await caller.deleteActor('Chat', 'lobby')
    await eventually(() => ada).toMatchObject({ closeCode: 1000, received: [] })
    expect(await chat.view()).toMatchObject({ names: [], log: [] })
  })

  it('is closed alone when its hook exceeds turnTimeout', async () => {
    const { join, log } = await startChat({ turnTimeout: 50 })
    const [ada, bob] = [await join('ada'), await join('bob')]
    bob.say('wait', 'later')

    await eventually(log).toEqual(['+ada', '+bob', '-bob 1011'])
    await eventually(() => ada).toMatchObject({ closeCode: undefined, received: ['again ada'] })
  })

  it('is closed with a warning if the id is invalid or the class takes no connections', async () => {
    const { caller, logged } = await startChat()
    const [first, second] = [new FakeSocket(), new FakeSocket()]
    caller.connectActor('Chat', '', first)
    caller.connectActor('Log', 'a', second)

    await eventually(() => [first.closeCode, second.closeCode]).toEqual([1008, 1011])
    expect(logged.join()).toMatch(/its id is not.*does not extend ConnectedActor/)
    expect(() => caller.connectActor('Chat', 'a', {} as never)).toThrow('a WebSocket')
    expect(() => caller.connectActor('Chat', 'a', { bufferedAmount: 0 } as never)).toThrow('a WebSocket')
  })

  it('has hooks that peers cannot call, while other actors keep methods with those names', async () => {
    class Old extends Actor {
      onMessage(): string {
        return 'called'
      }
    }
    const { caller, host } = await startHosts({ Chat, Old })
    const request = tuple('Chat', 'a', '(onConnect)', ['channel', 1, 1, { name: 'eve' }])
    const forwarded = await caller.call({ name: 'tsunagi_actors', node: host.name }, request)
    expect(forwarded).toHaveProperty('1.code', 'ERR_RPC_UNDEF')

    for (const hook of ['onConnect', 'onMessage', 'onReattach', 'onClose', 'broadcast', '(onConnect)'] as const) {
      // @ts-expect-error Hooks are not a part of the proxy.
      await expect(caller.actor<Chat>('Chat', 'a')[hook]()).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
    }
    // @ts-expect-error Not even a public one.
    void caller.actor<Chat>('Chat', 'a').onMessage
    expect(await caller.actor<Old>('Old', 'a').onMessage()).toBe('called')
    expect(() => new Chat().announce('to nobody')).not.toThrow()
  })
})

describe('a node with many sockets', () => {
  it('closes them over several turns when it leaves, and each with 1012 although it also drains their server', async () => {
    const { caller, hosts } = await startChat()
    const server = createServer().listen(0, '127.0.0.1')
    onTestFinished(() => void server.close())
    const counts = countPerTurn()
    new WebSocketServer({ server }).on('connection', (socket, { url }) => {
      const close = socket.close.bind(socket)
      socket.close = (...status) => {
        if (socket.readyState === WebSocket.OPEN) counts.record()
        close(...status)
      }
      caller.connectActor<Chat>('Chat', 'lobby', socket, { name: `${url}` })
    })
    await once(server, 'listening')
    const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`
    const clients = range(350).map((number) => new WebSocket(`${url}/${number}`))
    await Promise.all(clients.map((client) => once(client, 'message')))
    const codes = Promise.all(clients.map(async (client) => (await once(client, 'close'))[0]))

    await caller.leave({ servers: [server] })

    expect(new Set(await codes)).toEqual(new Set([1012]))
    expect([counts.total, counts.peak]).toEqual([350, 100])
    const { log } = await hosts[0].actor<Chat>('Chat', 'lobby').view()
    expect(log.filter((line) => line.endsWith(' 1012'))).toHaveLength(350)
  })
})

describe('a socket', () => {
  it('loses nothing when the host leaves, unless the host accepted it', async () => {
    const { join, log, owner } = await startChat({ hosts: 2 })
    const host = await owner()
    const [ada, bob] = [await join('ada'), await join('bob', host)]
    const sent: string[] = []
    const talking = setInterval(() => ada.say(sent[sent.push(`m${sent.length}`) - 1] as string), 1)
    await host.leave().finally(() => clearInterval(talking))

    await eventually(() => ada.received).toContain('again ada')
    await eventually(() => ada.received.filter((text) => text !== 'again ada')).toEqual(sent)
    expect([ada.closeCode, bob.closeCode]).toEqual([undefined, 1012])
    expect(await log()).toContain('-bob 1012')
  })

  it.for(['leave', 'crash'])('is reattached with its data after a %s, without sending anything', async (how) => {
    const { chat, cluster, join, owner } = await startChat({ hosts: 2 })
    const ada = await join('ada')
    await chat.rename('Ada')
    await (how === 'leave' ? (await owner()).leave() : cluster.stop(await owner()))
    await eventually(() => ada.received).toEqual(['renamed', 'again Ada'])
  })

  it('lets its actor stop when idle, and gets the broadcasts of the next instance', async () => {
    const { chat, connect, host } = await startChat({ idleTimeout: 40 })
    const ada = connect('ada')
    await eventually(() => ada.received).toEqual(['welcome'])
    await eventually(() => liveActors(host)).toBe(0)

    await chat.announce('news')
    await eventually(() => ada.received.slice(0, 3)).toEqual(['welcome', 'again ada', 'news'])
    await eventually(() => liveActors(host)).toBe(0)
  })

  it('is reattached after its node has missed messages', async () => {
    const { caller, cluster, host, join } = await startChat()
    const ada = await join('ada')
    cluster.partition([caller])
    await host.actor<Chat>('Chat', 'lobby').announce('missed')
    await cluster.heal()
    await eventually(() => ada.received).toEqual(['again ada'])
  })

  it('is reported as lost when its node crashes', { tags: ['long'] }, async () => {
    const { cluster, join, log } = await startChat({ idleTimeout: 2000 })
    const gateway = await cluster.add()
    await join('ada', gateway)
    await cluster.stop(gateway)
    await eventually(log).toEqual(['+ada', '-ada 1006'])
  })
})

describe('the limits of a connection', () => {
  it('close a client that sends too large a message', async () => {
    const { join, log, logged } = await startChat({ node: { limits: { connectionMessageBytes: 4 } } })
    const ada = await join('ada')
    ada.say('éé', 'ééé')
    await eventually(log).toEqual(['+ada', 'éé', '-ada 1009'])
    expect(logged.join()).toContain('limits.connectionMessageBytes')
  })

  it('close a client that floods, and let others pass its backlog', async () => {
    const { join, log } = await startChat({ node: { limits: { connectionReceiveBytes: 100 * 1024 } } })
    const [ada, bob, eve] = [await join('ada'), await join('bob'), await join('eve')]
    bob.say('wait', ...range(90).map(String))
    eve.say(...range(200).map(() => ''))
    ada.say('hello')
    expect([bob.closeCode, eve.closeCode]).toEqual([undefined, 1008])

    gate.resolve()
    await eventually(log).toContain('89')
    expect((await log()).indexOf('hello')).toBeLessThan(20)
  })

  it('count only the messages that still wait, however much a client sends over time', async () => {
    const { join } = await startChat({ node: { limits: { connectionReceiveBytes: 4096 } } })
    const ada = await join('ada')
    for (const text of range(10).map(String)) {
      ada.say(text)
      await eventually(() => ada.closeCode ?? ada.received.at(-1)).toBeOneOf([text, 1008])
    }
    expect(ada).toMatchObject({ closeCode: undefined, received: range(10).map(String) })
  })

  it('close a client that does not read', async () => {
    const { chat, join, log } = await startChat({ node: { limits: { connectionSendBytes: 100 } } })
    const [slow, ada] = [await join('slow'), await join('ada')]
    await expect(chat.announce('x'.repeat(101))).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    slow.bufferedAmount = 101
    await chat.announce('news')

    await eventually(log).toContain('-slow 1008')
    expect([slow.received, ada.received]).toEqual([[], ['news']])
  })

  it('roll back a change that makes its data too large', async () => {
    const { chat, join } = await startChat()
    await join('ada')
    await expect(chat.rename('x'.repeat(20_000))).rejects.toThrow('limits.connectionDataBytes')
    expect(await chat.view()).toMatchObject({ names: ['ada'] })
  })
})
