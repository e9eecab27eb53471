import { hasCode, OptionError, TsunagiError } from '../../base/errors.ts'
import { Callbacks } from '../../base/events.ts'
import { type Defined, integer, resolveOptions, withoutNulls } from '../../base/options.ts'
import { until, type WaitOptions, withTimeout } from '../../base/wait.ts'
import type { PgScope, PgScopeImpl } from '../../erlang/kernel/pg/pg-scope.ts'
import type { ServiceHandler, ServiceProcess } from '../../erlang/process/service-process.ts'
import { type Atom, atom, type DecodeOptions, type Pid, type Term } from '../../erlang/term/index.ts'
import { phash2Binary } from '../../erlang/term/phash2.ts'
import { typesOf } from '../../erlang/term/type-registry.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Engine, EngineContext, EngineFactory, Outgoing, ReadyOptions } from '../engine.ts'
import { shareScope, TsunagiExtension } from './extension.ts'
import { FirstBroadcasts } from './first-broadcasts.ts'
import { extractPayload, GroupNames, MAX_POOL_SIZE, readForward } from './messages.ts'
import { PeerDispatchers, PeerSender, PubSubPeer, PubSubPeers } from './peers.ts'

/** Options for {@link mesh}. */
export interface MeshOptions {
  /**
   * The minimum number of groups to join, like Phoenix.PubSub's `pool_size`. This node joins more if another node has a
   * larger pool, up to 64, so there is rarely a need to set it. Default 1.
   */
  readonly poolSize?: number | undefined
  /**
   * The number of another node's groups to choose from, like Phoenix.PubSub's `broadcast_pool_size`. This node always
   * sends to the same group on each node, to keep messages in order. Default: all of the other node's groups.
   */
  readonly broadcastPoolSize?: number | undefined
}

const RULES = { poolSize: [integer(1, MAX_POOL_SIZE), 1], broadcastPoolSize: [integer(1, MAX_POOL_SIZE)] } as const

/**
 * Carries messages over the connections between nodes, using the protocol of Phoenix.PubSub's PG2 adapter. BEAM nodes
 * need no changes, and there is no broker. Suitable for clusters of up to about a hundred nodes.
 *
 * @throws OptionError
 */
export function mesh(options: MeshOptions = {}): EngineFactory {
  const { poolSize, broadcastPoolSize } = resolveOptions(withoutNulls(options), 'an object of mesh options', RULES)
  if (broadcastPoolSize !== undefined && broadcastPoolSize > poolSize) {
    throw new OptionError('broadcastPoolSize', broadcastPoolSize, `at most poolSize, ${poolSize}`)
  }
  return new EmbeddedPubSubFactory({ poolSize, broadcastPoolSize: broadcastPoolSize ?? MAX_POOL_SIZE })
}

class EmbeddedPubSubFactory implements EngineFactory {
  readonly name = 'mesh'
  readonly capabilities = { dispatchers: true, retained: true }
  readonly #options: Defined<MeshOptions>

  constructor(options: Defined<MeshOptions>) {
    this.#options = options
  }

  open(context: EngineContext): EmbeddedPubSubEngine {
    return new EmbeddedPubSubEngine(context, this.#options)
  }

  same(other: EngineFactory): boolean {
    return (
      other instanceof EmbeddedPubSubFactory &&
      other.#options.poolSize === this.#options.poolSize &&
      other.#options.broadcastPoolSize === this.#options.broadcastPoolSize
    )
  }
}

/** How long a new pub/sub waits for connected nodes to report whether they are members. */
const DISCOVERY_TIMEOUT_MS = 2000

/** The pg scope that Phoenix.PubSub uses. */
const SCOPE = 'Elixir.Phoenix.PubSub'

/** Implements Phoenix.PubSub's PG2 adapter, and the {@link TsunagiExtension}. */
export class EmbeddedPubSubEngine implements Engine {
  readonly #context: EngineContext
  readonly #peers: PubSubPeers
  readonly #workers: Workers
  readonly #extension: TsunagiExtension
  readonly #sender: PeerSender
  readonly #scope: PgScope
  readonly #release: () => void
  /** Pending checks of {@link EmbeddedPubSubEngine.ready}. */
  readonly #changed = new Callbacks<[]>()
  /** Undefined once discovery has finished. */
  #firstBroadcasts: FirstBroadcasts | undefined
  readonly #nodesKnown: Promise<void>
  #closed = false

