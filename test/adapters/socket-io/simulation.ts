// Real Socket.IO servers without sockets. The test decides when each message between them arrives.

import { EventEmitter } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { Server, type ServerOptions, type Socket } from 'socket.io'
import { createAdapter } from '../../../src/adapters/socket.io.ts'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { LogBook } from '../../erlang/process/network.ts'

type OnMessage = (message: unknown, delivery: { node: string }) => void

/** A server or an emitter, which also acts as its own pub/sub. */
export class SimulatedServer extends EventEmitter {
  readonly engine = 'mesh'
  readonly log = new LogBook()
  readonly io: Server
  readonly name: string
  readonly #network: SimulatedNetwork
  readonly #topics = new Map<string, OnMessage>()
  closed = false

  constructor(network: SimulatedNetwork, name: string, options: Partial<ServerOptions>) {
    super()
    this.name = name
    this.#network = network
    const node = {
      [NODE_INTERNALS]: { shutdown: { add: () => () => {}, during: () => () => {} } },
      logger: this.log,
      discovered: async () => {},
      pubsub: () => this,
    }
    this.io = new Server({ adapter: createAdapter(node as never, { heartbeatTimeout: 600_000 }), ...options })
  }

  delayReadiness = () => () => {}

  async ready(): Promise<void> {}

  async isDetached(name: string): Promise<boolean> {
    return !this.#others.some((other) => other.name === name) && !this.#network.links.has(`${name}>${this.name}`)
  }

  async count(): Promise<void> {
    const roundTrip = (peer: SimulatedServer) =>
      new Promise<void>((done) => this.#network.send(this, peer, () => this.#network.send(peer, this, done)))
    await Promise.all(this.#others.map(roundTrip))
  }

  subscribe(topic: string, { onMessage }: { onMessage: OnMessage }) {
    this.#topics.set(topic, onMessage)
    return { close: () => this.#topics.delete(topic) }
  }

  broadcastFrom(_from: unknown, topic: string, message: unknown): void {
    for (const { name } of this.#others) this.directBroadcast(name, topic, message)
  }

  directBroadcast(name: string, topic: string, message: unknown): void {
    const peer = this.#others.find((other) => other.name === name)
    if (peer) this.#network.send(this, peer, () => peer.#topics.get(topic)?.(message, { node: this.name }))
  }

  async stop(how: 'gracefully' | 'killed'): Promise<void> {
    await setImmediate()
    this.closed = how === 'killed'
    await (this.io.engine ? this.io.close() : this.io.sockets.adapter.close())
    this.closed = true
    for (const peer of this.#others) this.#network.send(this, peer, () => peer.emit('nodedown', this.name))
  }

  get #others(): SimulatedServer[] {
    return this.#network.nodes.filter((node) => node !== this && !node.closed)
  }
}

export class SimulatedNetwork implements AsyncDisposable {
  readonly nodes: SimulatedServer[] = []
  /** The messages in transit, by `from>to`. */
  readonly links = new Map<string, (() => void)[]>()

  emitter(options: Partial<ServerOptions> = {}): SimulatedServer {
    const node = new SimulatedServer(this, `n${this.nodes.length}`, options)
    this.nodes.push(node)
    return node
  }

  async server(connectionStateRecovery: ServerOptions['connectionStateRecovery'] = {}): Promise<SimulatedServer> {
    const node = this.emitter({ connectionStateRecovery })
    node.io.bind(Object.assign(new EventEmitter(), { close() {} }) as never)
    await this.settle()
    return node
  }

  send(from: SimulatedServer, to: SimulatedServer, arrive: () => void): void {
    const link = `${from.name}>${to.name}`
    this.links.set(link, [...(this.links.get(link) ?? []), arrive])
  }

  deliver(link: string): void {
    const [arrive, ...rest] = this.links.get(link) ?? []
    if (rest.length === 0) this.links.delete(link)
    else this.links.set(link, rest)
    arrive?.()
  }

  async settle(): Promise<void> {
    do {
      for (const link of [...this.links.keys()]) this.deliver(link)
      await setImmediate()
    } while (this.links.size > 0)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.nodes) if (!node.closed) await node.stop('killed')
  }
}

/** Follows socket.io-client's rules for sessions and offsets. */
export class SimulatedClient {
  /** The names of the events of the current session. */
  received: string[] = []
  auth: { pid?: string; offset?: string } = {}
  state: 'away' | 'connecting' | 'connected' = 'away'
  recovered = false
  socket!: Socket
  #connection: object | undefined
  readonly #buffered: unknown[][] = []

  connect({ io }: { readonly io: Server }): void {
    const connection = Object.assign(new EventEmitter(), {
      protocol: 4,
      readyState: 'open',
      transport: { writable: true },
      close: () => {
        if (connection.readyState === 'closed') return
        connection.readyState = 'closed'
        if (this.#connection === connection) this.vanish()
        connection.emit('close', 'transport close')
      },
      write: (text: string) => {
        if (this.#connection !== connection) return
        const [, type, id, json] = /^(\d)(\d*)(.*)$/s.exec(text) as string[]
        if (type === '0') this.#onConnect(io, JSON.parse(json as string))
        else if (type === '2') this.#buffered.push([...JSON.parse(json as string), ...(id ? [Number(id)] : [])])
        else this.vanish()
        if (id) void setImmediate().then(() => connection.emit('data', `3${id}[]`))
        if (this.state === 'connected') this.#process()
      },
    })
    this.#connection = connection
    this.state = 'connecting'
    io.engine.emit('connection', connection)
    connection.emit('data', `0${JSON.stringify(this.auth)}`)
  }

  /** Loses the connection, without the server noticing. */
  vanish(): void {
    this.#connection = undefined
    this.state = 'away'
  }

  #onConnect(io: Server, { sid, pid }: { sid: string; pid: string }): void {
    this.recovered = pid === this.auth.pid
    if (!this.recovered) this.received = []
    this.auth.pid = pid
    this.socket = io.sockets.sockets.get(sid) as Socket
    this.state = 'connected'
  }

  #process(): void {
    for (const args of this.#buffered.splice(0)) {
      this.received.push(args[0] as string)
      const last = args.at(-1)
      if (typeof last === 'string') this.auth.offset = last
    }
  }
}
