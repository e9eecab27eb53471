import { getOrAdd } from '../../../../src/base/maps.ts'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { SimulatedFounding } from './founding.ts'
import { type NodeOptions, ScriptedNode } from './scripted-node.ts'
import type { Transcript } from './transcript.ts'

/** A protocol that needs more rounds for one command is taken to be in a loop. */
const MAX_ROUNDS = 200

/** One direction of a connection. The receiver also learns through its queue that the connection has opened or closed. */
interface Channel {
  readonly from: string
  readonly to: string
  queue: (ReplicaMessage | 'up' | 'down')[]
  isOpen: boolean
  isHeld: boolean
  isCut: boolean
}

/**
 * A cluster in which a script decides everything. Unlike `StoreSimulation`, it draws no random numbers, so a change to
 * one message leaves the rest of a scenario as it is. Messages and saves take no time, and all nodes share one clock.
 */
export class ScriptedCluster {
  now = 0
  readonly nodes = new Map<string, ScriptedNode>()
  readonly founding = new SimulatedFounding()
  readonly #channels = new Map<string, Channel>()
  readonly #transcript: Transcript

  constructor(transcript: Transcript) {
    this.#transcript = transcript
  }

  node(name: string): ScriptedNode {
    const node = this.nodes.get(name)
    if (node === undefined) throw new Error(`${name} is not running`)
    return node
  }

  start(name: string, options: NodeOptions): void {
    if (this.nodes.has(name)) throw new Error(`${name} is already running`)
    this.nodes.set(name, new ScriptedNode(name, options, this))
    for (const other of this.nodes.keys()) this.#connect(name, other)
  }

  crash(name: string): void {
    this.nodes.delete(this.node(name).name)
    for (const other of this.nodes.keys()) this.#disconnect(name, other)
  }

  cut(a: string, b: string): void {
    for (const channel of this.#between(a, b)) channel.isCut = true
    this.#disconnect(a, b)
  }

  heal(a: string, b: string): void {
    for (const channel of this.#between(a, b)) channel.isCut = false
    this.#connect(a, b)
  }

  setHeld(from: string, to: string, isHeld: boolean): void {
    this.#channel(from, to).isHeld = isHeld
  }

  /** Delivers only the oldest message of a held channel. */
  deliverOne(from: string, to: string): void {
    const event = this.#channel(from, to).queue.shift()
    if (event === undefined) throw new Error(`no message from ${from} to ${to} is held`)
    this.turn(to, (node) => this.#receive(node, from, event))
  }

  /** Runs one turn of a node's event loop. */
  turn(name: string, run: (node: ScriptedNode) => void): void {
    const node = this.node(name)
    if (node.isPaused) throw new Error(`${name} is paused`)
    run(node)
    node.endTurn()
    if (!node.isClosed) return

    // The node's last messages still arrive.
    this.report(name, 'exits')
    this.nodes.delete(name)
    for (const other of this.nodes.keys()) for (const channel of this.#between(name, other)) channel.isOpen = false
  }

  /** Delivers messages in rounds until none is left. In a round, each node reads what was sent in the previous one. */
  settle(): void {
    for (let round = 0; round < MAX_ROUNDS; round++) {
      const due = [...this.#channels.values()]
        .filter(({ isHeld, queue, to }) => !isHeld && queue.length > 0 && this.nodes.get(to)?.isPaused === false)
        .map(({ from, queue, to }) => ({ from, to, events: queue.splice(0) }))
        .sort((a, b) => a.from.localeCompare(b.from))
      if (due.length === 0) return

      for (const name of [...new Set(due.map(({ to }) => to))].sort()) {
        this.turn(name, (node) => {
          for (const { from, to, events } of due)
            if (to === name) for (const it of events) this.#receive(node, from, it)
        })
      }
    }
    throw new Error('the nodes never stop sending messages')
  }

  /** @param names the nodes whose timers fire. Default: every node that is not paused */
  wait(durationMs: number, names?: readonly string[]): void {
    const until = this.now + durationMs
    for (;;) {
      const [next] = [...this.nodes.values()]
        .filter(({ dueAt, isPaused, name }) => dueAt <= until && !isPaused && names?.includes(name) !== false)
        .sort((a, b) => a.dueAt - b.dueAt || a.name.localeCompare(b.name))
      if (next === undefined) break

      this.now = Math.max(this.now, next.dueAt)
      this.turn(next.name, (node) => node.fireTimers())
      this.settle()
    }
    this.now = until
  }

  // What the nodes need

  send(from: string, to: string, message: ReplicaMessage): void {
    const channel = this.#channel(from, to)
    if (!channel.isOpen) return
    channel.queue.push(message)
    this.#transcript.message(from, to, message, channel.isHeld || this.node(to).isPaused)
  }

  report(node: string, text: string, isRoutine = false): void {
    this.#transcript.event(node, text, isRoutine)
  }

  isStaying(name: string): boolean {
    return this.nodes.has(name) && this.node(name).leavesAt === undefined
  }

  pausedPeersOf(name: string): string[] {
    return [...this.nodes.keys()].filter((peer) => this.node(peer).isPaused && this.#channel(name, peer).isOpen)
  }

  #receive({ replica }: ScriptedNode, from: string, event: Channel['queue'][number]): void {
    if (event === 'up') replica.handshake.greet(from)
    else if (event === 'down') replica.peerDown(from, this.now)
    else replica.receive(from, event, this.now)
  }

  /** A node that is leaving accepts no new connections. */
  #connect(a: string, b: string): void {
    if (a === b || !this.isStaying(a) || !this.isStaying(b)) return
    for (const channel of this.#between(a, b)) {
      if (channel.isOpen || channel.isCut) continue
      channel.isOpen = true
      channel.queue.push('up')
      this.#transcript.connected(channel.from, channel.to)
    }
  }

  /** Messages that are in flight are lost. */
  #disconnect(a: string, b: string): void {
    for (const channel of this.#between(a, b)) {
      if (channel.isOpen) channel.queue = this.nodes.has(channel.to) ? ['down'] : []
      channel.isOpen = false
      channel.isHeld = false
    }
  }

  #between(a: string, b: string): Channel[] {
    return [this.#channel(a, b), this.#channel(b, a)]
  }

  #channel(from: string, to: string): Channel {
    const create = (): Channel => ({ from, to, queue: [], isOpen: false, isHeld: false, isCut: false })
    return getOrAdd(this.#channels, `${from} ${to}`, create)
  }
}
