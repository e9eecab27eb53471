import type { ActorNode } from '../../../src/actors/api/actor.ts'
import { ActorRouter } from '../../../src/actors/caller/router.ts'
import type { MessageSequence } from '../../../src/actors/caller/sockets/channel.ts'
import { Gateway, HostWatcher } from '../../../src/actors/caller/sockets/gateway.ts'
import type { Alarms } from '../../../src/actors/host/alarms.ts'
import type { DepartureEnvironment } from '../../../src/actors/host/departure.ts'
import { ActorHost } from '../../../src/actors/host/host.ts'
import { Responsibility } from '../../../src/actors/host/responsibility.ts'
import { Wakes } from '../../../src/actors/host/wakes.ts'
import { WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import type { GatewayLinks, HostEnvironment, TaskHosts } from '../../../src/actors/runtime/environment.ts'
import type { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import { StorageCleanup } from '../../../src/actors/storage/storage-cleanup.ts'
import type { Clock } from '../../../src/base/clock.ts'
import { Conditions } from '../../../src/base/conditions.ts'
import { hasCode, TsunagiError } from '../../../src/base/errors.ts'
import { defaultLimits } from '../../../src/base/limits.ts'
import { type Logger, silentLogger } from '../../../src/base/logger.ts'
import { PeerHealth } from '../../../src/base/peer-health.ts'
import { decodeValue, encodeValue, UNAVAILABLE, type WireMessage } from '../../../src/calls/protocol/wire.ts'
import type { RemainingWork } from '../../../src/erlang/peers/connector.ts'
import type { Term } from '../../../src/erlang/term/index.ts'
import { Shutdown } from '../../../src/node/shutdown.ts'
import { RECORD_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import type { Delete, Put } from '../../../src/store/engine/engine.ts'
import type { Random } from '../../support/random.ts'
import type { SimulatedLinks } from '../../support/simulated-links.ts'
import type { ModelStore } from './model-store.ts'
import { type CallEnd, type CallingNode, type SimulatedAttempt, SimulatedCall } from './simulated-call.ts'

/** The earliest wall clock of any node when a simulation starts. */
export const EPOCH_MS = 1_700_000_000_000
const WAKE_TIMEOUT_MS = 5000
const EVENT_TIMEOUT_MS = 60_000
const FLUSH_TIMEOUT_MS = 3000

/** What the nodes of a schedule share. */
export interface World {
  readonly random: Random
  readonly links: SimulatedLinks
  readonly store: ModelStore
  readonly nodes: ReadonlyMap<string, SimulatedNode>
  readonly now: number
  /** Whether the store may be slow, return old values and lose replies. */
  readonly isFaulty: boolean
  at(delay: number, run: () => void): void
  violated(message: string): void
}

/** What differs between the nodes of different tests. */
export interface NodeSetup {
  classes(node: SimulatedNode): HostedClass[]
  readonly logger?: Logger
  /** Whether hosts know the deadlines of calls. Otherwise only a cancellation, which can be late, ends a call there. */
  readonly sendsDeadlines?: boolean
  /** Called when the host submits writes. The result is called if the store applies them. */
  submitted?(node: SimulatedNode, writes: readonly (Put | Delete)[]): () => void
}

/** What a node tells its peers about its shutdown and its code. */
interface Status {
  readonly stage: 'staying' | 'grace' | 'withdrawn'
  readonly work: RemainingWork
  readonly isOffered: boolean
  readonly lacksTask?: string
}

/** One run of a process with the real host, router, alarms and shutdown, on a simulated clock, network and store. */
export class SimulatedNode implements CallingNode {
  readonly name: string
  readonly incarnation: string
  readonly host: ActorHost
  readonly responsibility: Responsibility
  readonly alarms: Alarms
  /** Follows the wake times of each class's tasks. */
  readonly taskWakes = new Map<string, Alarms>()
  readonly gateway: Gateway
  readonly watcher: HostWatcher
  readonly cleanup: StorageCleanup
  readonly clock: Clock
  isAlive = true
  /** The lease that this node believes it holds. */
  lease: string | undefined
  /** A lease that this node can tell has expired, by looking at its clock. */
  expiredLease: string | undefined
  readonly #world: World
  readonly #setup: NodeSetup
  readonly #caller: number
  readonly #health: PeerHealth
  readonly #router: ActorRouter
  readonly #wallOffset: number
  readonly #peers = new Set<string>()
  /** The hosts that this node knows of. */
  #hosts: string[] = []
  readonly #outgoing = new Map<SimulatedCall, (end: CallEnd, value: unknown) => void>()
  readonly #incoming = new Map<SimulatedAttempt, string>()
  readonly #lastMessages = new WeakMap<MessageSequence, SimulatedCall>()
  readonly #pings = new Map<string, () => void>()
  /** Defined while the process is frozen: the events that have come due. */
  #backlog: (() => void)[] | undefined
  readonly #shutdown: Shutdown
  #status: Status = { stage: 'staying', work: 'none', isOffered: true }
  readonly #statuses = new Map<string, Status>()
  #leases = 0
  #channels = 0

  constructor(world: World, name: string, incarnation: number, setup: NodeSetup) {
    this.#world = world
    this.#setup = setup
    this.name = name
    this.incarnation = `${name}#${incarnation}`
    this.#caller = incarnation
    this.#wallOffset = EPOCH_MS + world.random.below(2000)

    const clock = this.#createClock()
    this.clock = clock
    const environment = this.#createEnvironment(clock)
    this.#shutdown = new Shutdown({
      clock,
      logger: environment.logger,
      announce: (work) => work === this.#status.work || this.#announce({ work }),
      peerWork: () => Array.from(this.#statuses.values(), ({ work }) => work),
    })
    this.host = new ActorHost(environment, this.#createDepartureEnvironment())
    this.host.problems.started = (_, failure) => {
      // A freeze can make `onStart` outlast `turnTimeout`.
      if (failure && !hasCode(failure.error, 'ERR_TIMEOUT')) world.violated(`a start failed: ${failure.error}`)
    }
    for (const type of setup.classes(this)) this.host.add(type)
    this.gateway = this.#createGateway()

    const health = new PeerHealth(clock, (peer) => {
      if (peer !== name && !this.#peers.has(peer)) return undefined
      return new Promise<void>((resolve) => {
        this.#pings.set(peer, resolve)
        this.#send(peer, (node) => node.#send(name, () => resolve()))
      })
    })
    this.#health = health
    this.watcher = new HostWatcher(this.gateway, health, clock, name)
    this.#router = new ActorRouter({
      caller: this.#caller,
      clock,
      hosts: () => this.#hosts,
      isConnected: (peer) => peer === name || this.#peers.has(peer),
      health,
    })
    const responsibility = new Responsibility({ self: name, health, hosts: () => this.#hosts })
    this.responsibility = responsibility
    const isResponsible = (address: string): boolean => responsibility.covers(address)
    const callWake = (address: string): Promise<unknown> =>
      new Promise((resolve) => this.call(address, WAKE_METHOD, [], WAKE_TIMEOUT_MS, (_, value) => resolve(value)))
    // A host that has seen a marker has also seen the record that was written with it.
    const read = (key: string) => this.#askStore(() => world.store.read(key, false))
    this.cleanup = new StorageCleanup({ ...environment, read }, isResponsible)
    const wakes = new Wakes(this.host, responsibility)
    for (const name of this.host.classes.keys()) this.taskWakes.set(name, wakes.followTasks(name))
    this.alarms = wakes.followAlarms(callWake)
  }

  get now(): number {
    return this.#world.now
  }

  wallClock(): number {
    return this.#wallOffset + this.now
  }

  /** Runs an event in this process: now, when it thaws, or never. */
  handle(run: () => void): void {
    if (!this.isAlive) return
    if (this.#backlog === undefined) run()
    else this.#backlog.push(run)
  }

  after(delay: number, run: () => void): void {
    this.#world.at(delay, () => this.handle(run))
  }

  freeze(): void {
    this.#backlog ??= []
  }

  get isFrozen(): boolean {
    return this.#backlog !== undefined
  }

  thaw(): void {
    const backlog = this.#backlog ?? []
    this.#backlog = undefined
    for (const run of backlog) this.handle(run)
  }

  // Leases

  acquireLease(): void {
    if (this.lease !== undefined || this.host.departure.phase === 'left') return
    this.lease = `${this.incarnation}/${++this.#leases}`
    this.#world.store.leases.set(this.lease, this.name)
    this.#announce()
  }

  /** Notices that the lease is lost, unless it has been replaced already. */
  loseLease(lease: string | undefined): void {
    if (lease === undefined || lease !== this.lease) return
    this.lease = undefined
    void this.host.evictAll()
    this.#announce()
    this.#world.at(this.#world.random.below(300), () => this.#world.store.leases.delete(lease))
    this.after(this.#world.random.below(500), () => this.acquireLease())
  }

  // Leaving

  get isLeaving(): boolean {
    return this.#shutdown.hasReached('grace')
  }

  /** There is no deadline, so a graceful schedule may lose nothing, and nodes that wait for each other never finish. */
  leave(): Promise<void> {
    const shutdown = this.#shutdown
    const roundTrip = (peer: string) =>
      new Promise<void>((resolve) => this.#send(peer, (node) => node.#send(this.name, () => resolve())))
    shutdown.add(this.host.departure)
    shutdown.add({ has: (kind) => kind === 'socket' && this.gateway.addresses.length > 0 })
    shutdown.during('withdraw', () => {
      this.#announce({ stage: 'withdrawn' })
      this.gateway.close()
      return Promise.all(Array.from(this.#peers, roundTrip))
    })
    return shutdown.run(Number.POSITIVE_INFINITY, async () => this.host.close())
  }

  get #hasSuccessor(): boolean {
    return this.#hosts.some((host) => {
      const stage = this.#statuses.get(host)?.stage
      return stage === 'staying' || (stage === 'grace' && this.host.departure.isPastGrace)
    })
  }

  #createDepartureEnvironment(): DepartureEnvironment {
    return {
      shutdown: this.#shutdown,
      hasSuccessor: () => this.#hasSuccessor,
      isStaying: (peer) => this.#statuses.get(peer)?.stage !== 'withdrawn',
      announceGrace: () => this.#announce({ stage: 'grace' }),
      offer: (_, isOffered) => isOffered === this.#status.isOffered || this.#announce({ isOffered }),
      wake: (address) => this.call(address, WAKE_METHOD, [], WAKE_TIMEOUT_MS, () => {}),
      releaseLock: async () => this.loseLease(this.lease),
      acquireLock: () => this.after(this.#world.random.below(50), () => this.acquireLease()),
    }
  }

  /** Until its drain is over, a host with a lease turns a call away only if another host can start the actor. */
  #checkRefusal(address: string): void {
    if (this.lease === undefined || this.lease === this.expiredLease) return
    if (this.#shutdown.hasReached('stop') || this.host.departure.phase === 'left') return

    const refused = `${this.incarnation} refused a call to ${address}`
    if (!this.#hasSuccessor) this.#world.violated(`${refused}, which has no other host`)
    else if (this.host.find(address)?.isRunning) this.#world.violated(`${refused}, but kept the actor`)
  }

  // Links

  get isFullyConnected(): boolean {
    return [...this.#world.nodes.values()].every((node) => node === this || this.#peers.has(node.name))
  }

  up(peer: string): void {
    this.#peers.add(peer)
    this.gateway.sync()
    this.#announce()
  }

  down(peer: string): void {
    this.#peers.delete(peer)
    this.#statuses.delete(peer)
    this.#hosts = this.#hosts.filter((host) => host !== peer)
    for (const wakes of this.taskWakes.values()) wakes.retryNow()
    this.#pings.get(peer)?.()
    for (const [attempt, from] of this.#incoming) if (from === peer) attempt.isCanceled = true

    for (const call of [...this.#outgoing.keys()]) {
      if (call.current?.host !== peer) continue
      call.current = undefined
      this.#router.lost(call)
    }
    this.gateway.sync()
  }

  #announce(change?: Partial<Status>): void {
    const status = { ...this.#status, ...change }
    this.#status = status
    const isHost = this.lease !== undefined && status.isOffered
    for (const peer of [this.name, ...this.#peers]) {
      this.#send(peer, (node) => {
        if (node !== this) node.#statuses.set(this.name, status)
        node.#hosts = node.#hosts.filter((host) => host !== this.name).concat(isHost ? [this.name] : [])
      })
    }
  }

  #send(to: string, deliver: (node: SimulatedNode) => void): void {
    const { links, nodes } = this.#world
    const node = nodes.get(to)
    if (!this.isAlive || node === undefined) return
    if (node === this) this.after(0, () => deliver(this))
    else if (this.#peers.has(to)) links.send(this.name, to, () => node.handle(() => deliver(node)))
  }

  // Calls

  get isCalling(): boolean {
    return this.#outgoing.size > 0
  }

  call(
    address: string,
    method: string,
    args: readonly unknown[],
    timeout: number,
    done: (end: CallEnd, value: unknown) => void,
    prepare?: (call: SimulatedCall) => void,
  ): void {
    const call = new SimulatedCall(this, address, method, args)
    if (this.#setup.sendsDeadlines) call.deadline = this.now + timeout
    prepare?.(call)
    this.#outgoing.set(call, done)
    this.after(timeout, () => call.isSettled || call.fail(undefined))
    this.#router.dispatch(call)
  }

  sendCall(host: string, attempt: SimulatedAttempt): void {
    this.#send(host, (node) => {
      attempt.respond = (kind, value) => {
        if (attempt.isFinished) this.#world.violated(`${attempt.call.args} was answered twice`)
        if (value === UNAVAILABLE) node.#checkRefusal(attempt.call.address)
        node.#incoming.delete(attempt)
        if (!attempt.isCanceled) node.#send(this.name, () => attempt.call.receive(attempt, kind, value))
      }
      node.#incoming.set(attempt, this.name)
      node.host.receive(attempt)
    })
  }

  /** TCP can delay the cancellation long after the call itself has arrived. */
  sendCancel(host: string, attempt: SimulatedAttempt): void {
    const delay = this.#world.random.chance(0.5) ? 0 : this.#world.random.below(3000)
    this.#send(host, (node) => node.after(delay, () => (attempt.isCanceled = true)))
  }

  refused(call: SimulatedCall, host: string, reason: Term): void {
    this.#router.refused(call, host, reason)
  }

  settled(call: SimulatedCall, end: CallEnd, value: unknown): void {
    const done = this.#outgoing.get(call)
    this.#outgoing.delete(call)
    this.#router.settled(call)
    done?.(end, value)
  }

  // Connections

  #createGateway(): Gateway {
    return new Gateway({
      creation: this.#caller,
      createId: () => `${this.incarnation}-${++this.#channels}`,
      warn: () => {},
      call: (address, method, args, sequence) =>
        new Promise((resolve, reject) => {
          const done = (end: CallEnd, value: unknown): void => (end === 'returned' ? resolve : reject)(value)
          this.call(address, method, args, EVENT_TIMEOUT_MS, done, (call) => sequence && this.#chain(call, sequence))
        }),
    })
  }

  /** Stands in for `startInSequence`, which needs a real node: a failed message first fails its socket's later ones. */
  #chain(call: SimulatedCall, sequence: MessageSequence): void {
    const previous = this.#lastMessages.get(sequence)
    this.#lastMessages.set(sequence, call)
    call.beforeFailure = () => (sequence.isBroken = true)
    if (previous === undefined) return
    previous.beforeFailure = () => {
      sequence.isBroken = true
      call.fail(undefined)
    }
  }

  #createGatewayLinks(): GatewayLinks {
    const isConnected: GatewayLinks['isConnected'] = ([name, creation]) =>
      (name === this.name || this.#peers.has(name)) &&
      this.#world.nodes.get(name)?.incarnation === `${name}#${creation}`
    return {
      isConnected,
      send: (gateway, message) => {
        const copy = decodeValue(encodeValue(message).bytes) as WireMessage
        if (isConnected(gateway)) this.#send(gateway[0], (node) => node.gateway.receive(this.name, copy))
        return isConnected(gateway)
      },
      flush: (gateway) =>
        new Promise((resolve) => {
          if (!isConnected(gateway)) return resolve(false)
          this.#send(gateway[0], (node) => node.#send(this.name, () => resolve(true)))
          this.after(FLUSH_TIMEOUT_MS, () => resolve(false))
        }),
    }
  }

  // The environment of the host

  #createClock(): Clock {
    return {
      now: () => this.#world.now,
      after: (delay, callback) => {
        let isCanceled = false
        this.after(delay, () => isCanceled || callback())
        return { cancel: () => (isCanceled = true) }
      },
    }
  }

  #createTaskHosts(): TaskHosts {
    return {
      announce: (_, name, isDefined) => {
        if (!isDefined && this.#status.lacksTask !== name) this.#announce({ lacksTask: name })
      },
      candidates: (_, name) =>
        this.#hosts.filter((host) => {
          const status = this.#statuses.get(host)
          return status?.stage === 'staying' && status.lacksTask !== name && !this.#health.isSuspect(host)
        }),
      start: (host, address) =>
        new Promise((resolve) => {
          this.after(WAKE_TIMEOUT_MS, () => resolve(false))
          this.#send(host, (node) => {
            const reply = (): void => node.#send(this.name, () => resolve(node.host.isRunning(address)))
            node.host.wake(address, async () => {}).then(reply, reply)
          })
        }),
    }
  }

  #createEnvironment(clock: Clock): HostEnvironment {
    const world = this.#world
    const { random, store } = world
    return {
      node: { name: this.name, conditions: new Conditions(clock) } as ActorNode,
      caller: this.#caller,
      clock,
      logger: this.#setup.logger ?? silentLogger,
      gateways: () => this.#createGatewayLinks(),
      limits: { ...defaultLimits, actors: 100, actorMailbox: 1000, actorStateBytes: 100_000, actorWriteBytes: 100_000 },
      wallClock: () => this.wallClock(),
      later: (run) => this.after(0, run),
      hostLock: () => (this.lease === this.expiredLease ? undefined : this.lease),
      locate: (lease) => this.#askStore(() => store.leases.get(lease)),
      lockEndedAt: () => undefined,
      isOnlyCopy: () => this.#hosts.length < 2,
      taskHosts: this.#createTaskHosts(),
      // Storage is read only after a claim, which has brought the host up to date.
      read: (key) =>
        this.#askStore(() => store.read(key, key.startsWith(RECORD_PREFIX) && world.isFaulty && random.chance(0.1))),
      range: (range) => this.#askStore(() => store.range(range)),
      submit: (writes) => {
        const applied = this.#setup.submitted?.(this, writes)
        return this.#askStore(() => {
          const version = store.apply(writes)
          applied?.()
          return version
        })
      },
      requestReceipt: (to, address, caller) =>
        this.#send(to, (node) => {
          const oldest = node.#router.oldestUnsettled(address)
          if (node.#caller === caller) node.#send(this.name, () => this.host.find(address)?.acknowledge(caller, oldest))
        }),
      sendProbe: () => {},
    }
  }

  /** A request may time out, and then still reach the store much later, even after its node has crashed. */
  #askStore<T>(request: () => T): Promise<T> {
    const world = this.#world
    const { random, isFaulty } = world
    const latency = (): number => random.next() ** 6 * (isFaulty ? 300 : 5)
    const timesOut = isFaulty && random.chance(0.03)

    return new Promise((resolve, reject) => {
      if (timesOut) this.after(latency(), () => reject(new TsunagiError('ERR_TIMEOUT', 'no reply from the store')))
      if (!this.isAlive || (timesOut && random.chance(0.3))) return

      world.at(timesOut ? random.next() ** 3 * 2000 : latency(), () => {
        try {
          const result = request()
          if (!timesOut) this.after(latency(), () => resolve(result))
        } catch (error) {
          if (!timesOut) this.after(latency(), () => reject(error))
        }
      })
    })
  }
}
