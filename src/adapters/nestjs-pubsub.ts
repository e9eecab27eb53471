import { randomUUID } from 'node:crypto'
import type { EventEmitter } from 'node:events'
import { systemClock } from '../base/clock.ts'
import { BEFORE_WITHDRAWAL, INTERNAL_PROTOCOL, USES_NODE_NAMES } from '../base/internal-protocol.ts'
import { pause } from '../base/wait.ts'
import type { TsunagiNode } from '../index.ts'
import type { EngineFactory, PubSub, Subscription } from '../pubsub/index.ts'
import type { EndpointAddress, EndpointListener, NestEndpoint } from './nestjs-endpoint.ts'

/** Each message is sent as JSON, so that term options cannot change it. */
type Message = { readonly from: EndpointAddress } & (
  | { readonly kind: 'roll-call' }
  | { readonly kind: 'serving'; readonly patterns: readonly string[] }
  | { readonly kind: 'closed' }
  | { readonly kind: 'request'; readonly pattern: string; readonly packet: string }
  | { readonly kind: 'reply'; readonly packet: string }
)

/** The topic of roll calls and announcements. Requests and replies use the receiver's key as their topic. */
const DIRECTORY_TOPIC = 'directory'
/** How long a new client collects the answers to its roll call. A broker does not know how many to expect. */
const ROLL_CALL_WINDOW_MS = 250
/** A busy server can answer a roll call this late, so requests for an unknown pattern wait until then. */
const LATE_ANSWER_MS = 5_000
const POLL_MS = 50

interface KnownServer {
  readonly address: EndpointAddress
  readonly patterns: ReadonlySet<string>
}

/** An endpoint on a pub/sub engine. Servers announce their patterns, and each client keeps a directory of them. */
export class PubSubEndpoint implements NestEndpoint {
  isCutOff = false
  readonly #pubsub: PubSub
  readonly #listener: EndpointListener
  readonly #address: EndpointAddress
  readonly #subscriptions: readonly Subscription[]
  readonly #directory = new Map<string, KnownServer>()
  readonly #eventSubscriptions: Subscription[] = []
  #rollCallAt = Number.NEGATIVE_INFINITY
  /** Resolves the unanswered ping of each node. */
  readonly #pings = new Map<string, () => void>()
  /** Undefined for a client. */
  #patterns: readonly string[] | undefined

  /** @throws like `node.pubsub` */
  constructor(node: TsunagiNode, name: string, engine: EngineFactory, listener: EndpointListener) {
    this.#pubsub = node.pubsub(name, { engine, binaries: 'string' })
    this.#listener = listener
    this.#address = { node: node.name, key: randomUUID() }

    this.#subscriptions = [DIRECTORY_TOPIC, this.#address.key].map((topic) => this.#subscribe(topic))

    this.#pubsub.setMaxListeners(0).on('engine-up', this.#engineUp).on('engine-down', this.#engineDown)
    this.#pubsub.on('nodeup', this.#introduce).on('nodedown', this.#nodeDown).on('leaving', this.#leaving)
    const emitter = this.#pubsub as EventEmitter
    emitter.on(BEFORE_WITHDRAWAL, this.close)
    listener.status('connected')
  }

  serve(patterns: readonly string[]): void {
    this.#patterns = patterns
    for (const pattern of patterns) this.#eventSubscriptions.push(this.#subscribe(eventTopic(pattern)))
    this.#introduce()
  }

  async discover(): Promise<void> {
    // If the broker is unreachable, requests fail until the engine has reconnected.
    await this.#pubsub.ready({ nodes: 0 }).catch(() => {})
    this.#callRoll()
    await pause(ROLL_CALL_WINDOW_MS, systemClock, new AbortController().signal, { keepAlive: true })
  }

