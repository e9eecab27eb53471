import type { EventEmitter } from 'node:events'
import { systemClock } from '../../base/clock.ts'
import { estimateBytes } from '../../base/estimate-bytes.ts'
import { addListeners } from '../../base/events.ts'
import { BEFORE_WITHDRAWAL, INTERNAL_PROTOCOL, USES_NODE_NAMES } from '../../base/internal-protocol.ts'
import { type Logger, stderrLogger } from '../../base/logger.ts'
import { withNode } from '../../base/node-argument.ts'
import { probePort } from '../../base/port-probe.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { pause } from '../../base/wait.ts'
import { atom, type Term } from '../../erlang/term/index.ts'
import type { TsunagiNode } from '../../index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Delivery, EngineFactory, PubSubEvents, Subscription } from '../../pubsub/index.ts'
import type { PubSubImpl } from '../../pubsub/pubsub-impl.ts'
import { type AdapterMessage, expandMessage, fromTerm } from './messages.ts'

/** Term options that make payloads behave like JSON, with arbitrary string keys, regardless of the node's options. */
const TERM_OPTIONS = { keys: 'strings', maps: 'object', binaries: 'auto', floats: 'number' } as const

/** The maximum length of a batch's JSON. A longer message is sent alone. */
const MAX_BATCH_CHARS = 16_384
const MAX_UNSENT_BYTES = 64 * 2 ** 20
/** The limit for each step of discovering the other servers. */
const DISCOVERY_TIMEOUT_MS = 2_000
/** How long a node that is new on a broker waits for the others to introduce themselves. */
const ROLL_CALL_WINDOW_MS = 250

export interface ChannelOptions {
  /** The name of the pub/sub. */
  readonly name: string
  readonly engine: EngineFactory | undefined
  /** The topic of messages to all servers. */
  readonly namespace: string
  /** The topic of responses to this server. */
  readonly uid: string
  /** Whether the node is unready until the servers know each other. */
  readonly delaysReadiness: boolean
  readonly events: { readonly [Name in keyof PubSubEvents]?: (...args: PubSubEvents[Name]) => void }
  onMessage(message: AdapterMessage, node: string): void
  onResponse(response: Term): void
  onSendError(error: unknown): void
  /** Called just before the other servers' messages stop arriving. */
  onWithdrawal(): void
}

/** Carries a namespace's messages between servers, in order. It batches them, but they succeed or fail separately. */
export class NamespaceChannel {
  /** Resolves when the servers of all nodes are known. Rejects if the node did not start. */
  readonly discovered: Promise<void>
  /** Resolves once broadcasts reach all nodes, and is then reset to undefined. */
  connecting: Promise<void> | undefined
  logger: Logger = stderrLogger
  readonly #options: ChannelOptions
  /** Undefined until the node has started. */
  #link:
    | { readonly node: TsunagiNode; readonly pubsub: PubSubImpl; readonly messages: Subscription; close(): void }
    | undefined
  /** Messages that wait for the node to start. From then on, the engine buffers them until it is connected. */
  readonly #unsent: Term[] = []
  #unsentBytes = 0
  /** JSON messages. One broadcast per batch is much cheaper than one per message. */
  #batch: string[] = []
  #batchChars = 0

