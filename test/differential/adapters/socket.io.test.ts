/** @module-tag long */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { createAdapter as createRedisAdapter } from '@socket.io/redis-adapter'
import fc from 'fast-check'
import { Server, type ServerOptions, type Socket } from 'socket.io'
import { type Socket as Browser, io as connect } from 'socket.io-client'
import { expect, it } from 'vitest'
import { createAdapter } from '../../../src/adapters/socket.io.ts'
import { describeTools } from '../../support/tools.ts'
import { Backends } from './backends.ts'
import { compareWithRedis, mostly, operationsOn, type Side, TEST_OPTIONS } from './compare.ts'
import { deliberate } from './differences.ts'

const USERS_PER_SERVER = 2
const ACK_TIMEOUT_MS = 30_000

/** A browser and its socket on the server. */
class User {
  readonly name: string
  readonly browser: Browser
  socket!: Socket
  received: unknown[] = []
  readonly #io: Server

  constructor(name: string, io: Server, port: number) {
    this.name = name
    this.#io = io
    const options = { transports: ['websocket'], forceNew: true, autoConnect: false, reconnection: false }
    this.browser = connect(`http://127.0.0.1:${port}`, options)
      .on('event', (...args) => this.received.push(args))
      .on('question', (payload, answer) => answer({ name, payload }))
      .on('flush', (answer) => answer())
  }

  /** Connects, unless the server still has the socket. Returns whether it had to. */
  async ensureConnected(): Promise<boolean> {
    if (this.socket?.connected) return false
    if (this.browser.connected) await new Promise((resolve) => this.browser.once('disconnect', resolve))
    await new Promise<void>((resolve) => this.browser.once('connect', resolve).connect())
    this.socket = this.#io.sockets.sockets.get(this.browser.id as string) as Socket
    this.socket.data = { name: this.name }
    return true
  }
}

/** One process of the application. */
interface Client {
  readonly io: Server
  readonly users: readonly User[]
  /** The events that other servers have sent to this one. */
  received: unknown[]
}

async function startServer(backends: Backends, adapter: ServerOptions['adapter'], index: number) {
  const http = createServer().listen(0, '127.0.0.1')
  await once(http, 'listening')
  const io = new Server(http, { adapter })
  const { port } = http.address() as AddressInfo
  const users = Array.from({ length: USERS_PER_SERVER }, (_, i) => new User(`user ${index}.${i}`, io, port))
  backends.defer(async () => {
    for (const { browser } of users) browser.close()
    await io.close()
  })

  const client: Client = { io, users, received: [] }
  io.on('event', (...args: unknown[]) => client.received.push(args))
  io.on('question', (payload: unknown, answer: (answer: unknown) => void) =>
    answer({ name: `server ${index}`, payload }),
  )
  io.on('flush', (answer: () => void) => answer())
  return client
}

/** Returns the rooms of all sockets, and the events that have arrived since the last call. */
async function takeState(clients: readonly Client[]): Promise<unknown> {
  const users = clients.flatMap((client) => client.users)
  await Promise.all(users.map(({ socket }) => socket.emitWithAck('flush')))
  return [
    ...clients.map(({ received }) => received.splice(0)),
    ...users.map((user) => [roomsOf(user.socket), user.received.splice(0)]),
  ]
}

async function openSide(clients: readonly Client[]): Promise<Side<Client>> {
  const users = clients.flatMap((client) => client.users)
  const reconnect = () =>
    Promise.all(users.map(async (user) => (await user.ensureConnected()) && user.received.push('connected')))

  await reconnect()
  for (const { name, socket } of users) {
    socket.data = { name }
    for (const room of roomsOf(socket)) socket.leave(room)
  }
  await takeState(clients)

  return {
    clients,
    async settle({ io }) {
      // Both adapters deliver one server's messages in order.
      await io.serverSideEmitWithAck('flush')
      await reconnect()
    },
    finalState: () => takeState(clients),
  }
}

const roomsOf = ({ id, rooms }: { id: string; rooms: Set<string> }) => new Set([...rooms].filter((room) => room !== id))
const byName = <T extends { name: string }>(list: T[]) => list.sort((a, b) => a.name.localeCompare(b.name))
const socketOf = ({ users }: Client, index: number): Socket => (users[index] as User).socket

const room = mostly(['lobby', 'order:1'], [1, '1', '', 'a#b', '*', 'Ünï', '__proto__'])
const rooms = fc.array(room, { maxLength: 2 })
const user = fc.nat(USERS_PER_SERVER - 1)
const target = fc.record({ to: rooms, except: fc.array(room, { maxLength: 1 }), isLocal: mostly([false], [true]) })
const select = (io: Server, { to, except, isLocal }: typeof target extends fc.Arbitrary<infer T> ? T : never) =>
  (isLocal ? io.local : io).to(to).except(except)

