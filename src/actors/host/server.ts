import { errorMessage, hasCode, TsunagiError } from '../../base/errors.ts'
import { defaultLimits } from '../../base/limits.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { nextTurn, takeTurn } from '../../base/turn.ts'
import { abortable, deferred } from '../../base/wait.ts'
import type { IncomingCall } from '../../calls/provider/incoming.ts'
import { noReply } from '../../erlang/process/gen-server.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { atom, isTuple, tuple } from '../../erlang/term/index.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { internalsOf } from '../../node/internals.ts'
import { ALARM_PREFIX, MERGE_PREFIX, RECORD_PREFIX, TASKS_PREFIX, TRASH_PREFIX } from '../../store/engine/actor-keys.ts'
import type { Change } from '../../store/engine/engine.ts'
import type { Store } from '../../store/store.ts'
import { storeInternals } from '../../store/store-impl.ts'
import type { ActorNode } from '../api/actor.ts'
import { callActor } from '../caller/actor-call.ts'
import type { ActorClient } from '../caller/client.ts'
import {
  ACTOR_SERVICE,
  ACTORS,
  DELETE_METHOD,
  decodeHeader,
  LIST_METHOD,
  type Probe,
  STOP_METHOD,
  splitAddress,
  WAKE_METHOD,
} from '../protocol/wire.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import { StorageCleanup } from '../storage/storage-cleanup.ts'
import { StorageIndex } from '../storage/storage-index.ts'
import { StorageMoves } from '../storage/storage-moves.ts'
import { followAlarms } from './alarm-wakes.ts'
import { BeamGateway } from './beam-gateway.ts'
import { type DepartureEnvironment, onUncaughtException } from './departure.ts'
import { describeActor, listActors, watchUnhostedClasses } from './directory.ts'
import { ActorHost } from './host.ts'
import { HostLock, hasOtherHost, hasSurvived, watchHostLocks } from './host-lock.ts'
import { ageGroup, hostsStartedAfter, Rebalancer } from './rebalancer.ts'
import type { ActorsReport } from './report.ts'
import { Responsibility } from './responsibility.ts'
import { GroupTaskHosts } from './task-hosts.ts'
import { TaskWakes } from './task-wakes.ts'

const WATCH_RETRY_DELAY_MS = 1000
const MANAGEMENT_METHODS = [LIST_METHOD, STOP_METHOD, DELETE_METHOD]
const PROBE = atom('probe')
const IN_GRACE_PERIOD = tuple(atom('grace_period'))

interface KeyFollower {
  /** `value` is undefined if the key was deleted. */
  changed(name: string, value: unknown): void
  close?(): void
}

/** Connects an {@link ActorHost} to a node and its store. */
export class ActorServer {
  readonly store: Store
  readonly #node: ActorNode
  readonly #client: ActorClient
  readonly #process: ServiceProcess
  readonly #host: ActorHost
  readonly #responsibility: Responsibility
  readonly #taskWakes: TaskWakes
  readonly #taskHosts: GroupTaskHosts
  readonly #ready = deferred()
  readonly #closing = new AbortController()
  #hostLock: HostLock
  #hasLock = false
  #rebalancer: Rebalancer | undefined

