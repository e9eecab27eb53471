import type { Gateway } from '../../../src/actors/caller/sockets/gateway.ts'
import { AcceptedSocket } from '../../../src/actors/caller/sockets/socket.ts'
import { defaultLimits } from '../../../src/base/limits.ts'
import { ConnectedActor, type Connection } from '../../../src/index.ts'
import type { Random } from '../../support/random.ts'
import { FakeSocket } from '../connections/fake-socket.ts'

export const ROOM_ADDRESS = 'Room:1'

export interface RoomState {
  lines: string[]
  online: string[]
  /** A replaced instance may get a line without the earlier ones, but must not be able to commit it. */
  misordered?: string
}

interface World {
  readonly random: Random
  violated(message: string): void
}

interface GatewayNode {
  readonly incarnation: string
  readonly isAlive: boolean
  readonly gateway: Gateway
}

type Member = Connection<{ name: string; count: number }>

/** A room that broadcasts each line with its position, and sends the number of lines to clients that must catch up. */
export function createRoomClass(world: World, pause: () => Promise<void>): new () => ConnectedActor<Member['data']> {
  return class extends ConnectedActor<Member['data']> {
    override state: RoomState = { lines: [], online: [] }

    touch(): void {}

    override onStart(): void {
      const names = this.connections.map(({ data }) => data.name)
      if (!names.every((name) => this.state.online.includes(name))) world.violated('a closed connection came back')
    }

    override onConnect(member: Member): void {
      if (this.state.online.includes(member.data.name)) world.violated(`${member.data.name} connected twice`)
      this.state.online.push(member.data.name)
      this.onReattach(member)
    }

    override onReattach(member: Member): void {
      member.send(String(this.state.lines.length))
    }

    override async onMessage(member: Member, line: string): Promise<void> {
      const [, count, kind] = line.split('/')
      if (Number(count) !== ++member.data.count) this.state.misordered = line
      this.broadcast(`${this.state.lines.push(line)} ${line}`)
      if (kind === 'quit') member.close(4000)
      if (kind !== 'fast') await pause()
      if (kind === 'throw') throw new RangeError(line)
    }

    override onClose({ data: { name } }: Member): void {
      if (!this.state.online.includes(name)) world.violated(`${name} was closed twice`)
      this.state.online = this.state.online.filter((other) => other !== name)
    }
  }
}

interface Client {
  readonly name: string
  readonly node: GatewayNode
  readonly socket: FakeSocket
  readonly sent: string[]
  /** The position in the latest message. Undefined before the first one. */
  position: number | undefined
  /** Whether it has missed a line since it last caught up. */
  hasGap: boolean
  expectsClose: boolean
}

/** The clients of the room, and what they may observe. */
export class RoomClients {
  delivered = 0
  committed: RoomState = { lines: [], online: [] }
  readonly #world: World
  readonly #isLossless: boolean
  readonly #clients: Client[] = []

  /** @param isLossless whether the room only moves gracefully, so that no line may be lost and no socket closed */
  constructor(world: World, isLossless: boolean) {
    this.#world = world
    this.#isLossless = isLossless
  }

  /** Lets one of a node's clients do something. */
  act(node: GatewayNode): void {
    const { random } = this.#world
    const own = this.#open().filter((client) => client.node === node)
    if (own.length === 0 || random.chance(0.15)) return this.#connect(node)

    const client = random.pick(own)
    for (let count = 1 + random.below(random.chance(0.1) ? 12 : 3); count > 0; count--) {
      const ends = random.chance(0.06)
      const line = `${client.name}/${client.sent.length + 1}/${random.pick(ends ? ['throw', 'quit'] : ['fast', 'slow'])}`
      client.expectsClose ||= ends
      client.sent.push(line)
      client.socket.say(line)
    }
    if (random.chance(0.1)) client.socket.hangUp()
  }

  /** Names something that must still happen without anyone calling the room. */
  unfinished(): string | undefined {
    const { lines, online } = this.committed
    for (const { expectsClose, hasGap, name, position, sent } of this.#open()) {
      if (expectsClose || !online.includes(name)) return `the socket of ${name} is still open`
      if (hasGap || position !== lines.length) return `${name} has not caught up`
      if (!sent.every((line) => lines.includes(line))) return `a line of ${name} was lost`
    }
    return undefined
  }

  /** Names a violation. The room must have been running for a while. */
  checkEnd(): string | undefined {
    if (this.committed.misordered) return `${this.committed.misordered} was handled twice or out of order`
    const ghost = this.committed.online.find((name) => !this.#open().some((client) => client.name === name))
    if (ghost !== undefined) return `onClose has not run for ${ghost}`

    const dropped = this.#clients.find(({ expectsClose, node, socket }) => {
      return node.isAlive && !expectsClose && (socket.closeCode ?? 1000) !== 1000
    })
    return this.#isLossless && dropped !== undefined ? `the socket of ${dropped.name} was closed` : undefined
  }

  #open(): Client[] {
    return this.#clients.filter(({ node, socket }) => node.isAlive && socket.closeCode === undefined)
  }

  #connect(node: GatewayNode): void {
    const name = `${node.incarnation}.${this.#clients.length}`
    const socket = new FakeSocket()
    const client: Client = { name, node, socket, sent: [], position: undefined, hasGap: false, expectsClose: false }
    socket.send = (message) => this.#receive(client, String(message))
    this.#clients.push(client)
    node.gateway.connect(ROOM_ADDRESS, new AcceptedSocket(socket, defaultLimits), { name, count: 0 })
  }

  #receive(client: Client, message: string): void {
    const violated = (what: string): void => this.#world.violated(`${client.name} got "${message}" ${what}`)
    const { lines } = this.committed
    const [text, line] = message.split(' ')
    const position = Number(text)
    const expected = client.position === undefined ? position : client.position + (line === undefined ? 0 : 1)
    const isCommitted = line === undefined ? position <= lines.length : lines[position - 1] === line

    if (!isCommitted) violated('before it was committed')
    if (position < expected) violated('twice or out of order')
    if (position > expected && this.#isLossless) violated('after a gap')
    client.hasGap = line !== undefined && (client.hasGap || client.position === undefined || position > expected)
    client.position = position
    this.delivered++
  }
}
