import type { Clock } from '../../base/clock.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { addListeners } from '../../base/events.ts'
import { setLatest } from '../../base/maps.ts'
import { queueMicrotask } from '../../base/timers.ts'
import type { PgScope, PgScopeEvents } from '../../erlang/kernel/pg/pg-scope.ts'
import { asInternalCall } from '../../erlang/process/response-times.ts'
import { encodeTerm } from '../../erlang/term/encode.ts'
import { type Atom, atom, isTuple, type Pid, type Term, type Tuple } from '../../erlang/term/index.ts'
import { typesOf } from '../../erlang/term/type-registry.ts'
import { internalsOf } from '../../node/internals.ts'
import { PHOENIX_PUBSUB } from '../delivery.ts'
import type { DropCause, DropDetail, EngineContext, Outgoing, PubSubHost } from '../engine.ts'
import { forward, type GroupNames } from './messages.ts'

/** Callbacks of {@link PubSubPeers}. */
export interface PubSubPeersEvents {
  up(peer: PubSubPeer): void
  down(peer: PubSubPeer): void
  /** A node has joined the group of this pool member. */
  pool(member: number): void
}

/** The other nodes in the pub/sub, according to the pg scope. */
export class PubSubPeers {
  readonly #scope: PgScope
  readonly #names: GroupNames
  readonly #events: PubSubPeersEvents
  readonly #make: (node: Atom) => PubSubPeer
  readonly #self: Atom
  readonly #byNode = new Map<Atom, PubSubPeer>()
  #list: readonly PubSubPeer[] = []
  #stop = (): void => {}

  constructor(scope: PgScope, names: GroupNames, make: (node: Atom) => PubSubPeer, events: PubSubPeersEvents) {
    this.#scope = scope
    this.#names = names
    this.#make = make
    this.#events = events
    this.#self = scope.pid.nodeAtom
  }

  /** Starts watching the scope, and reports the nodes that have already joined. */
  start(): void {
    this.#stop = addListeners<PgScopeEvents>(this.#scope, { join: this.#joined, leave: this.#left })
    for (const group of this.#scope.groups()) this.#joined(group, this.#scope.members(group))
  }

  stop(): void {
    this.#stop()
    this.#byNode.clear()
    this.#list = []
  }

  /** All peers. The array is replaced, never mutated. */
  get list(): readonly PubSubPeer[] {
    return this.#list
  }

  get(node: Atom): PubSubPeer | undefined {
    return this.#byNode.get(node)
  }

  readonly #joined = (group: Term, pids: readonly Pid[]): void => {
    const member = this.#names.memberOf(group)
    if (member === undefined) return

    for (const pid of pids) {
      const { nodeAtom } = pid
      if (nodeAtom === this.#self) continue
      const known = this.#byNode.get(nodeAtom)
      const peer = known ?? this.#make(nodeAtom)
      peer.joined(member, pid)
      if (known === undefined) {
        this.#byNode.set(nodeAtom, peer)
        this.#list = [...this.#byNode.values()]
        this.#events.up(peer)
      }
      this.#events.pool(member)
    }
  }

  readonly #left = (group: Term, pids: readonly Pid[]): void => {
    const member = this.#names.memberOf(group)
    if (member === undefined) return
    for (const pid of pids) {
      const peer = this.#byNode.get(pid.nodeAtom)
      if (peer === undefined) continue
      peer.left(member, pid)
      if (!peer.gone) continue
      this.#byNode.delete(peer.node)
      this.#list = [...this.#byNode.values()]
      this.#events.down(peer)
    }
  }
}

/** A message in its form for either Tsunagi or BEAM nodes, which later changes to the original objects do not affect. */
interface EncodedMessage {
  readonly outgoing: Outgoing
  readonly form: Tuple
  readonly bytes: number
}

/**
 * Messages held until a node reports whether it has a dispatcher. Later messages to that node are also held, to
 * preserve their order.
 */
export interface HeldMessages {
  readonly messages: EncodedMessage[]
  bytes: number
}

