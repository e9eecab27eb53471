import { randomInt, randomUUID } from 'node:crypto'
import type { Timer } from '../base/clock.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { PauseDetector } from '../base/pause-detector.ts'
import { nextTick } from '../base/timers.ts'
import { nextTurn } from '../base/turn.ts'
import { deferred, type WaitOptions } from '../base/wait.ts'
import type {
  Applied,
  Command,
  EngineContext,
  EngineFactory,
  EngineStatus,
  Entry,
  LeaseOptions,
  LeaseOutcome,
  Lifetime,
  ReadyOptions,
  StoreEngine,
  SubmitOptions,
} from '../engine/engine.ts'
import { ANNOUNCEMENT, describeMismatch, MESH_IDENTITY, unpackIdentity } from '../engine/engine-identity.ts'
import { FrozenValues, type ValueReader } from '../engine/stored-entry.ts'
import { toFencingToken } from '../engine/version.ts'
import type { DataHolder, HandoverState } from '../kernel/replicated-data.ts'
import type { ServiceProcess } from '../process/service-process.ts'
import { type Atom, atom, isTuple, type Term, tuple } from '../term/index.ts'
import { Admission } from './admission.ts'
import { Capacity } from './capacity.ts'
import { ChangeQueue } from './change-queue.ts'
import { Departure } from './departure.ts'
import { Storage } from './disk/storage.ts'
import { ExitWatcher } from './exit-watcher.ts'
import type { PendingOpen } from './opening.ts'
import { packMessage, unpackMessage } from './pack-message.ts'
import { PackError, Packer } from './packer.ts'
import { PendingCalls } from './pending-calls.ts'
import { isReadMessage, ReadIndex } from './read-index.ts'
import type { Action, ReplicaOptions } from './replication/actions.ts'
import type { DataSources } from './replication/leadership-guard.ts'
import type { Message, Request } from './replication/messages.ts'
import { OpenReplica } from './replication/open-replica.ts'
import type { Replica } from './replication/replica.ts'
import { VoterReplica } from './replication/voter-replica.ts'
import { StoreReadiness } from './store-readiness.ts'
import { ValueFetcher } from './value-fetcher.ts'

/** The engine has no options, so all callers share one factory. */
const factory: EngineFactory = Object.freeze<EngineFactory>({
  name: 'mesh',
  capabilities: Object.freeze({
    durability: ['local', 'majority', 'all'] as const,
    loader: true,
    members: true,
    atomicBatch: true,
    disk: true,
    conflicts: true,
    functions: true,
  }),
  ephemeral: true,
  limits: true,
  keep: true,
  open: (context) => new EmbeddedStoreEngine(context),
})

/**
 * The default engine. It replicates over the existing connections between nodes and needs no external service. One
 * node, the loader, orders all writes. `docs/replication.md` describes the guarantees with and without `members`.
 */
export function mesh(): EngineFactory {
  return factory
}

// A message between stores is `{tsunagi_store, 1, Bytes}`. `pack-message.ts` defines the format of `Bytes`.
const TAG = atom('tsunagi_store')
const PROTOCOL_VERSION = 1
/** `{tsunagi_store, full, Reason}` is a notice of {@link Capacity}. Versions up to 0.3.0 ignore it. */
const FULL = atom('full')
/** Store messages require this connection feature. Version 0.1.0 uses a different format and does not announce it. */
const STORE_FEATURE = 'store-commit-if-stored'
const SHUTDOWN = atom('shutdown')
/** Maximum number of snapshot changes delivered per event loop turn. */
const CHANGES_PER_TURN = 2000
/** Undelivered changes keep a released table in memory, so they must outpace the snapshot that replaces it. */
const RELEASED_CHANGES_PER_TURN = 30_000
/** How long the application has to connect its node after opening a store, before the store may start alone. */
const CONNECT_GRACE_MS = 50
/** Shared by all messages, which is safe because sending copies the bytes. */
const packer = new Packer()
/** A process is idle if it uses less than this fraction of one core. */
const IDLE_CPU_FRACTION = 0.1
const LOG_BOUNDS = { entries: 65_536, bytes: 64 * 1024 * 1024 }
/** A node with `keep: 'used'` never leads, so it does not retain applied entries for followers to catch up from. */
const NO_LOG = { entries: 0, bytes: 0 }