  async withdraw(timeout: number): Promise<void> {
    this.serve([])
    await this.#pubsub.count(DIRECTORY_TOPIC, { timeout }).catch(() => {})
    for (const subscription of this.#eventSubscriptions) subscription.close()
  }

  awaitServer(pattern: string): Promise<void> | undefined {
    if (systemClock.now() - this.#rollCallAt >= LATE_ANSWER_MS || this.servers(pattern).length > 0) return undefined
    return pause(POLL_MS, systemClock, new AbortController().signal, { keepAlive: true }).then(() =>
      this.awaitServer(pattern),
    )
  }

  broadcast(pattern: string, packet: string): void {
    const message: Message = { kind: 'request', from: this.#address, pattern, packet }
    this.#pubsub.broadcast(eventTopic(pattern), JSON.stringify(message), INTERNAL_PROTOCOL)
  }

  servers(pattern: string): readonly EndpointAddress[] {
    // Only a request needs a server's address.
    const emitter = this.#pubsub as EventEmitter
    emitter.emit(USES_NODE_NAMES)
    return [...this.#directory.values()].filter(({ patterns }) => patterns.has(pattern)).map(({ address }) => address)
  }

  /** Every server in the directory is monitored already. */
  monitor(): void {}

  ping(node: string): Promise<void> | undefined {
    const server = [...this.#directory.values()].find(({ address }) => address.node === node)?.address
    return (
      server &&
      new Promise((resolve) => {
        this.#pings.set(node, resolve)
        this.#send({ kind: 'roll-call', from: this.#address }, server)
      })
    )
  }

  request(server: EndpointAddress, pattern: string, packet: string): void {
    this.#send({ kind: 'request', from: this.#address, pattern, packet }, server)
  }

  async reply(client: EndpointAddress, packet: string): Promise<void> {
    if (!this.#send({ kind: 'reply', from: this.#address, packet }, client)) await this.#pubsub.drained()
  }

  readonly close = (): void => {
    if (this.#patterns !== undefined) this.#send({ kind: 'closed', from: this.#address })
    this.#patterns = undefined
    for (const subscription of [...this.#subscriptions, ...this.#eventSubscriptions]) subscription.close()
    this.#pubsub.off('engine-up', this.#engineUp).off('engine-down', this.#engineDown)
    this.#pubsub.off('nodeup', this.#introduce).off('nodedown', this.#nodeDown).off('leaving', this.#leaving)
    const emitter = this.#pubsub as EventEmitter
    emitter.off(BEFORE_WITHDRAWAL, this.close)
    this.#listener.status('disconnected')
    this.#listener.closed?.()
  }

  #subscribe(topic: string): Subscription {
    return this.#pubsub.subscribe<string>(topic, {
      onMessage: (json) => this.#receive(json).catch(this.#listener.failed),
    })
  }

  #callRoll(): void {
    this.#rollCallAt = systemClock.now()
    this.#send({ kind: 'roll-call', from: this.#address })
  }

  async #receive(json: string): Promise<void> {
    const message: Message = JSON.parse(json)
    const { from } = message
    this.#settlePing(from.node)
    switch (message.kind) {
      case 'roll-call':
        return this.#announceTo(from)
      case 'serving':
        return void this.#directory.set(from.key, { address: from, patterns: new Set(message.patterns) })
      case 'closed':
        return this.#forget(({ key }) => key === from.key)
      case 'request':
        return this.#listener.request?.(from, message.pattern, message.packet)
      case 'reply':
        return this.#listener.reply?.(message.packet)
    }
  }

  #settlePing(node: string): void {
    this.#pings.get(node)?.()
    this.#pings.delete(node)
  }

  /** Clients and servers both announce themselves, because after a pause only one side has noticed the absence. */
  readonly #introduce = (): void => (this.#patterns === undefined ? this.#callRoll() : this.#announceTo(undefined))

  #announceTo(client: EndpointAddress | undefined): void {
    if (this.#patterns !== undefined)
      this.#send({ kind: 'serving', from: this.#address, patterns: this.#patterns }, client)
  }

  /** Announcements and requests may have been lost while the engine was down. */
  readonly #engineUp = (): void => {
    // Clients would otherwise wait forever for the replies to lost requests.
    if (this.isCutOff && this.#patterns !== undefined) this.#send({ kind: 'closed', from: this.#address })
    this.isCutOff = false
    this.#introduce()
    this.#listener.status('connected')
  }

  /** Replies are lost while the engine is down, so pending requests must fail. */
  readonly #engineDown = (): void => {
    this.isCutOff = true
    this.#forget(({ node }) => node !== this.#address.node)
    this.#listener.status('disconnected')
  }

  /** Stops new work. The endpoint stays open while running handlers may send requests and replies. */
  readonly #leaving = (): void => {
    if (this.#patterns !== undefined) this.serve([])
    for (const subscription of this.#eventSubscriptions) subscription.close()
  }

  readonly #nodeDown = (name: string): void => this.#forget(({ node }) => node === name)

  #forget(isGone: (server: EndpointAddress) => boolean): void {
    for (const { address } of [...this.#directory.values()]) {
      if (!isGone(address)) continue
      this.#directory.delete(address.key)
      this.#settlePing(address.node)
      this.#listener.serverDown?.(address)
    }
  }

  /** Sends to one endpoint, or to all. Returns false if the sender should wait for the pub/sub to drain. */
  #send(message: Message, to?: EndpointAddress): boolean {
    if (this.#pubsub.closed) return true
    const json = JSON.stringify(message)
    return to
      ? this.#pubsub.directBroadcast(to.node, to.key, json, INTERNAL_PROTOCOL)
      : this.#pubsub.broadcast(DIRECTORY_TOPIC, json, INTERNAL_PROTOCOL)
  }
}

function eventTopic(pattern: string): string {
  return `event:${pattern}`.toWellFormed()
}
