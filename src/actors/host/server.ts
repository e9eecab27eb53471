import { TsunagiError } from '../../base/errors.ts'
import { defaultLimits } from '../../base/limits.ts'
import { sharedListener } from '../../base/process-events.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { nextTurn } from '../../base/turn.ts'
import type { IncomingCall } from '../../calls/provider/incoming.ts'
import { noReply } from '../../erlang/process/gen-server.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { atom, isTuple, tuple } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Store } from '../../store/store.ts'
import { storeInternals } from '../../store/store-impl.ts'
import type { ActorNode } from '../api/actor.ts'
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
} from '../protocol/wire.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import { StorageIndex } from '../storage/storage-index.ts'
import { BeamGateway } from './beam-gateway.ts'
import { describeActor, listActors } from './directory.ts'
import { ActorHost } from './host.ts'
import { hasOtherHost, hasSurvived, watchHostLocks } from './host-lock.ts'
import { HostMembership } from './membership.ts'
import type { ActorsReport } from './report.ts'
import { GroupTaskHosts } from './task-hosts.ts'
import { Upkeep } from './upkeep.ts'

const MANAGEMENT_METHODS = [LIST_METHOD, STOP_METHOD, DELETE_METHOD]
const PROBE = atom('probe')

/** Unlike a listener for `uncaughtException`, this does not keep the process from exiting. */
const onUncaughtException = sharedListener('uncaughtExceptionMonitor')

/**
 * Connects an {@link ActorHost} to a node and its store. Calls enter here. {@link HostMembership} makes the host known to
 * callers, and {@link Upkeep} does the work that no call asks for.
 */
export class ActorServer {
  readonly #node: ActorNode
  readonly #client: ActorClient
  readonly #store: Store
  readonly #process: ServiceProcess
  readonly #membership: HostMembership
  readonly #taskHosts: GroupTaskHosts
  readonly #host: ActorHost
  readonly #upkeep: Upkeep

  constructor(node: ActorNode, client: ActorClient, store: Store) {
    this.#node = node
    this.#client = client
    this.#store = store
    this.#process = this.#openProcess()
    const membership = new HostMembership(internalsOf(node), client, storeInternals(store), this.#process)
    this.#membership = membership
    this.#taskHosts = new GroupTaskHosts(client, this.#process, (host) => membership.canSucceed(host))
    this.#host = new ActorHost(this.#createEnvironment(), membership)
    membership.start(this.#host)
    this.#upkeep = new Upkeep(this.#host, client, store, membership)
    this.#serve()
  }

  /** Takes calls, and takes part in the node's shutdown, until the store closes. */
  #serve(): void {
    const { calls, shutdown } = internalsOf(this.#node)
    const { core } = storeInternals(this.#store)
    const { departure } = this.#host
    this.#client.onReceipt = (address, caller, oldest) => this.#host.find(address)?.acknowledge(caller, oldest)

    const receive = Object.assign((call: IncomingCall) => this.#receive(call), { failsOver: true })
    core.onClose(calls.serve(ACTOR_SERVICE, receive))
    core.onClose(shutdown.add(departure))
    core.onClose(onUncaughtException(() => departure.noteUncaughtException()))
    core.onClose(() => {
      calls.stats.removeClasses()
      this.#host.close()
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
    if (this.#store.closed) throw storeInternals(this.#store).core.closedError()

    for (const type of types) internalsOf(this.#node).groups.provide('actor class', type.name, this.#store.name)
    for (const type of types) {
      type.methods.stats = internalsOf(this.#node).calls.stats.add(type.name, type.methods.names, true)
      this.#host.add(type)
      this.#taskHosts.withdraw(type.name)
      if (added.includes(type)) this.#membership.classAdded(type.name)
    }
    await this.#membership.ready.promise
    for (const { name } of this.#store.closed ? [] : added) this.#upkeep.follow(name)
  }

  describe(address: string): ReturnType<typeof describeActor> {
    return describeActor(storeInternals(this.#store).core, this.#host, address)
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
    else call.reply(listActors(storeInternals(this.#store).core, this.#host.environment, name))
  }

  #createEnvironment(): HostEnvironment {
    const node = this.#node
    const { calls, clock, limits, logger } = internalsOf(node)
    const { core } = storeInternals(this.#store)
    const index = new StorageIndex(core)
    const wallClock = clock.fake?.wallClock ?? core.wallClock
    const endedLocks = watchHostLocks(storeInternals(this.#store), node.name, wallClock, () => this.#upkeep.lockEnded())

    return {
      node,
      clock,
      logger,
      limits: { ...defaultLimits, ...limits },
      types: calls.core.options.types,
      exceptions: calls.core.exceptions,
      caller: this.#client.caller,
      wallClock,
      later: nextTurn,
      hostLock: (now) => this.#membership.lock.nameAt(now),
      locate: (hostLock) => this.#membership.lock.locate(hostLock),
      isHeldByNamesake: (hostLock) => this.#membership.lock.isHeldByNamesake(hostLock),
      lockEndedAt: (hostLock) => endedLocks.get(hostLock),
      hasSurvived: (hostLock) => hasSurvived(storeInternals(this.#store), hostLock),
      isOnlyCopy: () => this.#isOnlyCopy,
      taskHosts: this.#taskHosts,
      read: (key) => core.read(key),
      range: (range) => index.range(range),
      // The committer batches and bounds its own writes, so the limit on the application's pending writes must not refuse them.
      submit: async (writes) => (await core.engine.submit({ kind: 'batch', writes })).version,
      gateways: () => this.#client.connections,
      requestReceipt: (to, address, caller) => this.#client.requestReceipt(to, address, caller),
      sendProbe: (to, probe) => this.#sendProbe(to, probe),
    }
  }

  get #isOnlyCopy(): boolean {
    const store = this.#store
    if (store.engine !== 'mesh' || store.members.length > 0 || store.directory !== undefined) return false
    return store.status.role !== 'follower' && !hasOtherHost(storeInternals(store), this.#node.name)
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
