// What the WebSocket clients of an actor may observe.
import { AcceptedSocket } from '../../../src/actors/caller/sockets/socket.ts'
import { defaultLimits } from '../../../src/base/limits.ts'
import { TestSocket } from '../../../src/testing/test-socket.ts'
import type { SimulatedNode } from '../simulation/simulated-node.ts'
import type { ActorObserver, ClientData, ObservedWorld } from './observer.ts'
import { type Program, type Script, SLOW_MS } from './program.ts'

/** A burst is longer than this queue, which holds 16 small messages. */
const LIMITS = { ...defaultLimits, connectionReceiveBytes: 16 * 1024 }
const MAX_PAUSE_MS = 15_000
/** The longest failover in the manual, plus a tick. */
const MAX_SILENCE_MS = 10_000

interface Client {
  readonly name: string
  readonly node: SimulatedNode
  readonly socket: TestSocket
  readonly connectedAt: number
  /** The turns whose broadcasts it has received. */
  readonly received: number[]
  heardAt: number
  sent: number
  hasThrown: boolean
  hasHungUp: boolean
}

/** The sockets to one actor. */
export class Clients {
  readonly #world: ObservedWorld
  readonly #program: Program
  readonly #actor: ActorObserver
  readonly #clients: Client[] = []

  constructor(world: ObservedWorld, program: Program, actor: ActorObserver) {
    this.#world = world
    this.#program = program
    this.#actor = actor
  }

  connect(node: SimulatedNode): Client {
    const { now } = this.#world
    const name = `${node.incarnation}.${this.#clients.length}`
    const socket = new TestSocket()
    const progress = { received: [], heardAt: now, sent: 0, hasThrown: false, hasHungUp: false }
    const client: Client = { name, node, socket, connectedAt: now, ...progress }
    socket.send = (message) => this.#receive(client, String(message))
    void socket.closed.then(({ code }) => this.#closed(client, code))

    this.#clients.push(client)
    this.#actor.requests.add(name)
    const data: ClientData = { client: name, handled: 0 }
    node.watcher.start()
    node.gateway.connect(this.#actor.address, new AcceptedSocket(socket, LIMITS, node.clock), data)
    return client
  }

  say(node: SimulatedNode, scripts: readonly Script[]): void {
    const client = this.#pick(node) ?? this.connect(node)
    client.hasThrown ||= scripts.flat().some(([kind]) => kind === 'throw')
    for (const script of scripts) client.socket.say(JSON.stringify([++client.sent, script]))
  }

  hangUp(node: SimulatedNode): void {
    const client = this.#pick(node)
    if (client === undefined) return
    client.hasHungUp = true
    client.socket.hangUp()
  }

  /** Sockets "follow the actor after its failover, even if they only listen", and a timer's messages keep it running. */
  checkTicks(lastFaultAt: number): void {
    for (const client of this.#program.ticks ? this.#open() : []) {
      const { name, node } = client
      if (node.isFrozen || !(name in this.#actor.model.data.connections)) client.heardAt = this.#world.now
      const isSilent = this.#world.now - Math.max(client.heardAt, lastFaultAt) > MAX_SILENCE_MS
      if (isSilent && !isStalling(this.#program)) this.#world.violated(`${name} hears no ticks`)
    }
  }

  /** Names something that must still happen. */
  unfinished(): string | undefined {
    const { connections } = this.#actor.model.data
    const turns = this.#actor.instances.flatMap((instance) => instance.turns)

    for (const { hasThrown, name, received, sent } of this.#open()) {
      if (hasThrown || connections[name] === undefined) return `the socket of ${name} is still open`
      if (connections[name] !== sent) return `a message of ${name} was lost`

      // "`onReattach` runs after each restart or move, and after lost messages."
      const since = turns.findLast(({ cause }) => cause.kind === 'onReattach' && cause.client === name)?.id ?? 0
      const missed = turns.find(({ id, data, isCommitted, script }) => {
        const isSent = isCommitted && name in data.connections && script.some(([kind]) => kind === 'broadcast')
        return isSent && id > since && !received.includes(id)
      })
      if (missed !== undefined) return `${name} has missed the broadcast of turn ${missed.id}`
    }
    return undefined
  }

  /** Names a connection that has closed without its actor knowing. A stopped actor notices only after its next start. */
  findGhost(): string | undefined {
    const isOpen = (client: string): boolean => this.#open().some(({ name }) => name === client)
    return Object.keys(this.#actor.model.data.connections).find((client) => !isOpen(client))
  }

  #open(): Client[] {
    return this.#clients.filter(({ node, socket }) => node.isAlive && socket.readyState === 1)
  }

  #pick(node: SimulatedNode): Client | undefined {
    return this.#world.random.pick(this.#open().filter((client) => client.node === node))
  }

  /** "Messages are sent in order after their method or hook commits", and a timer's "wait for earlier commits". */
  #receive(client: Client, message: string): void {
    const violated = (what: string): void => this.#world.violated(`${client.name} got "${message}" ${what}`)
    const [kind, text] = message.split(' ')
    const id = Number(text)
    client.heardAt = this.#world.now
    if (this.#world.turns[id - 1]?.isCommitted === false) violated('before it was committed')
    if (kind === 'tick') return

    if (id <= (client.received.at(-1) ?? 0)) violated('twice or out of order')
    client.received.push(id)
  }

  /** The manual's table of close codes. */
  #closed({ connectedAt, hasHungUp, hasThrown, name, node }: Client, code: number): void {
    const { deleteRequests, model } = this.#actor
    const { conditions, options } = this.#program
    const isAllowed: Record<number, boolean> = {
      1000: hasHungUp || model.deletions > 0 || deleteRequests > 0,
      1008: this.#world.now - connectedAt >= MAX_PAUSE_MS,
      1011: hasThrown || isStalling(this.#program) || (conditions === 'faults' && options.turnTimeout !== undefined),
      1012: node.isLeaving || model.deletions > 0 || conditions === 'faults',
    }
    if (!isAllowed[code]) this.#world.violated(`the socket of ${name} was closed with ${code}`)
  }
}

/** Whether a method blocks its actor for about as long as an event may wait. */
function isStalling({ events }: Program): boolean {
  const isStall = (script: Script): boolean => script.some(([kind, ms]) => kind === 'sleep' && ms > SLOW_MS)
  return events.some(([, , , action]) => action[0] === 'call' && isStall(action[1]))
}