/**
 * Drives a replica: feeds it messages, ticks and completed saves, and executes its actions. Messages and saves are
 * batched until the end of each event loop turn.
 */
export class EmbeddedStoreEngine implements StoreEngine, DataHolder {
  readonly description: string
  readonly needsQuorum: boolean
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #reader: ValueReader
  /** The process that sends and receives this store's messages. */
  readonly #process: ServiceProcess
  readonly #processName: Atom
  #stopFollowing = (): void => {}
  /** Undefined without the `directory` option. */
  readonly #storage: Storage | undefined
  readonly #changes: ChangeQueue
  readonly #calls: PendingCalls
  readonly #fetcher: ValueFetcher
  readonly #readIndex: ReadIndex
  readonly #pauses: PauseDetector
  readonly #admission: Admission
  readonly #readiness: StoreReadiness
  readonly #capacity: Capacity
  /** Undefined with `members`, where a majority has every write anyway. */
  readonly #departure: Departure | undefined
  readonly #unregister: () => void
  /** Peers that cannot share the store, and why. A warning was logged for each since it connected. */
  readonly #incompatible = new Map<string, string>()
  #openedAt = 0
  /** The last logged reason why the store is not ready. */
  #loggedMissing: string | undefined
  #isFlushDue = false
  /** A message has arrived since the last early flush: see `#flushSoon`. */
  #hasReceived = false
  #timer: Timer | undefined
  /** The last sample of this process's CPU time, in milliseconds. */
  #cpu = { at: Number.NEGATIVE_INFINITY, time: 0 }
  /** The time of the last regular tick. */
  #tickedAt = Number.NEGATIVE_INFINITY
  #isClosed = false
  #closing: Promise<void> | undefined

