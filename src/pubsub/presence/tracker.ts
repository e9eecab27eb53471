import type { Clock, Timer } from '../../base/clock.ts'
import { INTERNAL_PROTOCOL } from '../../base/internal-protocol.ts'
import { type DecodeOptions, type EncodeOptions, type Pid, Reference, type Term } from '../../erlang/term/index.ts'
import { phash2Binary } from '../../erlang/term/phash2.ts'
import type { LocalNode } from '../../node/local-node.ts'
import { LOSSLESS } from '../delivery.ts'
import type { BroadcastOptions, CallbackOptions } from '../pubsub-options.ts'
import type { Subscription } from '../subscription.ts'
import { type Delta, DeltaGenerations, extractDelta, type Mergeable } from './delta.ts'
import { countAll, type Diff, type Entry, keepDominant, type ReplicaContext, restrict, type Tracked } from './entry.ts'
import {
  gracefulPermdown,
  heartbeat,
  readMessage,
  type TrackerMessage,
  transferAll,
  transferDelta,
  transferRequest,
} from './messages.ts'
import type { ResolvedPresenceOptions } from './presence-options.ts'
import { type PresenceReplica, type ReplicaKey, type ReplicaStep, Replicas, replicaName } from './replicas.ts'
import { PresenceState } from './state.ts'

/** Why a message from another tracker was rejected. */
export type RefusalCause =
  /** The message is not a valid tracker message, or it names a node other than its sender. */
  | 'malformed'
  /** The message would raise the number of entries on this node above `maxEntries`. */
  | 'limit'
  /** The sender has exceeded the rate limit for transfer requests. */
  | 'flood'

/** Sends messages to the trackers of the same shard on other nodes. */
export interface TrackerTransport {
  broadcast(message: Term): void
  send(node: string, message: Term): void
  /** Stops receiving. */
  close?(): void
}

/** Callbacks of a tracker. */
export interface TrackerEvents {
  changed(diff: Diff): void
  replica(what: ReplicaStep['step'] | 'synced', node: string): void
  refused(cause: RefusalCause, node: string): void
}

/** Settings of a {@link Tracker}. */
export interface TrackerSetup {
  readonly replica: ReplicaKey
  /** A process of this node. Its pid makes references unique. */
  readonly pid: Pid
  readonly options: ResolvedPresenceOptions
  readonly clock: Clock
  readonly transport: TrackerTransport
  readonly events: TrackerEvents
  /** The number of entries in all shards, which `maxEntries` limits. */
  totalSize(): number
}

/** Maximum transfer requests per node and broadcast period. A tracker normally sends one every two periods. */
const MAX_TRANSFERS_PER_PERIOD = 16

/**
 * One shard of a presence. It keeps this node's entries and a copy of every other node's entries.
 *
 * In each broadcast period, the tracker broadcasts this node's changes, or a heartbeat after `maxSilentPeriods` without
 * changes. Both messages contain its vector clock. Every `clockSamplePeriods` it compares the clocks it has received.
 * If other nodes have seen changes that it missed, it requests a transfer from the smallest set of nodes that has them
 * all. A transfer is a delta that covers the gap, or the full state. A node that is silent for `downPeriod` is marked
 * down, and is forgotten after `permdownPeriod`.
 *
 * The behavior follows `Phoenix.Tracker.Shard`, with one addition: a node's entries are requested as soon as it joins,
 * so they arrive within a round trip. Phoenix.Tracker waits for the next heartbeat, up to 15 s.
 */
export class Tracker {
  readonly #setup: TrackerSetup
  readonly #state: PresenceState
  readonly #replicas: Replicas
  readonly #deltas: DeltaGenerations
  /** The last vector clock of each node, since the clocks were last compared. */
  readonly #clocks = new Map<string, ReplicaContext>()
  /** Transfers that each node has requested in this period. */
  readonly #requests = new Map<string, number>()
  /** Each node's own clock, as it last reported it. */
  readonly #reportedClocks = new Map<string, number>()
  /** See {@link Tracker.isSynced}. */
  readonly #synced = new Set<string>()
  /** The nodes that have joined in this period. */
  readonly #newcomers = new Set<string>()
  #silentPeriods: number
  #samplePeriods: number
  #references = 0
  #timer: Timer | undefined