  /** @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED` */
  constructor(context: EngineContext, { poolSize, broadcastPoolSize }: Defined<MeshOptions>) {
    this.#context = context
    const { clock, host, name } = context
    const names = new GroupNames(name)
    const spread = phash2Binary(host.name)
    const { scope, release } = shareScope(host, SCOPE)
    this.#scope = scope
    this.#release = release

    let extension: TsunagiExtension | undefined
    try {
      extension = new TsunagiExtension(context)
      this.#workers = new Workers(context, { scope, names, poolSize }, (message, peer, bytes, as) =>
        this.#receive(message, peer, bytes, as),
      )
    } catch (error) {
      extension?.close()
      release()
      throw error
    }

    this.#extension = extension
    this.#sender = new PeerSender(context, this.#workers.pid)
    this.#peers = new PubSubPeers(
      scope,
      names,
      (node) => new PubSubPeer(node, new PeerDispatchers(node, host, clock), spread, broadcastPoolSize),
      {
        up: (peer) => {
          this.#catchUp(peer)
          if (this.#closed) return
          context.nodeUp(peer.node.name)
          this.#changed.call()
        },
        down: ({ node }) => {
          if (!this.#closed) context.nodeDown(node.name)
        },
        pool: (member) => {
          if (!this.#closed) this.#workers.follow(member)
        },
      },
    )

    const first = new FirstBroadcasts(typesOf(this.#context.terms))
    this.#firstBroadcasts = first
    const stop = (scope as PgScopeImpl).whenKnown((node) => first.known(node))
    this.#peers.start()
    this.#nodesKnown = this.#awaitNodes().finally(stop)
  }

  async ready({ nodes = 1, ...limits }: ReadyOptions): Promise<void> {
    const { clock, name } = this.#context
    const enough = (): boolean => this.#peers.list.length >= nodes || this.#closed
    const timedOut = (): Error => {
      const what = enough()
        ? `not all connected nodes answered the pub/sub ${name}`
        : `fewer than ${nodes} other nodes joined the pub/sub ${name}`
      return new TsunagiError('ERR_TIMEOUT', `${what} within ${Math.round(limits.timeout ?? 5000)} ms`)
    }

    await withTimeout({ clock, ...limits }, timedOut, async (signal) => {
      if (nodes === 0) await this.#scope.ready({ signal, timeout: Number.POSITIVE_INFINITY })
      else await until(enough, (changed) => this.#changed.add(changed), signal)
      if (!this.#closed) await (this.#scope as PgScopeImpl).announced(signal)
    })
    if (this.#closed) throw new TsunagiError('ERR_CLOSED', `the pub/sub ${name} is closed`)
  }

  broadcast(outgoing: Outgoing): boolean {
    const belowHighWater = this.#sender.send(this.#peers.list, outgoing)
    this.#firstBroadcasts?.add(outgoing)
    return belowHighWater
  }

  direct(node: string, outgoing: Outgoing): boolean {
    const to = atom(node)
    const peer = this.#peers.get(to)
    const belowHighWater = this.#sender.send(peer === undefined ? [] : [peer], outgoing)
    this.#firstBroadcasts?.add(outgoing, to)
    return belowHighWater
  }

  async flush(): Promise<void> {
    if (this.#firstBroadcasts?.isEmpty === false) await this.#nodesKnown
  }

  async drained(options: WaitOptions): Promise<void> {
    const { host } = this.#context
    const waits = this.#peers.list.map(({ node }) =>
      host.drained(node.name, options).catch((error: unknown) => {
        // Do not wait for a node that has disconnected.
        if (!hasCode(error, 'ERR_NOCONNECTION')) throw error
      }),
    )
    await Promise.all(waits)
    if (this.#closed) throw new TsunagiError('ERR_CLOSED', `the pub/sub ${this.#context.name} is closed`)
  }

  nodes(): readonly string[] {
    return this.#peers.list.map(({ node }) => node.name)
  }

  count(topic: string, options: WaitOptions): Promise<ReadonlyMap<string, number>> {
    return this.#extension.count(topic, options)
  }

  withdraw(): void {
    this.#workers.leave()
  }

  /** Releases the registered names immediately. Broadcasts that are buffered during discovery are still sent. */
  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    this.#extension.close()
    this.#workers.close()
    this.#changed.call()
    await this.flush()
    this.#peers.stop()
    this.#release()
  }

  async #awaitNodes(): Promise<void> {
    const { initialDiscovery } = internalsOf(this.#context.host)
    // Discovery rejects if this node closes or another node does not respond.
    await initialDiscovery.explore(() => this.#scope.ready({ timeout: DISCOVERY_TIMEOUT_MS })).catch(() => {})
    this.#firstBroadcasts = undefined
  }

  /** Sends a node the messages it missed. Sending is deferred briefly, until the node's other groups are known. */
  #catchUp(peer: PubSubPeer): void {
    const missed = this.#firstBroadcasts?.missedBy(peer.node) ?? []
    if (missed.length > 0) this.#sender.sendLater(peer, missed)
  }

  /** Handles a message to one of the workers. `peer` is undefined if a process of this node has sent it. */
  #receive(
    message: Term,
    peer: Atom | undefined,
    bytes: number,
    as: ((terms: DecodeOptions) => Term) | undefined,
  ): void {
    const decodeEnvelope = as ?? (() => message)
    const read = readForward(message, decodeEnvelope)
    const node = peer?.name ?? this.#context.host.name
    if (read === undefined) {
      this.#context.dropped('undecodable', 1, { node })
      return
    }
    const { topic, message: sent, dispatcher, retained } = read
    if (retained !== undefined) this.#extension.checkStamp(retained)
    const decodePayload = (terms: DecodeOptions): Term => extractPayload(decodeEnvelope(terms))
    this.#context.deliver({ topic, message: sent, node, dispatcher, retained, bytes, as: decodePayload })
  }
}

/**
 * The processes that receive broadcasts from other nodes: one in each pg group. Each is registered under its group's
 * name, which is where direct broadcasts are sent. With `publishOnly` there is a single unregistered process, which is
 * used only as a sender.
 */
class Workers {
  readonly #context: EngineContext
  readonly #scope: PgScope
  readonly #names: GroupNames
  readonly #handler: ServiceHandler
  readonly #processes: ServiceProcess[] = []
  #size = 0

  /** @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`, after stopping any processes that were started */
  constructor(
    context: EngineContext,
    where: { readonly scope: PgScope; readonly names: GroupNames; readonly poolSize: number },
    handler: ServiceHandler,
  ) {
    this.#context = context
    this.#scope = where.scope
    this.#names = where.names
    this.#handler = handler
    if (context.options.publishOnly) {
      this.#processes.push(internalsOf(context.host).serve(undefined, {}, () => {}))
      return
    }

    try {
      this.#serve(0)
      this.#listen(where.poolSize)
    } catch (error) {
      this.close()
      throw error
    }
  }

  /** The sender of this node's broadcasts. */
  get pid(): Pid {
    return (this.#processes[0] as ServiceProcess).pid
  }

  /** Joins more groups when another node has a pool of this size, because that node may send to any of them. */
  follow(size: number): void {
    if (this.#size === 0 || size <= this.#size || size > MAX_POOL_SIZE) return
    try {
      this.#listen(size)
    } catch (error) {
      // Another process already has the name of a group.
      if (!(error instanceof TsunagiError)) throw error
      const { logger, name } = this.#context
      logger.warn({ err: error, pubsub: name }, `pub/sub ${name}: cannot listen on a pool of ${size}: ${error.message}`)
    }
  }

  /** Leaves the groups, so that other nodes stop sending. The processes can still send. */
  leave(): void {
    if (this.#size === 0) return
    this.#size = 0
    for (const { name, pid } of this.#processes) if (!this.#scope.closed) this.#scope.leave(atom(name as string), pid)
  }

  close(): void {
    for (const worker of this.#processes.splice(0)) worker.end()
  }

  #listen(size: number): void {
    while (this.#size < size) this.#serve(++this.#size)
  }

  #serve(member: number): void {
    const group = member === 0 ? this.#names.first : this.#names.numbered(member)
    const { host, terms } = this.#context
    const worker = internalsOf(host).serve(group.name, terms, this.#handler)
    worker.servesWhileLeaving = true
    this.#processes.push(worker)
    this.#scope.join(group, worker.pid)
  }
}