  /**
   * @throws OptionError; TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`; StoreError `ERR_STORE_LOCKED`; a file system
   *   error
   */
  constructor(context: EngineContext) {
    const { host, observer, options } = context
    checkOptions(context)
    this.#context = context
    this.description = `store ${context.name}`
    this.needsQuorum = options.members !== undefined
    this.#pauses = new PauseDetector(options.lease)

    const isExempt = (key: string): boolean => this.#admission.isGuarded(key)
    // A closed store frees everything.
    const canDrop = (): boolean => this.#isClosed || this.#fetcher.member !== undefined
    const rules = options.keep === 'used' ? { isExempt, canDrop } : undefined
    this.#reader = new FrozenValues(context.terms, context.clock, rules)
    this.#admission = new Admission(context, this.#reader)
    this.#processName = atom(`${context.name}.mesh`)

    this.#changes = new ChangeQueue({
      change: (change) => observer.change?.(change),
      conflict: (conflict) => observer.conflict?.(conflict),
    })

    this.#process = host.serviceHost.serve(this.#processName.name, { binaries: 'bytes' }, (message, peer) => {
      if (peer !== undefined) this.#receive(message, peer.name)
    })

    const { directory: path, members } = options
    const isDurable = path !== undefined && members?.includes(host.name) !== false
    this.#replica = this.#createReplica(isDurable)

    this.#storage = isDurable
      ? new Storage(context, path, this.#reader, this.#replica, (event) => this.#handle(event))
      : undefined

    this.#calls = new PendingCalls(context, this.#replica, (event) => this.#handle(event, true))
    this.#fetcher = new ValueFetcher(context, this.#replica, (to, message) => this.#send(to, message))
    const replica = this.#replica
    this.#readiness = new StoreReadiness(context, { replica, isReady: () => this.#isReady, wake: this.#wake })

    this.#departure =
      replica instanceof OpenReplica
        ? new Departure(context, replica, this.#storage, (event) => this.#handle(event))
        : undefined

    this.#readIndex = new ReadIndex(replica, {
      send: (to, message) => this.#send(to, message),
      supports: (peer, feature) => host.serviceHost.linkTo(atom(peer))?.supports(feature) === true,
      writeNothing: (signal, { resolve, reject }) => {
        this.#calls.submit([], { durability: 'local', signal }).then(() => resolve(), reject)
      },
    })
    this.#capacity = new Capacity(context, replica, {
      send: (to, notice) => this.#sendNotice(to, notice),
      isLoading: () => this.#storage?.isLoading === true,
    })

    try {
      if (this.#storage === undefined) this.#join()
      else this.#storage.open(() => this.#join())
    } catch (error) {
      this.#capacity.close()
      this.#process.end(SHUTDOWN)
      throw error
    }

    this.#unregister = host.serviceHost.data.add(this)
  }

  get hasCaughtUp(): boolean {
    return this.#readiness.hasCaughtUp
  }

  handOver(): HandoverState {
    return this.#departure?.handOver() ?? 'done'
  }

  get size(): number {
    return this.#replica.table.size
  }

  get isCurrent(): boolean {
    return this.#changes.isEmpty
  }

  read(key: string): Entry | undefined {
    return this.#replica.read(key)
  }

  entries(): Iterable<readonly [string, Entry]> {
    return this.#replica.table.entries()
  }

  get opening(): PendingOpen['wait'] | undefined {
    return this.#opening?.wait
  }

  /** Set while this node is waiting for its directory, and so has not joined the store yet. */
  get #opening(): PendingOpen | undefined {
    return this.#storage?.opening
  }

  finishLoading(): boolean {
    return this.#storage?.finishLoading() === true
  }

  async fetch(key: string, options: WaitOptions = {}): Promise<void> {
    this.#checkOpen()
    return this.#fetcher.fetch(key, options)
  }

  async catchUp(signal: AbortSignal, isStrict = false): Promise<void> {
    if (this.#opening !== undefined) await this.#opening.wait({ signal })
    this.#checkOpen()
    const caughtUp = deferred()
    this.#readIndex.add(signal, isStrict, caughtUp)
    this.#flush()
    return caughtUp.promise
  }

  get isRejoining(): boolean {
    return this.#replica.isTransferringState || this.#pauses.wasRecentlyPaused(this.#context.clock.now())
  }

  async ready(given: ReadyOptions = {}): Promise<void> {
    const options = this.#opening === undefined ? given : await this.#opening.wait(given)
    await this.#readiness.wait(options)
    this.#checkOpen()
  }

  /** The replica is ready, and its changes have been delivered. */
  get #isReady(): boolean {
    return this.#replica.ready && this.#changes.isEmpty
  }

  async submit(command: Command, given: SubmitOptions = {}): Promise<Applied> {
    const options = this.#opening === undefined ? given : await this.#opening.wait(given)
    this.#checkOpen()
    options.signal?.throwIfAborted()
    const writes = this.#calls.encode(command)
    // The leader checks guarded writes. A remote leader does so when it receives them.
    if (this.#replica.acceptsWrites) await this.#admission.admitOwn(command)
    this.#checkOpen()
    return this.#calls.submit(writes, options)
  }

  async increment(key: string, by: number, given: Lifetime & SubmitOptions): Promise<number | undefined> {
    const options = this.#opening === undefined ? given : await this.#opening.wait(given)
    this.#checkOpen()
    return this.#calls.increment(key, by, options)
  }

  async lease(key: string, given: LeaseOptions = {}): Promise<LeaseOutcome> {
    const options = this.#opening === undefined ? given : await this.#opening.wait(given)
    this.#checkOpen()
    return this.#calls.lease(key, options)
  }

  /** Tokens start with the epoch, which only the loader can raise. On other nodes, this method does nothing. */
  async raiseFence(floor: number): Promise<void> {
    await this.ready()
    const replica = this.#replica
    const epoch = Math.floor(floor / toFencingToken({ epoch: 1, sequence: 0 }))
    if (replica.acceptsWrites && replica.leaderTerm.epoch <= epoch) this.#handle(() => replica.startTerm(epoch))
    await this.ready()
  }

  status(): EngineStatus {
    const { leader, leaderTerm, table, nodes } = this.#replica
    const role = this.#opening === undefined ? this.#replica.role : 'joining'
    const missing = this.#opening?.reason ?? this.#replica.missing
    const isClosed = this.#isClosed
    return {
      role: isClosed ? 'closed' : role,
      loader: isClosed ? undefined : leader,
      epoch: leaderTerm.epoch,
      sequence: table.lastApplied.sequence,
      nodes: isClosed ? [] : [this.#context.host.name, ...nodes],
      size: table.size,
      bytes: table.bytes,
      missing: isClosed ? undefined : missing,
      full: isClosed ? undefined : this.#replica.full,
      excluded: Array.from(this.#incompatible, ([node, reason]) => ({ node, reason })),
    }
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    this.#unregister()
    const handover = this.#departure?.finish()
    if (handover !== undefined) await handover

    this.#stopFollowing()
    this.#timer?.cancel()
    const now = this.#context.clock.now()
    this.#replica.flush(now)
    this.#replica.close()
    this.#executeActions()
    this.#isClosed = true
    this.#calls.close(this.#closedError())
    this.#fetcher.close(this.#closedError())
    this.#readiness.close()
    this.#capacity.close()
    this.#readIndex.close(this.#closedError())
    this.#process.end(SHUTDOWN)
    await this.#storage?.close()
  }

  /** Joins the other nodes. */
  #join(): void {
    const { clock, host } = this.#context
    this.#openedAt = clock.now()
    const exits = new ExitWatcher(host.serviceHost, this.#replica, (event) => this.#handle(event))
    const connected = (peer: Atom): void => {
      exits.connected(peer)
      const link = host.serviceHost.linkTo(peer)
      if (link?.supports(STORE_FEATURE)) this.#handle(() => this.#replica.peerUp(peer.name))
    }

    this.#stopFollowing = host.serviceHost.follow({
      up: connected,
      greeted: connected,
      down: (peer) => {
        exits.disconnected(peer)
        this.#incompatible.delete(peer.name)
        this.#handle((now) => this.#replica.peerDown(peer.name, now))
      },
    })

    this.#scheduleTick(0)
  }

  #createReplica(durable: boolean): Replica {
    const { clock, host, options, trusts, wallClock } = this.#context
    const { storeRequests, storeRequestBytes, storeLeases } = host.serviceHost.limits
    const { maxEntries, maxBytes } = options
    const wall = Math.floor(wallClock())
    const replicaOptions: ReplicaOptions = {
      self: host.name,
      client: `${host.name}#${randomUUID()}`,
      loader: options.loader,
      lag: options.lag,
      heartbeat: options.heartbeat,
      lease: options.lease,
      wallOffset: () => wallClock() - clock.now(),
      durable,
      bounds: options.keep === 'used' ? NO_LOG : LOG_BOUNDS,
      limits: { requests: storeRequests, requestBytes: storeRequestBytes, leases: storeLeases },
      reader: this.#reader,
      cache:
        maxEntries === undefined && maxBytes === undefined
          ? undefined
          : {
              maxEntries: maxEntries ?? Number.POSITIVE_INFINITY,
              maxBytes: maxBytes ?? Number.POSITIVE_INFINITY,
              isExempt: (key) => this.#admission.isGuarded(key),
            },
      trusts: (key, peer) => !this.#admission.isGuarded(key) || trusts?.(peer) !== false,
      // The random part makes it unique even if the clock was set back.
      incarnation: Math.max(1, wall) * 1024 + randomInt(1024),
    }
    const sources: DataSources = {
      awaitsPeers: (since) => this.#readiness.awaitsPeers(since),
      awaitsDirectories: (orphanedAt) => this.#storage?.awaitsDirectories(orphanedAt) === true,
    }
    return options.members === undefined
      ? new OpenReplica({ ...replicaOptions, openedAt: Math.max(0, wall), sources }, undefined)
      : new VoterReplica({ ...replicaOptions, members: options.members }, undefined)
  }

  // Events

  /** Runs a function that changes the replica. `own` is true if a local caller triggered it. */
  #handle(event: (now: number) => void, own = false): void {
    if (this.#isClosed || this.#opening !== undefined) return
    const now = this.#context.clock.now()
    event(now)
    this.#executeActions()
    this.#flushSoon(own)
    const { ticks } = this.#replica
    if (!ticks.isSlow || this.#isQuiet(now)) return
    this.#scheduleTick(ticks.next(now, false))
  }

  /** Whether no deadline can expire before the next heartbeat. */
  #isQuiet(now: number): boolean {
    return this.#calls.isIdle && this.#fetcher.isIdle && this.#replica.isQuiet(now)
  }

  /**
   * Requests are normally flushed at the end of the event loop turn. The first local request after an incoming message
   * is flushed earlier, which speeds up code that writes in a loop. Only that one request is, because such a loop would
   * otherwise starve the event loop.
   */
  #flushSoon(own = false): void {
    if (this.#isFlushDue) return
    this.#isFlushDue = true
    if (own && this.#hasReceived) {
      this.#hasReceived = false
      nextTick(this.#flush)
    } else nextTurn(this.#flush)
  }

  readonly #flush = (): void => {
    this.#isFlushDue = false
    if (this.#isClosed) return
    this.#changes.deliver(this.#replica.outdated.isReleased ? RELEASED_CHANGES_PER_TURN : CHANGES_PER_TURN)
    const now = this.#context.clock.now()
    this.#pauses.tick(now)
    this.#replica.flush(now)
    this.#executeActions()
    this.#readIndex.advance()
    if (this.#replica.busy || !this.#changes.isEmpty) this.#flushSoon()
    if (this.#changes.isEmpty) this.#storage?.changesDelivered()
    this.#capacity.turnEnded()
    this.#readiness.turnEnded(!this.#changes.isEmpty)
  }

  #scheduleTick(delay: number): void {
    this.#timer?.cancel()
    this.#timer = this.#context.clock.after(delay, () => this.#handle((now) => this.#tickRegularly(now, delay === 0)))
  }

  #tickRegularly(now: number, isFirst = false): void {
    this.#tickedAt = now
    this.#tick(now)
    this.#replica.reportReads()
    this.#calls.tick(now)
    this.#fetcher.tick(now)
    this.#capacity.tick(now)
    if (now - this.#openedAt >= 2 * this.#context.options.heartbeat) this.#logMissing()
    const isQuiet = !isFirst && this.#isQuiet(now) && this.#isLoopIdle(now)
    const next = this.#replica.ticks.tick(now, isQuiet, this.#replica.acceptsWrites)
    this.#scheduleTick(isFirst ? Math.min(CONNECT_GRACE_MS, next) : next)
  }

  /**
   * Whether ticks can slow down. Frequent ticks are needed to detect a blocked event loop, but a process that uses
   * almost no CPU cannot be blocked for long. Event loop utilization is a worse signal, because it also rises when
   * other processes compete for the CPU.
   */
  #isLoopIdle(now: number): boolean {
    const before = this.#cpu
    const { user, system } = process.cpuUsage()
    this.#cpu = { at: now, time: (user + system) / 1000 }
    return this.#cpu.time - before.time < IDLE_CPU_FRACTION * (now - before.at)
  }

  /** An idle follower ticks when a heartbeat arrives, which saves a timer wakeup. */
  #tickWithHeartbeat(now: number): void {
    const { acceptsWrites, ticks } = this.#replica
    if (!ticks.isSlow || acceptsWrites || now - this.#tickedAt < 0.7 * this.#context.options.heartbeat) return
    this.#tickRegularly(now)
  }

  readonly #wake = (): void => this.#handle((now) => this.#tick(now))

  #tick(now: number): void {
    this.#replica.tick(now, now - this.#openedAt >= CONNECT_GRACE_MS && this.#context.host.serviceHost.isAlone)
  }

  /** Logs why the store is not ready, whenever the reason changes. */
  #logMissing(): void {
    const { missing } = this.#replica
    if (missing === this.#loggedMissing) return
    this.#loggedMissing = missing
    const { logger, name } = this.#context
    if (missing !== undefined) logger.warn({ store: name }, `store ${name} is not ready: ${missing}`)
  }

  #receive(message: Term, peer: string): void {
    if (this.#isClosed) return
    if (!isTuple(message) || message.length !== 3 || message[0] !== TAG) return

    const bytes = message[2]
    const link = this.#context.host.serviceHost.linkTo(atom(peer))
    if (!(bytes instanceof Uint8Array) || link === undefined) return
    if (message[1] === FULL) return this.#capacity.noticeReceived(peer, bytes)
    if (message[1] === ANNOUNCEMENT) {
      const mismatch = describeMismatch(MESH_IDENTITY, unpackIdentity(bytes) ?? MESH_IDENTITY)
      if (mismatch !== undefined) this.#exclude(peer, mismatch, 'error')
    }
    if (message[1] !== PROTOCOL_VERSION) return
    if (!link.supports(STORE_FEATURE)) {
      return this.#exclude(
        peer,
        `its version of Tsunagi is too old: update ${peer} to 0.2.0 first, and then to this version`,
      )
    }

    let unpacked: Message
    try {
      unpacked = unpackMessage(bytes, this.#reader)
    } catch (error) {
      if (!(error instanceof PackError)) throw error
      return this.#exclude(peer, `it sent an invalid message: ${error.message}`)
    }

    if (unpacked.kind === 'value-request') return this.#fetcher.answer(peer, unpacked)
    if (unpacked.kind === 'value-answer') return this.#fetcher.answerReceived(peer, unpacked)
    if (isReadMessage(unpacked)) return this.#handle(() => this.#readIndex.receive(peer, unpacked))

    this.#hasReceived = true
    this.#handle((now) => {
      if (unpacked.kind !== 'submit') {
        this.#readiness.received(unpacked, now)
        this.#replica.receive(peer, unpacked, now)
        // The peer may have reopened its store with different options.
        if (unpacked.kind === 'hello' && this.#replica.peers.has(peer)) this.#incompatible.delete(peer)
        return this.#tickWithHeartbeat(now)
      }

      const requests = unpacked.requests.filter((request) => !this.#admission.hasGuardedKey(request))
      if (requests.length > 0) this.#replica.receive(peer, { kind: 'submit', requests }, now)
      if (requests.length === unpacked.requests.length || !this.#replica.acceptsWrites) return

      for (const request of unpacked.requests) {
        if (this.#admission.hasGuardedKey(request)) void this.#admit(peer, request)
      }
    })
  }

  /** Passes a request with guarded keys to the replica, or refuses it. */
  async #admit(peer: string, request: Request): Promise<void> {
    const refusal = await this.#admission.checkPeerRequest(request, peer)
    if (refusal !== undefined) return this.#send(peer, { kind: 'refused', request: request.request, ...refusal })
    this.#handle((now) => this.#replica.receive(peer, { kind: 'submit', requests: [request] }, now))
  }

  // Actions

  #executeActions(): void {
    const replica = this.#replica
    while (replica.actions.length > 0) {
      const { actions } = replica
      replica.actions = []
      for (const action of actions) this.#execute(action)
    }
    this.#storage?.start()
  }

  #execute(action: Action): void {
    switch (action.kind) {
      case 'send':
        return this.#send(action.to, action.message)
      case 'save':
        return this.#storage?.add(action)
      case 'settled':
        return this.#calls.settled(action.request, action.outcome, action.written)
      case 'refused':
        return this.#calls.refused(action.request, action)
      case 'lease':
        return this.#calls.leaseAnswered(action.request, action.verdict)
      case 'lease-lost':
        return this.#calls.leaseLost(action.request)
      case 'change':
        this.#fetcher.changed(action.change.key)
        return this.#changes.add(action)
      case 'replaced':
      case 'conflict':
        return this.#changes.add(action)
      case 'leader':
        return this.#context.observer.loader?.(action.name)
      case 'wake':
        this.#context.clock.after(action.delay, this.#wake)
        return
      case 'incompatible':
        this.#exclude(action.peer, action.reason)
    }
  }

  #send(to: string, message: Message): void {
    const link = this.#context.host.serviceHost.linkTo(atom(to))
    if (link === undefined) return

    try {
      const bytes = packMessage(message, packer)
      link.send.sendToName(this.#process.pid, this.#processName, tuple(TAG, PROTOCOL_VERSION, bytes))
    } catch (error) {
      if (!(error instanceof TsunagiError)) throw error
      // The peer cannot use later messages without this one, so the replica treats it as disconnected, and then
      // connects again.
      const { logger, name } = this.#context
      logger.warn({ err: error, node: to }, `store ${name}: a message to ${to} could not be sent: ${error.message}`)
      this.#handle((now) => this.#replica.peerDown(to, now))

      this.#context.clock.after(this.#context.options.heartbeat, () => {
        if (this.#context.host.serviceHost.isConnected(atom(to))) this.#handle(() => this.#replica.peerUp(to))
      })
    }
  }

  #sendNotice(to: string, notice: Uint8Array): void {
    const link = this.#context.host.serviceHost.linkTo(atom(to))
    try {
      link?.send.sendToName(this.#process.pid, this.#processName, tuple(TAG, FULL, notice))
    } catch (error) {
      // A link that cannot take a notice fails the next message too, and the peer is then treated as disconnected.
      if (!(error instanceof TsunagiError)) throw error
    }
  }

  /** Treats an incompatible node as disconnected, and logs the reason once per connection. */
  #exclude(peer: string, reason: string, level: 'warn' | 'error' = 'warn'): void {
    const { logger, name } = this.#context
    if (!this.#incompatible.has(peer)) {
      this.#incompatible.set(peer, reason)
      logger[level]({ node: peer }, `store ${name}: ${peer} cannot share this store: ${reason}`)
    }
    this.#handle((now) => this.#replica.peerDown(peer, now))
  }

  #checkOpen(): void {
    if (this.#isClosed) throw this.#closedError()
  }

  #closedError(): TsunagiError {
    return new TsunagiError('ERR_CLOSED', `the store ${this.#context.name} is closed`)
  }
}

function checkOptions({ host, options }: EngineContext): void {
  const { directory, keep, loader, members, heartbeat, lease } = options
  if (lease < 3 * heartbeat) throw new OptionError('lease', lease, 'at least three heartbeats')

  if (keep === 'used') {
    const needed =
      "keep: 'used' requires the `members` option, listing the nodes that keep all values but not this node"
    if (members?.includes(host.name) !== false) throw new OptionError('keep', keep, '', needed)
    const noDirectory = "keep: 'used' and `directory` are mutually exclusive: only members keep values on disk"
    if (directory !== undefined) throw new OptionError('keep', keep, '', noDirectory)
  }

  if (members === undefined || loader === undefined) return
  for (const name of loader) {
    if (!members.includes(name)) throw new OptionError('loader', name, 'one of the members')
  }
}