const ODD_JSON = [
  ...[undefined, null, '', 0, Number.NaN, Number.POSITIVE_INFINITY, 2 ** 53, 'Ünï\0', new Date(0), new Map([[1, 2]])],
  ...[{ none: undefined, holes: [undefined, 1] }, { toJSON: () => 'custom' }, 'x'.repeat(100_000)],
]
const USUAL = ['text', 1.5, { name: 'Ada', tags: ['a'] }]
const payload = mostly<unknown>(USUAL, [
  ...ODD_JSON,
  Buffer.from('bytes'),
  { at: new Date(0), file: Buffer.of(1, 2), nan: Number.NaN },
])
const serverPayload = deliberate('socketsBinary', mostly<unknown>(USUAL, ODD_JSON))

const operation = operationsOn<Client>()

/** These return before other servers have seen them. A handler often calls several in a row. */
const immediateOperations = fc.oneof(
  {
    weight: 3,
    arbitrary: operation('join', [user, room], (client, user, room) => void socketOf(client, user).join(room)),
  },
  operation('leave', [user, room], (client, user, room) => void socketOf(client, user).leave(room)),
  {
    weight: 3,
    arbitrary: operation('emit', [target, payload], ({ io }, target, payload) =>
      select(io, target).emit('event', payload),
    ),
  },
  operation('socket.emit', [user, payload], (client, user, payload) => socketOf(client, user).emit('event', payload)),
  operation('socket.to.emit', [user, rooms, payload], (client, user, rooms, payload) =>
    socketOf(client, user).to(rooms).emit('event', payload, 'second'),
  ),
  operation('emitAndModify', [target], ({ io }, target) => {
    const order = { state: 'paid' }
    select(io, target).emit('event', order)
    order.state = 'shipped'
  }),
  operation('serverSideEmit', [serverPayload], ({ io }, payload) => io.serverSideEmit('event', payload)),
  operation('setData', [user, serverPayload], (client, user, payload) => {
    socketOf(client, user).data.payload = payload
  }),
)

/** On Redis, these reach even the caller's own sockets only after a round trip, so they are never pipelined. */
const socketOperations = deliberate(
  'socketsImmediate',
  fc.oneof(
    {
      weight: 4,
      arbitrary: operation('socketsJoin', [target, rooms], ({ io }, target, rooms) =>
        select(io, target).socketsJoin(rooms),
      ),
    },
    {
      weight: 4,
      arbitrary: operation('socketsLeave', [target, rooms], ({ io }, target, rooms) =>
        select(io, target).socketsLeave(rooms),
      ),
    },
    operation('disconnectSockets', [room, fc.boolean()], ({ io }, room, close) => io.in(room).disconnectSockets(close)),
  ),
)

const requestOperations = fc.oneof(
  operation('fetchSockets', [target], async ({ io }, target) => {
    const sockets = await select(io, target).fetchSockets()
    return byName(sockets.map((socket) => ({ name: socket.data.name, data: socket.data, rooms: roomsOf(socket) })))
  }),
  operation('remoteSocket.emit', [room, payload], async ({ io }, room, payload) => {
    for (const socket of await io.in(room).fetchSockets()) socket.emit('event', payload)
  }),
  // With either adapter, Socket.IO waits in vain for the other servers if such a broadcast is local.
  operation('emitWithAck', [target, payload], ({ io }, target, payload) =>
    select(io, { ...target, isLocal: false })
      .timeout(ACK_TIMEOUT_MS)
      .emitWithAck('question', payload)
      .then(byName),
  ),
  operation('serverSideEmitWithAck', [serverPayload], ({ io }, payload) =>
    io.serverSideEmitWithAck('question', payload).then(byName),
  ),
)

describeTools('the Socket.IO adapter', ['redis-server'], () => {
  const backends = new Backends()

  it('behaves like @socket.io/redis-adapter', TEST_OPTIONS, async () => {
    const { nodes } = backends
    const redisAdapter = () =>
      createRedisAdapter(backends.connect(), backends.connect(), { requestsTimeout: ACK_TIMEOUT_MS })
    const onRedis = await Promise.all(nodes.map((_, i) => startServer(backends, redisAdapter(), i)))
    const onTsunagi = await Promise.all(nodes.map((node, i) => startServer(backends, createAdapter(node), i)))
    for (const { io } of [...onRedis, ...onTsunagi]) {
      await expect.poll(() => io.of('/').adapter.serverCount(), { timeout: 30_000 }).toBe(nodes.length)
    }

    await compareWithRedis({
      config: fc.constant(undefined),
      operations: fc.oneof({ weight: 3, arbitrary: immediateOperations }, socketOperations, requestOperations),
      pipelined: immediateOperations,
      open: async () => ({ redis: await openSide(onRedis), tsunagi: await openSide(onTsunagi) }),
    })
  })
})