export class PubSubPeer {
  readonly node: Atom
  readonly dispatchers: PeerDispatchers
  held: HeldMessages | undefined
  /** The node's processes by pool member, see `GroupNames.memberOf`. */
  readonly #workers = new Map<number, Pid>()
  #target: Pid | undefined
  readonly #spread: number
  readonly #poolSize: number

  /**
   * @param spread a hash of this node's name, used to pick one of the peer's groups
   * @param poolSize the number of groups to choose from
   */
  constructor(node: Atom, dispatchers: PeerDispatchers, spread: number, poolSize: number) {
    this.node = node
    this.dispatchers = dispatchers
    this.#spread = spread
    this.#poolSize = poolSize
  }

  /**
   * Keeps the newest process of a group. The older one is about to leave, because both are registered under the same
   * name.
   */
  joined(member: number, pid: Pid): void {
    this.#workers.set(member, pid)
  }

  left(member: number, pid: Pid): void {
    if (this.#workers.get(member)?.equals(pid) === true) this.#workers.delete(member)
    if (this.#target?.equals(pid) === true) this.#target = undefined
  }

  /** Whether the peer has left all groups. */
  get gone(): boolean {
    return this.#workers.size === 0
  }

  /**
   * The process that receives this node's broadcasts. It stays the same for as long as it exists, because Erlang
   * guarantees ordering only between a pair of processes. It is chosen lazily, so that all groups of an existing node
   * are known by then.
   */
  get target(): Pid | undefined {
    this.#target ??= this.#choose()
    return this.#target
  }

  #choose(): Pid | undefined {
    const pool: Pid[] = []
    const first = this.#workers.get(0)
    if (first !== undefined) pool.push(first)
    // The second member is `_2` since 2.1.1. In 2.1.0 the first one is `_1`.
    for (let member = first === undefined ? 1 : 2; pool.length < this.#poolSize; member++) {
      const pid = this.#workers.get(member)
      if (pid === undefined) break
      pool.push(pid)
    }
    if (pool.length > 0) return pool[this.#spread % pool.length]
    return this.#workers.values().next().value
  }
}

/** Delay before rechecking a node that lacked a dispatcher, since it may have loaded the module by then. */
const RECHECK_DELAY_MS = 10_000
/** The maximum number of remembered dispatchers per node. */
const MAX_CACHED_DISPATCHERS = 64

type DispatcherStatus = 'has' | 'asking' | { readonly lacksUntil: number }

/**
 * Tracks which dispatchers a BEAM node has. A missing dispatcher would crash the node's dispatching process, and
 * repeated crashes would take down its application. The node is therefore queried (`code:ensure_loaded/1`,
 * `erlang:function_exported/3`) before the first message that names a dispatcher. This applies even if the node has
 * named that dispatcher itself, because naming a module does not require having it.
 */
export class PeerDispatchers {
  readonly #node: Atom
  readonly #host: PubSubHost
  readonly #clock: Clock
  readonly #known = new Map<Atom, DispatcherStatus>()

  constructor(node: Atom, host: PubSubHost, clock: Clock) {
    this.#node = node
    this.#host = host
    this.#clock = clock
  }

  /** Returns undefined while the answer is unknown, and calls `answered` when it has arrived. */
  has(dispatcher: Atom, answered: () => void): boolean | undefined {
    const known = this.#known.get(dispatcher)
    if (known === 'has') return true
    if (known === 'asking') return undefined
    if (known !== undefined && this.#clock.now() < known.lacksUntil) return false

    setLatest(this.#known, dispatcher, 'asking', MAX_CACHED_DISPATCHERS)
    void this.#ask(dispatcher).then((has) => {
      const lacks = { lacksUntil: this.#clock.now() + RECHECK_DELAY_MS }
      if (this.#known.get(dispatcher) === 'asking')
        setLatest(this.#known, dispatcher, has ? 'has' : lacks, MAX_CACHED_DISPATCHERS)
      answered()
    })

    return undefined
  }

  async #ask(dispatcher: Atom): Promise<boolean> {
    // Tsunagi nodes handle unknown dispatchers without an error.
    if (internalsOf(this.#host).isOurs(this.#node)) return true
    try {
      const { name } = this.#node
      const loaded = await asInternalCall(() => this.#host.rpc(name, 'code', 'ensure_loaded', [dispatcher]))
      if (!isTuple(loaded) || loaded[0] !== atom('module')) return false
      const args = [dispatcher, atom('dispatch'), 3]
      return (await asInternalCall(() => this.#host.rpc(name, 'erlang', 'function_exported', args))) === true
    } catch {
      // Assume that an unresponsive node lacks the dispatcher, unless it has since been identified as a Tsunagi node.
      return internalsOf(this.#host).isOurs(this.#node)
    }
  }
}

/** Limits on the messages held until a node reports whether it has a dispatcher. */
const MAX_HELD_MESSAGES = 10_000
const MAX_HELD_BYTES = 16 * 1024 * 1024

/**
 * Sends broadcasts to other nodes. A message is encoded at most twice, for Tsunagi and for BEAM nodes, however many
 * nodes there are.
 */
export class PeerSender {
  readonly #context: EngineContext
  readonly #from: Pid
  readonly #losses: [cause: DropCause, detail: DropDetail][] = []

  /** @param from the sender of all messages */
  constructor(context: EngineContext, from: Pid) {
    this.#context = context
    this.#from = from
  }

  /**
   * Returns false when a link is over its high-water mark.
   *
   * @throws EncodeError; TsunagiError `ERR_LIMIT` if the message is too large for a node, before sending anything
   */
  send(peers: readonly PubSubPeer[], outgoing: Outgoing): boolean {
    const internals = internalsOf(this.#context.host)
    const [first] = peers
    if (first !== undefined && peers.length === 1 && this.#isPlain(first, outgoing))
      return this.#sendDirect(first, outgoing)

    // Encode every form before sending any, so that an encoding error cannot cause a partial broadcast.
    const nativeRecords = peers.every(({ node }) => internals.linkTo(node)?.nativeRecords !== false)
    let tsunagi = first === undefined ? this.#encode(outgoing, true, nativeRecords) : undefined
    let beam: EncodedMessage | undefined
    for (const { node } of peers) {
      const isTsunagi = internals.isOurs(node)
      if (isTsunagi) tsunagi ??= this.#encode(outgoing, true, nativeRecords)
      else beam ??= this.#encode(outgoing, false, nativeRecords)
      internals.linkTo(node)?.send.checkSize(((isTsunagi ? tsunagi : beam) as EncodedMessage).bytes)
    }

    let belowHighWater = true
    for (const peer of peers) {
      const encoded = (internals.isOurs(peer.node) ? tsunagi : beam) as EncodedMessage
      belowHighWater = this.#sendToPeer(peer, encoded) && belowHighWater
    }

    this.#reportLosses()
    return belowHighWater
  }

  /** Sends messages to a node in a microtask. Messages broadcast before then are queued behind them. */
  sendLater(peer: PubSubPeer, messages: readonly Outgoing[]): void {
    peer.held ??= { messages: [], bytes: 0 }
    for (const outgoing of messages) {
      try {
        this.send([peer], outgoing)
      } catch (error) {
        if (!(error instanceof TsunagiError)) throw error
        this.#context.dropped('undecodable', 1, { topic: outgoing.topic, node: peer.node.name, error })
      }
    }
    queueMicrotask(() => this.flush(peer))
  }

  /** Sends the messages that were held for a peer. */
  flush(peer: PubSubPeer): void {
    const { held } = peer
    if (held === undefined) return
    peer.held = undefined
    // If a message needs another dispatcher check, it and all later messages are held again.
    for (const encoded of held.messages) this.#sendToPeer(peer, encoded)
    this.#reportLosses()
  }

  /** Whether a message can be sent without asking the peer first, in a form that is the same for all nodes. */
  #isPlain(peer: PubSubPeer, { dispatcher, retained }: Outgoing): boolean {
    return (
      peer.held === undefined && retained === undefined && (dispatcher === undefined || dispatcher === PHOENIX_PUBSUB)
    )
  }

  /** Encodes the message directly into the buffer of a link, which uses the link's atom cache. */
  #sendDirect(peer: PubSubPeer, outgoing: Outgoing): boolean {
    const { topic, message } = outgoing
    try {
      const belowHighWater = this.#write(peer, outgoing, forward(topic, message, PHOENIX_PUBSUB, undefined))
      this.#reportLosses()
      return belowHighWater
    } catch (error) {
      // The path in this error starts at the whole tuple. Encode the message alone to get the right path.
      if (hasCode(error, 'ERR_ENCODE')) this.#encode(outgoing, internalsOf(this.#context.host).isOurs(peer.node), true)
      throw error
    }
  }

  /**
   * @param forTsunagi true for Tsunagi nodes, which distinguish bytes from text and retain values; false for BEAM nodes
   * @param nativeRecords whether all receiving nodes support native records
   * @throws EncodeError with the path to the value
   */
  #encode(outgoing: Outgoing, forTsunagi: boolean, nativeRecords: boolean): EncodedMessage {
    const { topic, message, dispatcher = PHOENIX_PUBSUB, stringKeys, retained } = outgoing
    const keys = stringKeys ? 'strings' : 'atoms'
    const encoded = encodeTerm(message, { keys, forTsunagi, nativeRecords }, typesOf(this.#context.terms))
    const form = forward(topic, encoded as unknown as Term, dispatcher, forTsunagi ? retained : undefined)
    return { outgoing, form, bytes: encoded.bytes.length }
  }

  #sendToPeer(peer: PubSubPeer, encoded: EncodedMessage): boolean {
    if (peer.held !== undefined) return this.#hold(peer, encoded)
    const { outgoing, form } = encoded
    const { dispatcher } = outgoing
    const internals = internalsOf(this.#context.host)
    if (dispatcher !== undefined && dispatcher !== PHOENIX_PUBSUB && !internals.isOurs(peer.node)) {
      const has = peer.dispatchers.has(dispatcher, () => this.flush(peer))
      if (has === undefined) return this.#hold(peer, encoded)
      if (!has) {
        this.#lost(peer, 'unknown-dispatcher', outgoing)
        return true
      }
    }

    return this.#write(peer, outgoing, form)
  }

  #write(peer: PubSubPeer, { topic, stringKeys }: Outgoing, form: Tuple): boolean {
    const to = peer.target
    const link = to === undefined ? undefined : internalsOf(this.#context.host).linkTo(peer.node)

    // The node has disconnected, and the pg scope has not reported it yet.
    if (to === undefined || link === undefined) return true

    try {
      return link.send.sendToPid(this.#from, to, form, stringKeys)
    } catch (error) {
      if (hasCode(error, 'ERR_LINK_FULL')) {
        this.#lost(peer, 'link-full', { topic })
        return false
      }
      if (!hasCode(error, 'ERR_ATOM_LIMIT')) throw error
      this.#lost(peer, 'atom-limit', { topic }, error)
      return true
    }
  }

  #hold(peer: PubSubPeer, encoded: EncodedMessage): boolean {
    peer.held ??= { messages: [], bytes: 0 }
    const { held } = peer
    if (held.messages.length >= MAX_HELD_MESSAGES || held.bytes + encoded.bytes > MAX_HELD_BYTES) {
      this.#lost(peer, 'link-full', encoded.outgoing)
      return false
    }
    held.messages.push(encoded)
    held.bytes += encoded.bytes
    return true
  }

  #lost({ node }: PubSubPeer, cause: DropCause, { topic }: { readonly topic: string }, error?: unknown): void {
    this.#losses.push([cause, { topic, node: node.name, ...(error === undefined ? {} : { error }) }])
  }

  /**
   * Reports losses after the message was sent to all peers. A listener may broadcast another message, which must not
   * arrive before this one.
   */
  #reportLosses(): void {
    if (this.#losses.length === 0) return
    for (const [cause, detail] of this.#losses.splice(0)) this.#context.dropped(cause, 1, detail)
  }
}