  /** @throws like `node.pubsub` */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, options: ChannelOptions) {
    this.#options = options
    const limit = { timeout: DISCOVERY_TIMEOUT_MS }
    const opened = withNode(node, (node) => {
      const pubsub = this.#open(node)
      const markReady = options.delaysReadiness ? pubsub.delayReadiness('Socket.IO recovery') : noop
      return { node, pubsub, markReady, needsRollCall: pubsub.engine !== 'mesh' && pubsub.nodes().length === 0 }
    })

    // If the node fails to start, `withNode` logs the error, and this server runs standalone.
    this.connecting = opened
      .then(async ({ node, pubsub }) => {
        await node.discovered(limit).catch(noop)
        await pubsub.ready({ nodes: 0, ...limit }).catch(noop)
      }, noop)
      .then(() => {
        this.connecting = undefined
      })

    this.discovered = opened.then(async ({ pubsub, markReady, needsRollCall }) => {
      await this.connecting
      if (needsRollCall) await pause(ROLL_CALL_WINDOW_MS, systemClock, new AbortController().signal)
      // Nodes reply in order, so their heartbeats to a new server arrive before their reply to `count`.
      await pubsub.count(options.namespace, limit).catch(noop)
      markReady()
    })
    this.discovered.catch(noop)
  }

  get isNodeClosed(): boolean {
    return this.#link?.pubsub.closed === true
  }

  /** Undefined until the node has started. */
  get node(): TsunagiNode | undefined {
    return this.#link?.node
  }

  /**
   * Whether the servers on another node have stopped sending events, because its process has exited, or it has lost its
   * broker. Silence proves neither: the node may be frozen, or emitting on the other side of a partition.
   *
   * @param port the port on which that node listens, or 0
   */
  async isDown(peer: string, port: number): Promise<boolean> {
    if (this.#link === undefined) return false
    const { node, pubsub } = this.#link
    const isDetached = pubsub.isDetached(peer)
    if (isDetached !== undefined) return await isDetached
    if (pubsub.engine !== 'mesh' || pubsub.closed || pubsub.nodes().includes(peer)) return false
    if (port !== 0) return (await probePort(peer, port, systemClock, new AbortController().signal)) === 'refused'
    // A node without a port, such as a script, cannot be probed. It usually disconnects because it has exited.
    if (node.listening) return true

    // Two nodes without ports are connected in memory, by `startCluster`.
    await node.ping(peer).catch(noop)
    return node.peers().some((it) => it.node === peer && it.error?.code === 'ERR_CONNECT_NOT_REGISTERED')
  }

  /** Sends a message to all other servers, at the latest in a microtask. */
  broadcast(term: Term): void {
    if (typeof term !== 'string') {
      this.flush()
      return this.#sendAlone(term)
    }

    if (this.#batchChars + term.length > MAX_BATCH_CHARS) this.flush()
    this.#batchChars += term.length
    if (this.#batch.push(term) === 1) queueMicrotask(this.flush)
  }

  /** Records that a request is being sent. Its responses are addressed to this node's name. */
  expectResponses(): void {
    const emitter = this.#link?.pubsub as EventEmitter | undefined
    emitter?.emit(USES_NODE_NAMES)
  }

  sendTo(node: string, topic: string, term: Term): void {
    this.flush()
    try {
      this.#link?.pubsub.directBroadcast(node, topic, term, INTERNAL_PROTOCOL)
    } catch (error) {
      this.#options.onSendError(error)
    }
  }

  readonly flush = (): void => {
    const batch = this.#batch
    if (batch.length === 0) return
    this.#batch = []
    this.#batchChars = 0

    try {
      this.#send(`[${batch.join()}]`)
    } catch (error) {
      if (batch.length === 1) this.#options.onSendError(error)
      else for (const json of batch) this.#sendAlone(`[${json}]`)
    }
  }

  /**
   * Makes `leave()` wait until some nodes have read the messages so far. A busy node could otherwise find the connection
   * reset first. A broker needs no such wait, because it holds the messages for them.
   */
  awaitDelivery(peers: readonly string[]): void {
    if (this.#link?.pubsub.engine !== 'mesh') return
    const internals = internalsOf(this.#link.node)
    this.flush()

    const sentAt = internals.clock.now()
    const remove = internals.shutdown.add({ has: (kind) => kind === 'output' })
    const isAwaited = (peer: string): boolean =>
      internals.linkTo(atom(peer)) !== undefined && !internals.calls.core.health.hasAnswered(peer, sentAt, check)
    const check = (): void => {
      if (!peers.some(isAwaited)) remove()
    }
    check()
  }

  close(): void {
    this.flush()
    this.#link?.close()
  }

  #open(node: TsunagiNode): PubSubImpl {
    const { name, engine, namespace, uid, events, onResponse, onWithdrawal } = this.#options
    const pubsub = node.pubsub(name, { ...TERM_OPTIONS, ...(engine !== undefined && { engine }) }) as PubSubImpl
    const messages = pubsub.subscribe(namespace, { onMessage: (term, delivery) => this.#receive(term, delivery) })
    const responses = pubsub.subscribe(uid, { onMessage: onResponse })
    // Each namespace adds listeners, so there is no sensible limit.
    const removeListeners = addListeners<PubSubEvents>(pubsub.setMaxListeners(0), events)
    const emitter = (pubsub as EventEmitter).on(BEFORE_WITHDRAWAL, onWithdrawal)
    const close = (): void => {
      messages.close()
      responses.close()
      removeListeners()
      emitter.off(BEFORE_WITHDRAWAL, onWithdrawal)
    }

    this.logger = node.logger
    this.#link = { node, pubsub, messages, close }
    for (const term of this.#unsent.splice(0)) this.#sendAlone(term)
    return pubsub
  }

  #sendAlone(term: Term): void {
    try {
      this.#send(term)
    } catch (error) {
      this.#options.onSendError(error)
    }
  }

  #send(term: Term): void {
    if (this.#link === undefined) {
      const bytes = this.#unsentBytes + estimateBytes(term)
      if (bytes > MAX_UNSENT_BYTES) throw new Error('64 MiB of messages are already waiting for the node to start')
      this.#unsentBytes = bytes
      this.#unsent.push(term)
    } else if (!this.#link.pubsub.closed) {
      this.#link.pubsub.broadcastFrom(this.#link.messages, this.#options.namespace, term, INTERNAL_PROTOCOL)
    }
  }

  /** @throws the errors of the application's listeners, which the pub/sub reports, after handling the whole batch */
  #receive(term: Term, { node = '' }: Delivery): void {
    const { onMessage } = this.#options
    if (typeof term !== 'string' || !term.startsWith('[')) return onMessage(fromTerm(term), node)

    const errors: unknown[] = []
    for (const message of JSON.parse(term)) {
      try {
        onMessage(expandMessage<AdapterMessage>(message), node)
      } catch (error) {
        errors.push(error)
      }
    }
    if (errors.length > 1)
      throw new AggregateError(errors, `${errors.length} listeners failed, first with ${errors[0]}`)
    if (errors.length > 0) throw errors[0]
  }
}

function noop(): void {}
