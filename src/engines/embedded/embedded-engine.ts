import type { Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { PauseDetector } from '../../base/pause-detector.ts'
import { nextTick } from '../../base/timers.ts'
import { nextTurn } from '../../base/turn.ts'
import { deferred, type WaitOptions } from '../../base/wait.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { ReadinessSource } from '../../node/readiness.ts'
import type {
  Applied,
  Command,
  EngineContext,
  EngineFactory,
  EngineIncrementOptions,
  EngineStatus,
  Entry,
  LeaseOptions,
  LeaseOutcome,
  ReadyOptions,
  StoreEngine,
  SubmitOptions,
} from '../../store/engine/engine.ts'
import type { StorePlacements } from '../../store/engine/placement.ts'
import { StoreError } from '../../store/engine/store-error.ts'
import { ValueDecoder } from '../../store/engine/stored-entry.ts'
import { toFencingToken, type Version } from '../../store/engine/version.ts'
import { Admission, isGuarded } from './admission.ts'
import { Capacity } from './capacity.ts'
import { ChangeQueue } from './change-queue.ts'
import { createReplica } from './create-replica.ts'
import { Departure } from './departure.ts'
import { DiskQuota } from './disk/disk-quota.ts'
import { Storage } from './disk/storage.ts'
import { logLoaderChange, logYield } from './event-log.ts'
import { createSecret } from './incarnation.ts'
import { type LifecycleHost, StoreLifecycle } from './lifecycle.ts'
import { PeerChannel } from './peer-channel.ts'
import { PendingRequests } from './pending-requests.ts'
import { isReadMessage, ReadIndex } from './read-index.ts'
import { ReadyWaiters } from './ready-waiters.ts'
import type { ReplicaAction } from './replication/log/actions.ts'
import { CLEAR_MARKER } from './replication/log/log.ts'
import type { ReplicaMessage, Request } from './replication/log/messages.ts'
import { withoutSizeRecords } from './replication/log/size-records.ts'
import type { Replica } from './replication/raft/replica.ts'
import { StandInRequests } from './stand-in-requests.ts'
import { standInsOf } from './stand-ins.ts'
import { warnIfClockStands } from './standing-clock.ts'
import { StoreFounder } from './store-founder.ts'
import { Ticker, type TickerHost } from './ticker.ts'
import { ValueFetcher } from './value-fetcher.ts'

/** The engine has no options, so all callers share one factory. */
const factory: EngineFactory = Object.freeze<EngineFactory>({
  name: 'mesh',
  isEmbedded: true,
  open: (context) => new EmbeddedStoreEngine(context),
})

/**
 * The default engine. It replicates over the existing connections between nodes and needs no external service. One
 * node, the loader, orders all writes. `docs/guarantees/stores.md` has its guarantees.
 */
export function mesh(): EngineFactory {
  return factory
}

/** Lets a node keep its peers' stores while its application has not opened them: see `stand-ins.ts`. */
export function provideStandIns(host: LocalNode, placements: StorePlacements): void {
  standInsOf(host).provide(placements, (context) => new EmbeddedStoreEngine(context, true))
}

/** Maximum number of snapshot changes delivered per event loop turn. */
const CHANGES_PER_TURN = 2000

/**
 * Drives a replica: feeds it messages, ticks and completed saves, and executes its actions. Messages and saves are
 * batched until the end of each event loop turn.
 */
export class EmbeddedStoreEngine implements StoreEngine, ReadinessSource {
  readonly description: string
  readonly needsQuorum: boolean
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #founder: StoreFounder
  readonly #lifecycle: StoreLifecycle
  readonly #channel: PeerChannel
  /** Undefined without the `directory` option. */
  readonly #storage: Storage | undefined
  readonly #changes: ChangeQueue
  readonly #requests: PendingRequests
  readonly #fetcher: ValueFetcher
  readonly #readIndex: ReadIndex
  readonly #pauses: PauseDetector
  readonly #admission: Admission
  readonly #waiters: ReadyWaiters
  readonly #capacity: Capacity
  readonly #quota: DiskQuota
  readonly #ticker: Ticker
  readonly #departure: Departure
  readonly #standIns: StandInRequests
  #stopWaitingForGate: (() => void) | undefined
  #isFlushDue = false
  #hasSaidBye = false
  /** A message has arrived since the last early flush: see `#flushSoon`. */
  #hasReceived = false
  #fakeClockCheck: Timer | undefined
  #closing: Promise<void> | undefined
  #released: Promise<void> | undefined

  /**
   * @throws OptionError; TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`; StoreError `ERR_STORE_LOCKED`; a file system
   *   error
   */
  constructor(context: EngineContext, isStandIn = false) {
    const { host, observer, options } = context
    this.#context = context
    this.description = `store ${context.name}`
    this.needsQuorum = options.members !== undefined
    this.#pauses = new PauseDetector(options.lease)

    const isExempt = (key: string): boolean => isGuarded(context, key)
    // A closed store frees everything.
    const canDrop = (): boolean => this.#isClosed || this.#fetcher.member !== undefined
    const rules = options.keep === 'used' ? { isExempt, canDrop } : undefined
    const reader = new ValueDecoder(context.terms, context.clock, rules)
    const secret = createSecret()
    const replica = createReplica(context, reader, secret)
    this.#replica = replica
    const standInClosed = standInsOf(host).abort(context.name)
    this.#admission = new Admission(context, reader)
    this.#changes = new ChangeQueue((change) => observer.change?.(change))

    this.#ticker = new Ticker(context.clock, replica, this.#tickerHost())
    this.#lifecycle = new StoreLifecycle(replica, this.#lifecycleHost(), context.clock.now())
    this.#standIns = new StandInRequests(context, replica, this.#lifecycle)
    this.#waiters = new ReadyWaiters(context, this.#lifecycle, replica)
    this.#channel = new PeerChannel(context, replica, {
      handle: (event) => this.#handle(event),
      checkLock: () => this.#storage?.checkLock(),
      connected: () => this.#handle((now) => this.#standIns.update(now)),
      wasPaused: () => this.#pauses.wasRecentlyPaused(context.clock.now()),
      received: (peer, message) => this.#receive(peer, message),
      noticeReceived: (peer, kind, notice) =>
        (kind === 'full' ? this.#capacity : this.#quota).noticeReceived(peer, notice),
    })
    this.#quota = new DiskQuota(context, replica, (to, notice) => this.#channel.sendNotice(to, 'quota', notice))
    if (replica.options.durable) {
      this.#storage = new Storage(context, options.directory as string, replica, {
        handle: (event) => this.#handle(event),
        saved: (id) => this.#saved(id),
        pending: (reason, obstacle) => this.#lifecycle.directoryPending(reason, obstacle, context.clock.now()),
        measured: (limit, directory) => this.#isClosed || this.#quota.measured(limit, directory),
        opened: () => this.#join(),
      })
    }

    const handleOwn = (event: (now: number) => void): void => this.#handle(event, true)
    this.#requests = new PendingRequests(context, replica, handleOwn, (signal) => this.catchUp(signal))
    this.#fetcher = new ValueFetcher(context, replica, (to, message) => this.#channel.send(to, message))
    this.#readIndex = new ReadIndex(replica, (to, message) => this.#channel.send(to, message))
    this.#capacity = new Capacity(context, replica, {
      send: (to, notice) => this.#channel.sendNotice(to, 'full', notice),
      isLoading: () => this.#storage?.isLoading === true || !this.#changes.isEmpty,
    })

    this.#founder = new StoreFounder(context, replica, this.#lifecycle, {
      isStandIn,
      handle: (event) => this.#handle(event),
      diskObstacle: () => this.#storage?.foundingObstacle,
    })

    this.#departure = new Departure(context, replica, {
      lifecycle: this.#lifecycle,
      standIns: this.#standIns,
      handle: (event) => this.#handle(event),
      until: (isMet) => this.#waiters.until(isMet),
      trackWrites: () => this.#requests.trackWrites(),
      closeNow: () => this.#closeReplica(),
      exitNotices: () => this.#channel.exitNotices(secret),
      flushLinks: () => this.#channel.flushBeforeExit(),
    })

    try {
      this.#open(standInClosed)
    } catch (error) {
      this.#founder.close()
      this.#capacity.close()
      this.#channel.close()
      throw error
    }

    if (!isStandIn) internalsOf(host).readiness.add(this)
    this.#departure.start()
  }

  get hasCaughtUp(): boolean {
    return this.#lifecycle.hasCaughtUp(this.#context.clock.now())
  }

  get awaited(): readonly string[] {
    return this.#lifecycle.awaited
  }

  get problem(): string | undefined {
    const { lineage, options } = this.#replica
    const isNeeded = !this.needsQuorum && options.cache === undefined && !this.hasCaughtUp
    return lineage.split ?? (isNeeded ? this.#lifecycle.missing : undefined)
  }

  get failure(): StoreError | undefined {
    const { split } = this.#replica.lineage
    if (split === undefined) return undefined
    const what = `the store ${this.#context.name} is split, and stores never merge`
    const remedy = this.#storage?.splitRemedy ?? 'Its copy is in memory: restart this node to discard it'
    return new StoreError('ERR_STORE_SPLIT', `${what}: ${split}. ${remedy}`)
  }

  get lastFence(): number {
    return toFencingToken(this.#replica.table.lastApplied)
  }

  /** If the store has no loader, all members stay ready, so that they can still serve reads. */
  get quorumProblem(): string | undefined {
    return this.needsQuorum && this.#replica.loader !== undefined ? this.#replica.diskRefusal?.message : undefined
  }

  get size(): number {
    return this.#replica.table.size
  }

  get hasData(): boolean {
    // A write can complete before this node's promotion, and its caller may then read synchronously.
    return (
      this.opening === undefined &&
      this.#changes.isEmpty &&
      (this.#replica.status.isCurrent || this.#replica.status.ready)
    )
  }

  get isCurrent(): boolean {
    return this.#changes.isEmpty
  }

  read(key: string): Entry | undefined {
    return this.#isHidden ? undefined : this.#replica.read(key)
  }

  peek(key: string): Entry | undefined {
    return this.#isHidden ? undefined : this.#replica.table.read(key)
  }

  entries(): Iterable<readonly [string, Entry]> {
    return this.#isHidden ? [] : withoutSizeRecords(this.#replica.table.entries())
  }

  get opening(): StoreEngine['opening'] {
    return this.#lifecycle.phase === 'opening' ? this.#waiters.opened : undefined
  }

  /** The data may be another cluster's, or belongs to a history that the store has not continued. */
  get #isHidden(): boolean {
    return this.#replica.lineage.holdReason !== undefined || this.#replica.lineage.split !== undefined
  }

  get #isClosed(): boolean {
    return this.#lifecycle.phase === 'closed'
  }

  finishLoading(): boolean {
    return this.#storage?.finishLoading() === true
  }

  async fetch(key: string, options: WaitOptions = {}): Promise<void> {
    this.#checkOpen()
    return this.#fetcher.fetch(key, options)
  }

  async catchUp(signal: AbortSignal): Promise<void> {
    if (this.opening !== undefined) await this.opening({ signal })
    this.#checkOpen()
    const caughtUp = deferred()
    this.#readIndex.add(signal, caughtUp)
    this.#flush()
    return caughtUp.promise
  }

  async ready(given: ReadyOptions = {}): Promise<void> {
    const options = this.opening === undefined ? given : await this.opening(given)
    await this.#waiters.ready(options)
    this.#checkOpen()
  }

  async submit(command: Command, given: SubmitOptions = {}): Promise<Applied> {
    const options = this.opening === undefined ? given : await this.opening(given)
    this.#checkOpen()
    options.signal?.throwIfAborted()
    const writes = this.#requests.encode(command)
    // The leader checks guarded writes. A remote leader does so when it receives them.
    if (this.#replica.acceptsWrites && writes.some(({ key }) => isGuarded(this.#context, key))) {
      await this.#admission.admitOwn(command)
      this.#checkOpen()
    }
    return await this.#requests.submit(writes, options, undefined, command.kind === 'put' && command.isComputed)
  }

  /** It is not `async`, because that would let a later `submit` resolve first. */
  increment(key: string, by: number, options: EngineIncrementOptions): Promise<number | undefined> {
    if (this.opening !== undefined) return this.opening(options).then((rest) => this.increment(key, by, rest))
    return this.#isClosed ? Promise.reject(this.#closedError()) : this.#requests.increment(key, by, options)
  }

  async lease(key: string, given: LeaseOptions = {}): Promise<LeaseOutcome> {
    const options = this.opening === undefined ? given : await this.opening(given)
    this.#checkOpen()
    return this.#requests.lease(key, options)
  }

  async invalidateLeases(namespace: string, options: SubmitOptions): Promise<Version> {
    return (await this.submit({ kind: 'delete', key: CLEAR_MARKER + namespace }, options)).version
  }

  /** Only the loader can raise the fence base. On other nodes, this method does nothing. */
  async raiseFence(floor: number): Promise<void> {
    await this.ready()
    const replica = this.#replica
    if (replica.acceptsWrites) this.#handle(() => replica.election.raiseFence(floor))
    await this.ready()
  }

  get id(): string | undefined {
    return this.#replica.storeId
  }

  status(): EngineStatus {
    const { loader, table, nodes } = this.#replica
    const role = this.opening === undefined ? this.#replica.status.role : 'joining'
    const isClosed = this.#isClosed
    return {
      role: isClosed ? 'closed' : role,
      loader: isClosed ? undefined : loader,
      epoch: Math.max(this.#replica.leaderTerm.epoch, table.lastApplied.epoch),
      sequence: table.lastApplied.sequence,
      // The `exit` event closes the replica first, and `announceCleanExit` must still see which nodes have the data.
      nodes: isClosed && this.#closing !== undefined ? [] : [this.#context.host.name, ...nodes],
      voters: isClosed ? [] : this.#replica.voters.describe(),
      size: table.size,
      bytes: table.bytes,
      missing: isClosed
        ? undefined
        : (this.#lifecycle.missing ?? (this.opening ? undefined : this.#replica.status.absentLoader?.message)),
      full: isClosed ? undefined : (this.#replica.full ?? this.#quota.full),
      excluded: Array.from(this.#channel.excluded, ([node, reason]) => ({ node, reason })),
    }
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    const { clock, host } = this.#context
    internalsOf(host).readiness.delete(this)
    this.#lifecycle.close(clock.now(), internalsOf(host).shutdown.confirmMs)
    if (!this.#isClosed) {
      this.#executeActions()
      this.#ticker.schedule(0)
      await this.#waiters.closed()
    }

    if (!this.#hasSaidBye) this.#replica.flush(clock.now())
    await this.abort()
  }

  /** Closes without moving the vote. Only the directory is released asynchronously. */
  abort(): Promise<void> {
    if (this.#released !== undefined) return this.#released
    this.#stopWaitingForGate?.()
    this.#closeReplica()
    this.#departure.close()
    this.#founder.close()
    this.#fakeClockCheck?.cancel()
    this.#capacity.close()
    this.#quota.close()
    this.#channel.close()
    this.#released = this.#storage?.close() ?? Promise.resolve()
    return this.#released
  }

  /** Ends this incarnation for good, and only then says `bye`, which its peers take as proof of that. Idempotent. */
  #closeReplica(): void {
    if (this.#hasSaidBye) return
    this.#hasSaidBye = true
    this.#lifecycle.abort()
    this.#ticker.stop()
    this.#departure.update()
    this.#replica.close()
    this.#executeActions()
    this.#requests.close(this.#closedError())
    this.#fetcher.close(this.#closedError())
    this.#readIndex.close(this.#closedError())
    this.#waiters.check()
  }

  /** Opens the directory, if any, once the node has found no incompatible peer, and its stand-in has closed. */
  #open(standInClosed: Promise<void> | undefined): void {
    const { clock, host } = this.#context
    const { versionGate } = internalsOf(host)
    const open = (isLate: boolean): void => (this.#storage === undefined ? this.#join() : this.#storage.open(isLate))
    if (standInClosed !== undefined) {
      this.#lifecycle.directoryPending('it is still taking over from its stand-in', 'loading', clock.now())
      return void standInClosed.then(() => this.#isClosed || open(true))
    }
    // A store in memory has no files to change, and waits for the same peers before it is founded.
    if (this.#storage === undefined || versionGate.isOpen) return open(false)

    this.#stopWaitingForGate = versionGate.wait(
      () => open(true),
      (problem) => this.#lifecycle.directoryPending(problem, problem ? 'version' : 'loading', clock.now()),
    )
  }

  /** Joins the other nodes. */
  #join(): void {
    this.#lifecycle.opened(this.#context.clock.now())
    this.#executeActions()
    this.#channel.join()
    this.#ticker.schedule(0)
    this.#waiters.check()
    this.#fakeClockCheck = warnIfClockStands(this.#context, () => this.#lifecycle.isReady)
  }

  #lifecycleHost(): LifecycleHost {
    const { clock: nodeClock, initialDiscovery, shutdown } = internalsOf(this.#context.host)
    const { clock } = this.#context
    // The clocks differ only in tests: see `FakeTime.heartbeats`.
    const toNodeTime = (time: number): number => (clock === nodeClock ? time : time - clock.now() + nodeClock.now())
    return {
      ...this.#context,
      peers: internalsOf(this.#context.host),
      onLoss: () => shutdown.cutShort('stores were not handed over', [this.#context.name]),
      changes: this.#changes,
      openQuestions: (since) => initialDiscovery.openQuestions(toNodeTime(since), this.#ticker.wake),
      isCutOff: () => initialDiscovery.bootstrap.isCutOff,
    }
  }

  #tickerHost(): TickerHost {
    return {
      handle: (event) => this.#handle(event),
      tick: (now) => {
        this.#lifecycle.tick(now)
        this.#storage?.tick(now)
      },
      maintain: (now) => {
        this.#replica.reportReads()
        this.#requests.tick(now)
        this.#fetcher.tick(now)
        this.#capacity.tick(now)
        this.#quota.update()
        this.#departure.update()
        this.#standIns.update(now)
      },
      isQuiet: (now) => this.#requests.isIdle && this.#fetcher.isIdle && this.#replica.isQuiet(now),
      keepsProcessAlive: () => this.#lifecycle.phase === 'closing',
    }
  }

  // Events

  /** Runs a function that changes the replica. `own` is true if a local caller triggered it. */
  #handle(event: (now: number) => void, own = false): void {
    if (this.#isClosed || this.opening !== undefined) return
    const now = this.#context.clock.now()
    event(now)
    this.#executeActions()
    this.#flushSoon(own)
    this.#ticker.eventHandled(now)
  }

  /** A save already covers a whole batch, so its acknowledgments gain nothing by waiting for the end of the turn. */
  #saved(id: number): void {
    if (!this.#isFlushDue) nextTick(this.#flush)
    this.#isFlushDue = true
    this.#handle((now) => this.#replica.saved(id, now))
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
    this.#changes.deliver(CHANGES_PER_TURN)
    const now = this.#context.clock.now()
    this.#pauses.tick(now)
    this.#storage?.checkLock()
    this.#lifecycle.advance(now)
    this.#founder.update()
    this.#replica.flush(now)
    this.#executeActions()
    this.#readIndex.advance()
    if (this.#replica.busy || !this.#changes.isEmpty) this.#flushSoon()
    this.#capacity.turnEnded()
    this.#requests.keepProcessAlive()
    this.#waiters.check(!this.#changes.isEmpty)
    this.#departure.turnEnded()
  }

  #receive(peer: string, message: ReplicaMessage): void {
    if (message.kind === 'value-request') return this.#fetcher.answer(peer, message)
    if (message.kind === 'value-answer') return this.#fetcher.answerReceived(peer, message)
    if (isReadMessage(message)) return this.#handle((now) => this.#readIndex.receive(peer, message, now))
    // A frozen process must not greet anyone with the id of a directory that it has lost.
    if (message.kind === 'hello') this.#storage?.checkLock()

    this.#hasReceived = true
    this.#handle((now) => {
      if (message.kind !== 'submit') {
        this.#waiters.received(message, now)
        this.#replica.receive(peer, message, now)
        return this.#ticker.messageReceived(now)
      }

      const requests = message.requests.filter((request) => !this.#admission.hasGuardedKey(request))
      if (requests.length > 0) this.#replica.receive(peer, { kind: 'submit', requests }, now)
      if (requests.length === message.requests.length || !this.#replica.acceptsWrites) return

      for (const request of message.requests) {
        // Later requests overtake one that is being checked, which must not count against it.
        if (this.#admission.hasGuardedKey(request)) void this.#admit(peer, { ...request, isResent: false })
      }
    })
    if (message.kind === 'hello' && this.#replica.peers.has(peer)) this.#quota.announceTo(peer)
  }

  /** Passes a request with guarded keys to the replica, or refuses it. */
  async #admit(peer: string, request: Request): Promise<void> {
    const refusal = await this.#admission.checkPeerRequest(request, peer)
    if (refusal !== undefined) this.#channel.send(peer, { kind: 'refused', request: request.request, ...refusal })
    else this.#handle((now) => this.#replica.receive(peer, { kind: 'submit', requests: [request] }, now))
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

  #execute(action: ReplicaAction): void {
    switch (action.kind) {
      case 'send':
        return this.#channel.send(action.to, action.message)
      case 'save':
        return this.#storage?.add(action)
      case 'settled':
        return this.#requests.settled(action.request, action.outcome, action.written)
      case 'refused':
        return this.#requests.refused(
          action.request,
          action.code === 'ERR_STORE_SPLIT' ? { ...action, message: this.failure?.message ?? action.message } : action,
        )
      case 'lease':
        return this.#requests.leaseAnswered(action.request, action.verdict)
      case 'lease-lost':
        return this.#requests.leaseLost(action.request)
      case 'change':
        this.#fetcher.changed(action.change.key)
        return this.#changes.add(action)
      case 'replaced':
        return this.#changes.add(action)
      case 'leader':
        logLoaderChange(this.#context, action)
        this.#quota.update()
        return this.#context.observer.loader?.(action.name)
      case 'wake':
        return this.#ticker.wakeAfter(action.delay)
      case 'founded':
        return this.#storage?.founded()
      case 'yielded':
        return logYield(this.#context, action.leader)
      case 'split':
        return this.#split(this.failure as StoreError)
      case 'incompatible':
        this.#channel.exclude(action.peer, action.reason)
    }
  }

  #split(error: StoreError): void {
    this.#readIndex.close(error)
    this.#fetcher.close(error)
    this.#context.observer.failed?.(error)
  }

  #checkOpen(): void {
    if (this.#isClosed) throw this.#closedError()
    if (this.#replica.lineage.split !== undefined) throw this.failure
  }

  #closedError(): TsunagiError {
    return new TsunagiError('ERR_CLOSED', `the store ${this.#context.name} is closed`)
  }
}
