/** @module-tag slow */
// Random programs emit, change rooms, break connections and replace servers, while messages arrive in any order.
import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { Random } from '../../support/random.ts'
import { seed } from '../../support/seed.ts'
import { SimulatedClient, SimulatedNetwork, type SimulatedServer } from './simulation.ts'

const RUNS = Number(process.env.TSUNAGI_MODEL_RUNS ?? (process.env.TSUNAGI_TEST === 'all' ? 40 : 5))
const ROOMS = ['red', 'blue']

/** A client, and what its session should look like. */
class ModelClient extends SimulatedClient {
  rooms = new Set<string>()
  version = 0
  /** The events that it must receive. */
  owed = new Set<string>()
  /** The events that it may receive, such as those that were in transit while its rooms changed. */
  optional = new Set<string>()
  /** The servers that were running when it lost its connection. */
  witnesses: SimulatedServer[] = []
  /** Whether its server has lost messages since it connected. */
  mayHaveLost = false
}

class Program {
  readonly #clients = [new ModelClient(), new ModelClient(), new ModelClient()]
  readonly #network: SimulatedNetwork
  readonly #random: Random
  readonly #hasFaults: boolean
  #inTransit: string[] = []
  #events = 0
  recoveries = 0

  constructor(network: SimulatedNetwork, random: Random, hasFaults: boolean) {
    this.#network = network
    this.#random = random
    this.#hasFaults = hasFaults
  }

  async run(): Promise<void> {
    this.#network.emitter()
    for (let i = 0; i < 3; i++) await this.#startServer()
    for (const client of this.#clients) await this.#connect(client)

    for (let i = 0; i < 120; i++) {
      const client = this.#random.pick(this.#clients)
      for (const each of this.#clients) if (each.state === 'connected') each.witnesses = this.#servers
      const roll = this.#random.below(this.#hasFaults ? 100 : 92)
      if (roll < 50) this.#traffic()
      else if (roll < 60) this.#changeRoom(client)
      else if (roll < 80) await (client.state === 'away' ? this.#connect(client) : client.vanish())
      else if (roll < 84) client.socket.conn.close()
      else if (roll < 88) await this.#check()
      else if (roll < 92) await this.#scale('gracefully')
      else if (roll < 94) await this.#scale('killed')
      else if (roll < 96) await this.#loseEvent()
      else this.#emit('acknowledged')
      await setImmediate()
    }
    await this.#check()
  }

  get #running(): SimulatedServer[] {
    return this.#network.nodes.filter(({ closed }) => !closed)
  }

  get #servers(): SimulatedServer[] {
    return this.#running.filter(({ io }) => io.engine)
  }

  async #startServer(): Promise<void> {
    const { io } = await this.#network.server({ skipMiddlewares: this.#random.chance(0.5) })
    io.use(
      (_socket, next) =>
        void setImmediate()
          .then(() => setImmediate())
          .then(() => next()),
    )
  }

  async #scale(how: 'gracefully' | 'killed'): Promise<void> {
    if (this.#servers.length === 1 || this.#random.chance(0.4)) return await this.#startServer()
    const server = this.#random.pick(this.#servers)
    for (const client of this.#clients) if (client.socket.nsp.server === server.io) client.vanish()
    await server.stop(how)
  }

  #traffic(): void {
    if (this.#random.chance(0.3)) this.#emit(this.#random.chance(0.2) ? 'volatile' : 'plain')
    for (const link of [...this.#network.links.keys()]) if (this.#random.chance(0.25)) this.#network.deliver(link)
  }

  #emit(kind: 'plain' | 'volatile' | 'acknowledged'): SimulatedServer {
    const name = `${kind} ${++this.#events}`
    const to = ROOMS.filter(() => this.#random.chance(0.4))
    const except = ROOMS.filter(() => this.#random.chance(0.15))
    for (const { rooms, owed, optional } of this.#clients) {
      const isAddressed =
        (to.length === 0 || to.some((room) => rooms.has(room))) && !except.some((room) => rooms.has(room))
      if (isAddressed) (kind === 'volatile' ? optional : owed).add(name)
    }
    this.#inTransit.push(name)

    const sender = this.#random.pick(this.#running)
    const target = sender.io.to(to).except(except)
    if (kind === 'acknowledged') target.timeout(1000).emit(name, () => {})
    else (kind === 'volatile' ? target.volatile : target).emit(name)
    return sender
  }

  async #loseEvent(): Promise<void> {
    await this.#check()
    const sender = this.#emit('plain')
    await setImmediate()
    const { name } = this.#random.pick(this.#servers)
    this.#network.links.delete(`${sender.name}>${name}`)
    sender.emit('nodeup', name)
    for (const client of this.#clients) client.mayHaveLost = true
    await this.#network.settle()
  }

  #changeRoom(client: ModelClient): void {
    if (!client.socket.connected) return
    const room = this.#random.pick(ROOMS)
    if (client.rooms.delete(room)) void client.socket.leave(room)
    else void client.socket.join([...client.rooms.add(room)])
    client.socket.data.version = ++client.version
    for (const name of this.#inTransit) client.optional.add(name)
  }

  async #connect(client: ModelClient): Promise<void> {
    // A half-open connection is taken over only if it has delivered an event.
    if (client.socket && client.auth.offset === client.socket.handshake.auth.offset) client.socket.conn.close()
    await setImmediate()
    while (client.state !== 'connected') {
      if (client.state === 'away') client.connect(this.#random.pick(this.#servers))
      for (let i = 0; i < 30 && client.state === 'connecting'; i++) await setImmediate(this.#traffic())
      while (client.state === 'connecting') await this.#network.settle()
    }

    if (!this.#hasFaults && client.witnesses.some(({ closed }) => !closed)) expect(client.recovered).toBe(true)
    client.mayHaveLost = false
    if (client.recovered) {
      this.recoveries++
      expect(client.socket.rooms).toEqual(new Set([client.socket.id, ...client.rooms]))
      expect(client.socket.data.version ?? 0).toBe(client.version)
    } else {
      Object.assign(client, {
        rooms: new Set(),
        version: 0,
        owed: new Set(['hello']),
        optional: new Set(this.#inTransit),
        received: [],
      })
      client.socket.emit('hello')
    }
  }

  async #check(): Promise<void> {
    await this.#network.settle()
    this.#inTransit = []
    for (const { state, received, owed, optional, mayHaveLost } of this.#clients) {
      expect(received).toEqual([...new Set(received)])
      const certain = (names: Iterable<string>) => [...names].filter((name) => !optional.has(name)).sort()
      if (state === 'connected' && !mayHaveLost) expect(certain(received)).toEqual(certain(owed))
    }
  }
}

it.each([
  ['always recovers with exactly the missed events during graceful deploys', false],
  ['recovers with exactly the missed events, or not at all, despite crashes and lost messages', true],
])('a client %s', { timeout: 30_000 + RUNS * 2000 }, async (_title, hasFaults) => {
  let recoveries = 0
  for (let run = 0; run < RUNS; run++) {
    await using network = new SimulatedNetwork()
    const program = new Program(network, new Random(seed + run), hasFaults)
    await program.run().catch((cause) => {
      throw new Error(`failed with TSUNAGI_SEED=${seed + run}`, { cause })
    })
    recoveries += program.recoveries
  }
  expect(recoveries).toBeGreaterThan(RUNS)
})