  constructor(node: ActorNode, client: ActorClient, store: Store) {
    const internals = internalsOf(node)
    const { core } = storeInternals(store)
    this.store = store
    this.#node = node
    this.#client = client
    this.#process = this.#openProcess()
    this.#responsibility = new Responsibility({
      self: node.name,
      health: internals.calls.core.health,
      hosts: (className) => client.hosts(className),
    })
    this.#taskHosts = new GroupTaskHosts(internals.calls, client, this.#process, (host) => this.#canSucceed(host))
    this.#host = new ActorHost(this.#createEnvironment(), this.#createDepartureEnvironment())
    this.#hostLock = this.#createLock()

    // A snapshot may have replaced the record that a live actor relies on.
    core.onChange(({ cause, key }) => {
      if (cause !== 'resync' || !key.startsWith(RECORD_PREFIX)) return
      queueMicrotask(() => this.#host.evict(key.slice(RECORD_PREFIX.length)))
    })
    const moves = new StorageMoves(this.#host, this.#closing.signal)
    void this.#watch(MERGE_PREFIX, 'the list of unfinished merges', () => moves)

    this.#taskWakes = new TaskWakes(this.#host, this.#responsibility)
    client.scope.on('join', (group) => this.#taskWakes.hostJoined(group))
    client.scope.on('leave', (group) => this.#taskWakes.hostLeft(group))

    client.onReceipt = (address, caller, oldest) => this.#host.find(address)?.acknowledge(caller, oldest)

    const isResponsible = (address: string): boolean => this.#responsibility.covers(address)
    const createCleanup = () => new StorageCleanup(this.#host.environment, isResponsible)
    void this.#watch(TRASH_PREFIX, 'the list of deleted actors', createCleanup)
    watchUnhostedClasses(core, this.#host.environment, client)

    const receive = Object.assign((call: IncomingCall) => this.#receive(call), { failsOver: true })
    const stopServing = internals.calls.serve(ACTOR_SERVICE, receive)
    const unregister = internals.shutdown.add({
      graceMs: () => this.#host.departure.graceMs(),
      has: (kind) => this.#host.departure.has(kind),
      holders: () => this.#host.departure.holders(),
      advance: (phase) => {
        this.#rebalancer?.close()
        this.#host.departure.advance(phase)
      },
    })
    core.onClose(onUncaughtException(() => this.#host.departure.noteUncaughtException()))
    core.onClose(() => {
      stopServing()
      internals.calls.stats.removeClasses()
      unregister()
      this.#rebalancer?.close()
      this.#host.close()
      this.#closing.abort()
      // Nothing awaits the promise if `add` has rejected its classes.
      this.#ready.promise.catch(() => {})
      this.#ready.reject(core.closedError())
    })
  }

  /** Resolves when this node takes calls for the classes. @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED` */
  async add(types: readonly HostedClass[], replace: boolean): Promise<void> {
    const added = types.filter(({ name }) => !this.#host.classes.has(name))
    const taken = types.find((type) => !added.includes(type))
    if (taken !== undefined && !replace) {
      const hint = 'for hot reloading, pass { replace: true }'
      throw new TsunagiError('ERR_NAME_TAKEN', `the actor class ${taken.name} is already hosted; ${hint}`)
    }
    if (this.store.closed) throw storeInternals(this.store).core.closedError()

    for (const type of types) internalsOf(this.#node).groups.provide('actor class', type.name, this.store.name)
    for (const type of types) {
      type.methods.stats = internalsOf(this.#node).calls.stats.add(type.name, type.methods.names, true)
      this.#host.add(type)
      this.#taskHosts.withdraw(type.name)
      if (this.#hasLock && added.includes(type)) this.#client.scope.join(type.name, this.#process.pid)
    }
    await this.#ready.promise
    for (const { name } of this.store.closed ? [] : added) {
      void this.#watchAlarms(name)
      void this.#watch(`${TASKS_PREFIX}${name}:`, `the tasks of the actor class ${name}`, () =>
        this.#taskWakes.follow(name),
      )
    }
  }

  describe(address: string): ReturnType<typeof describeActor> {
    return describeActor(storeInternals(this.store).core, this.#host, address)
  }

  report(): ActorsReport {
    return this.#host.report()
  }

  #receive(call: IncomingCall): void {
    // A steady flow of calls must not prolong the drain.
    if (this.#host.departure.isPastGrace) call.delaysLeave = false

    const header = MANAGEMENT_METHODS.includes(call.method) ? decodeHeader(call.target) : undefined
    const type = header && this.#host.classes.get(splitAddress(header.address)[0])
    if (type === undefined) this.#host.receive(call)
    else this.#manage(call, type).catch((error: unknown) => call.fail(error, type.errors))
  }

  /** The class's interceptor approves a request before it is queued, because the actor may be unable to run turns. */
  async #manage(call: IncomingCall, { errors, methods, name }: HostedClass): Promise<void> {
    let isApproved = false
    const approve = (): void => {
      isApproved = true
    }
    const result = await call.run(methods, { [call.method]: approve })

    if (!isApproved) call.reply(result, errors)
    else if (call.method !== LIST_METHOD) this.#host.receive(call)
    else call.reply(listActors(storeInternals(this.store).core, this.#host.environment, name))
  }

  get #types(): TypeRegistry {
    return internalsOf(this.#node).calls.core.options.types
  }

  #createEnvironment(): HostEnvironment {
    const node = this.#node
    const { clock, limits, logger } = internalsOf(node)
    const { core } = storeInternals(this.store)
    const index = new StorageIndex(core)
    const wallClock = clock.fake?.wallClock ?? core.wallClock
    const endedLocks = watchHostLocks(storeInternals(this.store), node.name, wallClock, () => {
      this.#responsibility.probeHosts(this.#host.classes.keys())
      this.#taskWakes.lockEnded()
    })

    return {
      node,
      clock,
      logger,
      limits: { ...defaultLimits, ...limits },
      types: this.#types,
      exceptions: internalsOf(node).calls.core.exceptions,
      caller: this.#client.caller,
      wallClock,
      later: nextTurn,
      hostLock: (now) => this.#hostLock.nameAt(now),
      locate: (hostLock) => this.#hostLock.locate(hostLock),
      isHeldByNamesake: (hostLock) => this.#hostLock.isHeldByNamesake(hostLock),
      lockEndedAt: (hostLock) => endedLocks.get(hostLock),
      hasSurvived: (hostLock) => hasSurvived(storeInternals(this.store), hostLock),
      isOnlyCopy: () => this.#isOnlyCopy,
      taskHosts: this.#taskHosts,
      read: (key) => core.read(key),
      range: (range) => index.range(range),
      submit: async (writes) => (await core.engine.submit({ kind: 'batch', writes })).version,
      gateways: () => this.#client.connections,
      requestReceipt: (to, address, caller) => this.#client.requestReceipt(to, address, caller),
      sendProbe: (to, probe) => this.#sendProbe(to, probe),
    }
  }

  get #isOnlyCopy(): boolean {
    const { store } = this
    if (store.engine !== 'mesh' || store.members.length > 0 || store.directory !== undefined) return false
    return store.status.role !== 'follower' && !hasOtherHost(storeInternals(store), this.#node.name)
  }

  #createLock(): HostLock {
    return new HostLock(storeInternals(this.store), {
      acquired: () => this.#setHasLock(true),
      lost: (reason) => {
        const skipped = hasCode(reason, 'ERR_LOCK_LOST')
          ? this.#host.activations.filter(({ type }) => type.hasStopHook)
          : []
        for (const { address } of skipped)
          this.#host.workLost(address, 'onStop()', 'was skipped, because the host lost its lock')
        this.#setHasLock(false)
      },
    })
  }

  /** Callers see this node as a host only while it has a lock. */
  #setHasLock(hasLock: boolean): void {
    const { scope } = this.#client
    this.#hasLock = hasLock
    if (hasLock) this.#ready.resolve()
    else void this.#host.evictAll()

    if (scope.closed || this.#process.ended || this.#host.departure.isPastGrace) return
    for (const name of this.#host.classes.keys()) scope[hasLock ? 'join' : 'leave'](name, this.#process.pid)
    this.#rebalancer ??= this.#startRebalancer()
  }

  #startRebalancer(): Rebalancer {
    const { clock, logger, wallClock } = this.#host.environment
    const { scope } = this.#client
    const startedAt = Math.floor(wallClock())
    const rebalancer = new Rebalancer({
      clock,
      logger,
      hosts: (className) => this.#client.hosts(className),
      newerHosts: () => hostsStartedAfter(scope, startedAt),
      actors: () => this.#host.movableActors(),
      release: async (address) =>
        !this.#responsibility.isPreferredHostSilent(address) && (await this.#host.release(address)),
      restart: async (address) => {
        await this.#call(address, WAKE_METHOD, [true])
        if (this.#host.isRunning(address)) throw new TsunagiError('ERR_LIMIT', 'that host is full or unresponsive')
      },
    })
    scope.on('join', () => rebalancer.hostsChanged()).on('leave', () => rebalancer.hostsChanged())
    scope.join(ageGroup(startedAt), this.#process.pid)
    return rebalancer
  }

  #createDepartureEnvironment(): DepartureEnvironment {
    const { scope } = this.#client
    const { pid } = this.#process
    const canJoin = (): boolean => !scope.closed && !this.#process.ended
    return {
      shutdown: internalsOf(this.#node).shutdown,
      hasSuccessor: (className) =>
        !scope.closed && this.#client.hosts(className).some((host) => this.#canSucceed(host)),
      isStaying: (peer) => internalsOf(this.#node).isStaying(peer),
      announceGrace: () => canJoin() && scope.join(IN_GRACE_PERIOD, pid),
      offer: (className, isOffered) => {
        if (!canJoin() || isOffered === scope.localMembers(className).length > 0) return
        this.#process.servesWhileLeaving = true
        scope[isOffered ? 'join' : 'leave'](className, pid)
      },
      wake: (address) => void this.#call(address, WAKE_METHOD, []).catch(() => {}),
      releaseLock: () => this.#hostLock.close(),
      acquireLock: () => {
        this.#hostLock = this.#createLock()
      },
    }
  }

  /**
   * Whether `host` can take over this host's actors. A host in its grace period is leaving too, so it qualifies only
   * once this host's own grace period is over.
   */
  #canSucceed(host: string): boolean {
    const internals = internalsOf(this.#node)
    if (host === this.#node.name || !internals.isStaying(host) || internals.calls.core.health.isSuspect(host))
      return false
    return (
      this.#host.departure.isPastGrace || !this.#client.scope.members(IN_GRACE_PERIOD).some(({ node }) => node === host)
    )
  }

  #watchAlarms(className: string): Promise<void> {
    const call = (address: string): Promise<unknown> => this.#call(address, WAKE_METHOD, [])
    const createAlarms = (): KeyFollower => followAlarms(this.#host, this.#responsibility, call)
    return this.#watch(`${ALARM_PREFIX}${className}:`, `the alarms of the actor class ${className}`, createAlarms)
  }

  /** Reports keys, from their first colon on, to a follower. After an error, it starts over with a new follower. */
  async #watch(prefix: string, what: string, createFollower: () => KeyFollower): Promise<void> {
    const { clock, logger } = internalsOf(this.#node)
    const follower = createFollower()
    const nameStart = prefix.indexOf(':') + 1

    // With a local copy, a listener does the same without buffering, which matters when many alarms fire at once.
    const { core } = storeInternals(this.store)
    const report = ({ key, entry }: Pick<Change, 'key' | 'entry'>): void => {
      if (key.startsWith(prefix)) follower.changed(key.slice(nameStart), entry?.value)
    }

    try {
      if (this.store.keep === 'all') {
        core.onChange(report)
        for await (const [key] of core.scan(prefix)) report({ key, entry: core.live(key) })
        return await abortable(deferred().promise, this.#closing.signal)
      }
      for await (const event of this.store.watch({ prefix, capacity: 2 ** 31 })) {
        if (event.type === 'synced') continue
        follower.changed(event.key.slice(nameStart), event.type === 'put' ? event.value : undefined)
        // The snapshot can be large, and arrives without any pause.
        if (!takeTurn()) await new Promise<void>(nextTurn)
      }
    } catch (error) {
      if (this.store.closed) return
      logger.warn({ err: error }, `${what} cannot be read: ${errorMessage(error)}`)
      clock.after(WATCH_RETRY_DELAY_MS, () => void this.#watch(prefix, what, createFollower))
    } finally {
      follower.close?.()
    }
  }

  #call(address: string, method: string, args: readonly unknown[]): Promise<unknown> {
    const [className] = splitAddress(address)
    const { calls } = internalsOf(this.#node)
    return callActor(calls, this.#client, className, address, method, args)
  }

  #sendProbe(node: string, probe: Probe): void {
    if (node === this.#node.name) return queueMicrotask(() => this.#host.receiveProbe(probe))
    try {
      this.#process.send({ name: ACTORS, node }, tuple(PROBE, probe))
    } catch {
      // The connection is full, so the calls of a cycle time out instead.
    }
  }

  #openProcess(): ServiceProcess {
    const gateway = new BeamGateway(internalsOf(this.#node), this.#client)
    const process = internalsOf(this.#node).serve(ACTORS, {}, (message) => {
      if (isTuple(message) && message[0] === PROBE) this.#host.receiveProbe(message[1] as unknown as Probe)
      else gateway.receive(message)
    })
    process.about = 'actors'
    process.callHandler = (request, from) => {
      void gateway.call(request, from)
      return noReply
    }
    return process
  }
}