  constructor(setup: TrackerSetup) {
    const { replica, options, clock } = setup
    this.#setup = setup
    this.#state = new PresenceState(replica)
    this.#replicas = new Replicas(options)
    this.#deltas = new DeltaGenerations(options.maxDeltaSizes)
    this.#silentPeriods = options.maxSilentPeriods
    this.#samplePeriods = options.clockSamplePeriods
    // A random delay, so that shards and nodes that start together do not send at the same time.
    this.#timer = clock.after(Math.random() * options.broadcastPeriod * 0.25, () => this.#tick())
  }

  get state(): Pick<PresenceState, 'ofTopic' | 'ofKey' | 'topics' | 'all' | 'size'> {
    return this.#state
  }

  get replicas(): Iterable<PresenceReplica> {
    return this.#replicas.all
  }

  /** Whether all entries that a node had when it joined have been received. */
  isSynced(node: string): boolean {
    return this.#synced.has(node)
  }

  track(tracked: Tracked): Entry {
    const entry = this.#state.join(tracked)
    this.#changed({ joins: [entry], leaves: [] })
    return entry
  }

  update(entry: Entry, meta: Term): Entry {
    const updated = this.#state.update(entry, meta)
    this.#changed({ joins: [updated], leaves: [entry] })
    return updated
  }

  untrack(entries: readonly Entry[]): void {
    for (const entry of entries) this.#state.leave(entry)
    this.#changed({ joins: [], leaves: entries })
  }

  /** Called when a node joins the pub/sub. Requests its entries, and sends it a heartbeat in the next period. */
  nodeUp(node: string): void {
    this.#requestTransfer(node)
    this.#newcomers.add(node)
  }

  /** Handles a message from another node, decoded with `maps: 'map'` and `floats: 'exact'`. Never throws. */
  receive(message: Term, node: string | undefined): void {
    const read = readMessage(message, this.#setup.options.maxEntries * 4)
    if (read === undefined || replicaName(read.replica) !== node) return this.#reject('malformed', node)
    this.#handle(read, node)
  }

  /** Stops sending and receiving. With `permdown`, tells the other nodes to remove the entries of this node immediately. */
  close(permdown: boolean): void {
    if (this.#timer === undefined) return
    this.#timer.cancel()
    this.#timer = undefined
    if (permdown) this.#setup.transport.broadcast(gracefulPermdown(this.#setup.replica))
    this.#setup.transport.close?.()
  }

  #handle(message: TrackerMessage, node: string): void {
    const { replica } = message
    switch (message.kind) {
      case 'heartbeat': {
        const isNew = this.#receivedFrom(replica)
        this.#clocks.set(node, { replica, context: message.context })
        this.#reportedClocks.set(node, message.context.get(replica) ?? 0)
        if (message.delta !== undefined) this.#mergeDelta(message.delta, node)
        this.#checkSynced(replica, node)
        if (isNew && !this.#synced.has(node)) this.#requestFullState(replica)
        return
      }
      case 'transfer-request':
        return this.#sendTransfer(message, node)
      case 'transfer':
        this.#discovered(replica, node)
        this.#mergeDelta(message.delta, node)
        return this.#checkSynced(replica, node)
      case 'transfer-all':
        this.#discovered(replica, node)
        if (!this.#merge(message.state, node)) return
        // The old deltas are not contiguous with the new state.
        this.#deltas.clear()
        this.#reportedClocks.set(
          node,
          message.state.context.get(replica) ?? this.#reportedClocks.get(node) ?? Number.POSITIVE_INFINITY,
        )
        return this.#checkSynced(replica, node)
      case 'permdown':
        return this.#applySteps(this.#replicas.leave(replica))
    }
  }

  /** Records that a replica has sent something. Returns true if it is new. */
  #receivedFrom(replica: ReplicaKey): boolean {
    const isNew = !this.#state.context.has(replica)
    this.#applySteps(this.#replicas.received(replica, this.#setup.clock.now()))
    return isNew
  }

  /**
   * The reply to the first transfer request can arrive before a node's first heartbeat. That request could not name the
   * node's replica, so the reply lacks the node's own entries, which are requested here.
   */
  #discovered(replica: ReplicaKey, node: string): void {
    if (this.#replicas.get(node) === undefined && this.#receivedFrom(replica)) this.#requestFullState(replica)
  }

  /** Merges a delta and keeps it for nodes that missed it, omitting changes by unknown replicas and by this node. */
  #mergeDelta(delta: Delta, node: string): void {
    if (!this.#merge(delta, node)) return
    const known = new Map(this.#state.context)
    known.delete(this.#setup.replica)
    this.#deltas.push(this.#state.peekDelta(), extractDelta(delta, known))
  }

  /** Emits `synced` when the state covers the clock that a replica has reported. */
  #checkSynced(replica: ReplicaKey, node: string): void {
    const done = this.#reportedClocks.get(node)
    if (done === undefined || this.#synced.has(node) || (this.#state.context.get(replica) ?? 0) < done) return
    this.#synced.add(node)
    this.#setup.events.replica('synced', node)
  }

  #merge(remote: Mergeable, node: string): boolean {
    const { maxEntries } = this.#setup.options
    // Only growth is rejected, because a tracker at a limit can recover only by merging.
    const hasTooManyGaps = this.#state.looseTags > maxEntries && countAll(remote.clouds) > 0
    if (hasTooManyGaps || this.#setup.totalSize() + this.#state.growth(remote) > maxEntries) {
      this.#reject('limit', node)
      return false
    }
    this.#changed(this.#state.merge(remote))
    return true
  }

  #sendTransfer(request: TrackerMessage & { readonly kind: 'transfer-request' }, node: string): void {
    const requests = (this.#requests.get(node) ?? 0) + 1
    this.#requests.set(node, requests)
    if (requests > MAX_TRANSFERS_PER_PERIOD) return this.#reject('flood', node)

    const { ref, context } = request
    const { transport, replica: own } = this.#setup
    const delta = this.#deltas.find(context)
    transport.send(
      node,
      delta === undefined
        ? transferAll(ref, own, this.#state.extract(context))
        : transferDelta(ref, own, extractDelta(delta, context)),
    )
  }

  #requestTransfer(node: string, context = this.#state.clocks): void {
    const { transport, replica, pid } = this.#setup
    const ref = new Reference(pid.nodeAtom, [++this.#references % 2 ** 18, pid.id, pid.serial], pid.creation)
    transport.send(node, transferRequest(ref, replica, context))
  }

  /**
   * Requests all of a replica's own entries. The clock in the request is ahead of every delta, so the replica replies
   * with its full state. A delta would lack the changes that it has not broadcast yet.
   */
  #requestFullState(replica: ReplicaKey): void {
    this.#requestTransfer(replicaName(replica), new Map([[replica, Number.MAX_SAFE_INTEGER]]))
  }

  #tick(): void {
    const { clock, options } = this.#setup
    this.#timer = clock.after(options.broadcastPeriod, () => this.#tick())
    this.#requests.clear()
    this.#broadcastChanges()
    this.#requestMissed()
    this.#applySteps(this.#replicas.expire(clock.now()))
  }

  #broadcastChanges(): void {
    const { transport, replica, options } = this.#setup
    if (this.#state.hasDelta) {
      const delta = this.#state.takeDelta()
      transport.broadcast(heartbeat(replica, delta, this.#state.clocks))
      this.#deltas.push(this.#state.peekDelta(), delta)
      this.#silentPeriods = 0
    } else if (this.#silentPeriods >= options.maxSilentPeriods) {
      transport.broadcast(heartbeat(replica, undefined, this.#state.clocks))
      this.#silentPeriods = 0
    } else {
      // Only newcomers need to learn of this node. A broadcast by every node would cost N² clocks of N entries each.
      for (const node of this.#newcomers) transport.send(node, heartbeat(replica, undefined, this.#state.clocks))
      this.#silentPeriods++
    }
    this.#newcomers.clear()
  }

  #requestMissed(): void {
    if (--this.#samplePeriods > 0) return
    this.#samplePeriods = this.#setup.options.clockSamplePeriods
    const own = this.#setup.replica
    const context = this.#state.clocks
    let ahead: readonly ReplicaContext[] = []

    // A request names only replicas that this node considers up, so the reply cannot contain any other replica.
    for (const { replica, context: theirs } of this.#clocks.values()) {
      ahead = keepDominant(ahead, { replica, context: restrict(theirs, context) })
    }
    this.#clocks.clear()
    for (const { replica } of keepDominant(ahead, { replica: own, context })) {
      if (replica !== own) this.#requestTransfer(replicaName(replica))
    }
  }

  #applySteps(steps: readonly ReplicaStep[]): void {
    for (const { step, replica } of steps) {
      const name = replicaName(replica)
      if (step === 'up') this.#changed(this.#state.replicaUp(replica))
      else if (step === 'down') this.#changed(this.#state.replicaDown(replica))
      else {
        this.#changed(this.#state.forget(replica))
        this.#deltas.forget(replica)
        this.#clocks.delete(name)
        this.#synced.delete(name)
        this.#reportedClocks.delete(name)
      }

      this.#setup.events.replica(step, name)
    }
  }

  #changed(diff: Diff): void {
    if (diff.joins.length > 0 || diff.leaves.length > 0) this.#setup.events.changed(diff)
  }

  #reject(cause: RefusalCause, node: string | undefined): void {
    this.#setup.events.refused(cause, node ?? '')
  }
}

/** The parts of the pub/sub and the node that a presence uses. */
export interface PresenceHost {
  readonly pubsub: {
    readonly name: string
    readonly closed: boolean
    nodes(): readonly string[]
    on(event: 'nodeup', listener: (node: string) => void): unknown
    subscribe(topic: string, options: CallbackOptions): Subscription
    broadcastFrom(from: Subscription, topic: string, message: Term, options: BroadcastOptions): boolean
    localBroadcast(topic: string, message: Term, options: BroadcastOptions): void
    directBroadcast(node: string, topic: string, message: Term, options: BroadcastOptions): boolean
  }
  readonly node: Pick<LocalNode, 'name'>
  /** The pub/sub's term options. */
  readonly terms: DecodeOptions & EncodeOptions
  /** Whether a topic or a matching pattern has a subscription on this node. */
  hasSubscribers(topic: string): boolean
}

/** Callbacks of a shard. */
export interface ShardEvents extends TrackerEvents {
  /** The pub/sub threw when a message was sent to a node, or to all if `node` is undefined. */
  failed(error: unknown, node: string | undefined): void
}

/** The number of a topic's shard. Phoenix.Tracker: `phash2(topic, pool_size)`. */
export function shardNumber(topic: string, poolSize: number): number {
  return poolSize === 1 ? 0 : phash2Binary(topic, poolSize)
}

/**
 * Starts one of the trackers that a presence's topics are spread over. It talks to its counterparts on other nodes over
 * a pub/sub topic.
 *
 * @throws TsunagiError `ERR_CLOSED`, `ERR_UNSUPPORTED`
 */
export function openShard(
  number: number,
  setup: Omit<TrackerSetup, 'transport' | 'events'>,
  { pubsub, node }: PresenceHost,
  events: ShardEvents,
): Tracker {
  const topic = `phx_presence:${setup.options.name}_shard${number}`
  const subscription = pubsub.subscribe(topic, {
    ...LOSSLESS,
    onMessage: (message, delivery) => {
      if (delivery.node !== node.name) tracker.receive(message, delivery.node)
    },
  })

  const send = (to: string | undefined, message: Term): void => {
    try {
      if (to === undefined) pubsub.broadcastFrom(subscription, topic, message, INTERNAL_PROTOCOL)
      else pubsub.directBroadcast(to, topic, message, INTERNAL_PROTOCOL)
    } catch (error) {
      // A failed send is treated as a lost message, which the trackers recover from.
      events.failed(error, to)
    }
  }
  const transport = { send, broadcast: (message: Term) => send(undefined, message), close: () => subscription.close() }
  const tracker = new Tracker({ ...setup, events, transport })
  return tracker
}
