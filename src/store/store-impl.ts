import { EventEmitter } from 'node:events'
import { inspect } from 'node:util'
import { channelWithoutContext } from '../base/async-context.ts'
import { errorMessage, errorMessageWithName, OptionError, TsunagiError } from '../base/errors.ts'
import { callSafely, EventHub, rejectUnknownEvents } from '../base/events.ts'
import { WRITES_ONLY_STATE } from '../base/internal-protocol.ts'
import { boolean, fn as checkFunction, integer, rejectArgument, rejectUnknownOptions } from '../base/options.ts'
import { wallClock } from '../base/timers.ts'
import { isUnexpected } from '../base/unexpected-errors.ts'
import { WAIT_OPTIONS } from '../base/wait.ts'
import { isPlainObject } from '../erlang/term/type-guards.ts'
import { internalsOf, STORE_ID } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { Change, EngineContext, EngineObserver, EngineStatus, ReadyOptions, StoreEngine } from './engine/engine.ts'
import { FUNCTION_PREFIX } from './engine/function-keys.ts'
import { loggableKey } from './engine/loggable-key.ts'
import { IMPORT_MARKER_KEY, isBookkeepingKey, isServiceKey, SET_ASIDE_PREFIX } from './engine/service-keys.ts'
import type { StoreError } from './engine/store-error.ts'
import { EngineGuard, yieldToEarlierEngines } from './engine-guard.ts'
import type { FunctionInfo, RunOptions } from './functions/function-library.ts'
import { type DefineOptions, type Distributable, FunctionsImpl, type VersionedSource } from './functions/functions.ts'
import type { Role } from './locks/candidates.ts'
import { type Leader, LeaderImpl, type LeaderOptions } from './locks/leader.ts'
import { type AcquiredLock, Locks } from './locks/locks.ts'
import { type HoldOptions, type LockHandle, Roles } from './locks/roles.ts'
import { type Singleton, SingletonImpl, type StartSingleton } from './locks/singleton.ts'
import { type Service, ServiceImpl, type StartService } from './services/service.ts'
import { reportIncompleteImport, reportLostRoles, trackStart, watchSingleCopy } from './stalled-work.ts'
import type { Store, StoreCapabilities } from './store.ts'
import { StoreAnnouncement } from './store-announcement.ts'
import type { ResolvedStoreOptions } from './store-options.ts'
import { StoreServer } from './store-server.ts'
import { Computations } from './values/computations.ts'
import { findKeys, type KeyPage, type KeyPageOptions } from './values/key-search.ts'
import { keyText } from './values/keys.ts'
import type { QuorumWatch } from './values/quorum-watch.ts'
import { StoreCore, type StoreEvent, type StoreEvents, type StoreStats, toOwnChange } from './values/store-core.ts'
import { Updates } from './values/updates.ts'
import { ValuesImpl } from './values/values-impl.ts'

/** Publishes each {@link StoreEvent}, with the names of the node and the store. */
const eventChannel = channelWithoutContext('tsunagi:store:event')

/** The parts of a store that code outside of its public API builds on, such as export and import. */
export interface StoreInternals {
  readonly core: StoreCore
  readonly roles: Roles
}

const internals = new WeakMap<Store, StoreInternals>()

export function storeInternals(store: Store): StoreInternals {
  return internals.get(store) as StoreInternals
}

// A store inherits its values' methods, like its namespaces, so it gets those of an EventEmitter as a mixin.
const EmittingValues = class extends ValuesImpl {} as new (
  ...args: ConstructorParameters<typeof ValuesImpl>
) => ValuesImpl & EventEmitter<StoreEvents>
const { constructor: _, ...emitterMethods } = Object.getOwnPropertyDescriptors(EventEmitter.prototype)
Object.defineProperties(EmittingValues.prototype, emitterMethods)

export class StoreImpl extends EmittingValues implements Store {
  readonly name: string
  readonly functions: FunctionsImpl
  readonly #host: LocalNode
  readonly #options: ResolvedStoreOptions
  readonly #core: StoreCore
  readonly #engine: StoreEngine
  readonly #quorum: QuorumWatch
  readonly #roles: Roles
  readonly #locks: Locks
  readonly #services = new Set<ServiceImpl>()
  readonly #server: StoreServer | undefined
  readonly #announcement: StoreAnnouncement | undefined
  readonly #guard: EngineGuard | undefined
  readonly #onClose: () => void
  readonly #hub = new EventHub<StoreEvents, StoreEvent>(this)
  /** Why the engine cannot acknowledge writes. */
  #failure: StoreError | undefined
  #closing: Promise<void> | undefined
  /** The number of keys that belong to services. */
  #serviceKeyCount = 0
  /** How many of those keys hold the store's bookkeeping rather than state. */
  #bookkeepingKeyCount = 0
  #hasSetAsideChanges = false

  /** Use `node.store`. @throws OptionError; TsunagiError `ERR_NAME_TAKEN`, `ERR_UNSUPPORTED` */
  constructor(options: ResolvedStoreOptions, host: LocalNode, onClose: () => void) {
    const { actorStore, clock: nodeClock, logger, limits, shutdown } = internalsOf(host)
    const clock = options.name === actorStore ? (nodeClock.fake?.heartbeats ?? nodeClock) : nodeClock
    const core = new StoreCore(options, clock)
    const updates = new Updates(core)
    const computations = new Computations(core, (key, error) => this.#refreshFailed(key, error))
    super(core, computations, updates, '')
    this.#quorum = computations.quorum
    rejectUnknownEvents<StoreEvents>(this, 'a store', {
      change: 1,
      loader: 1,
      failed: 1,
      recovered: 1,
      'refresh-failed': 1,
      close: 1,
    })
    this.name = options.name
    this.#host = host
    this.#options = options
    this.#core = core
    const isOutageLogged = (): boolean => this.#isOutageLogged
    this.#roles = new Roles(core, host.name, reportLostRoles(host, options.name, isOutageLogged))
    const isLate = (): boolean => shutdown.hasReached('grace') && !shutdown.has('earlier-call')
    this.#locks = new Locks(core, options.gracePeriod, this.#roles, host.conditions, isLate)
    internals.set(this, { core, roles: this.#roles })
    this.#onClose = onClose
    this.functions = new FunctionsImpl(options.functions, { self: host.name, clock, logger, limits })

    const context: EngineContext = {
      name: options.name,
      host,
      clock,
      wallClock,
      logger,
      terms: options.terms,
      options: options.engineOptions,
      observer: this.#observer(),
      admit: (write, peer) => this.functions.admitWrite(write, peer),
      guarded: FUNCTION_PREFIX,
    }

    // Create the server before opening the engine, because it throws if the name is taken.
    this.#server = options.access === 'none' ? undefined : new StoreServer(this, this.functions, host, core)
    try {
      this.#engine = options.engine.open(context)
    } catch (error) {
      this.#server?.close()
      throw error
    }

    core.attach(this.#engine)
    this.#announcement = this.#server && new StoreAnnouncement(host, core, this.#server.pid)
    this.functions.attach(this.#engine)
    this.#roles.start()
    for (const [key] of this.#engine.entries()) if (isServiceKey(key)) this.#countServiceKey(key, 1)
    this.#guard = EngineGuard.open(host, options.name, options.engine.name, this.#engine)
    core.onClose(yieldToEarlierEngines(host, options.name, this.#engine, this.#guard))
    core.onClose(watchSingleCopy(host, options, () => this.#statusWithout(this.#bookkeepingKeyCount)))
    if (!options.isDefaultEngine) core.onClose(includeInReadiness(host, options.name, core))
  }

  get capabilities(): StoreCapabilities {
    const { isEmbedded } = this.#options.engine
    return { loader: isEmbedded, members: isEmbedded, disk: isEmbedded }
  }

  get engine(): string {
    return this.#options.engine.name
  }

  get keep(): 'all' | 'used' | 'none' {
    return this.#options.engineOptions.keep ?? 'all'
  }

  get members(): readonly string[] {
    return this.#options.engineOptions.members ?? []
  }

  get directory(): string | undefined {
    return this.#options.engineOptions.directory
  }

  findKeys(options?: KeyPageOptions): Promise<KeyPage> {
    return findKeys(this.#core, options)
  }

  get closed(): boolean {
    return this.#core.closed
  }

  get [STORE_ID](): string | undefined {
    return this.#engine.id
  }

  get status(): EngineStatus {
    const status = this.#statusWithout(this.#serviceKeyCount)
    return {
      ...status,
      size: this.keep === 'none' ? 0 : status.size,
      ...(this.#guard && { excluded: [...(status.excluded ?? []), ...this.#guard.excluded] }),
      ...(this.#failure && { missing: this.#failure.message, failure: this.#failure }),
    }
  }

  get stats(): StoreStats {
    return { ...this.#core.counts }
  }

  async ready(options: ReadyOptions = {}): Promise<void> {
    rejectUnknownOptions(options, ['nodes', ...WAIT_OPTIONS])
    if (options.nodes !== undefined) integer(0, Number.MAX_SAFE_INTEGER)(options.nodes, 'nodes')
    options.signal?.throwIfAborted()
    await this.#core.gate.ready(options)
  }

  lock(name: string, options?: HoldOptions): Promise<AcquiredLock>
  lock<T>(name: string, fn: (lock: LockHandle) => Promise<T> | T, options?: HoldOptions): Promise<T>
  async lock<T>(
    name: string,
    second?: HoldOptions | ((lock: LockHandle) => Promise<T> | T),
    options?: HoldOptions,
  ): Promise<T | AcquiredLock> {
    this.#checkRole(name)
    // Any other argument, such as the promise in `lock(name, work())`, is a mistake that would hold the lock forever.
    const wantsHandle = options === undefined && (second === undefined || isPlainObject(second))
    if (wantsHandle) return this.#locks.acquire(name, second as HoldOptions | undefined)
    return this.#locks.run(name, checkFunction<(lock: LockHandle) => T>(second, 'fn'), options)
  }

  singleton(name: string, start: StartSingleton, ignored?: unknown): Singleton {
    this.#checkRole(name)
    checkFunction(start, 'start')
    rejectArgument(ignored, 'store.singleton()', 'To stop it, or to let it finish, call `await singleton.close()`')
    const tracked: StartSingleton = (handle) => {
      return trackStart(this.#host.conditions, `singleton ${name}`, handle.signal, () => start(handle))
    }
    return new SingletonImpl(this.#core, this.#roles, name, tracked, this.#failureLogger('singleton', name))
  }

  service(name: string, start: StartService, ignored?: unknown): Service {
    this.#checkRole(name)
    checkFunction(start, 'start')
    rejectArgument(ignored, 'store.service()', 'Callers pass `timeout` and `signal` to call(), and close() stops it')
    const { keep, maxBytes, maxEntries } = this.#options.engineOptions
    if (keep === 'used' || maxBytes !== undefined || maxEntries !== undefined) {
      const message =
        "a service needs all its values: give it a store without `keep: 'used'`, `maxEntries` and `maxBytes`"
      throw new TsunagiError('ERR_UNSUPPORTED', message)
    }

    const service: ServiceImpl = new ServiceImpl(
      this.#core,
      this.#roles,
      this.#host,
      name,
      (state, context) =>
        trackStart(this.#host.conditions, `service ${name}`, context.signal, () => start(state, context)),
      !(WRITES_ONLY_STATE in start),
      this.#failureLogger('service', name),
      () => this.#services.delete(service),
    )
    this.#services.add(service)
    return service
  }

  leader(name: string, options: LeaderOptions = {}): Leader {
    this.#checkRole(name)
    rejectUnknownOptions(options, ['candidate'])
    const isCandidate = boolean(options.candidate ?? true, 'candidate')
    return new LeaderImpl(this.#core, this.#roles, this.#host.name, name, isCandidate)
  }

  get roles(): readonly Role[] {
    return this.#roles.list
  }

  define(name: string, fn: Distributable | string | VersionedSource, options?: DefineOptions): Promise<FunctionInfo> {
    return this.functions.define(name, fn, options)
  }

  call<A extends unknown[], R>(
    name: string,
    args: A,
    make: () => Distributable<A, R> | string | Promise<Distributable<A, R> | string>,
    options?: RunOptions,
  ): Promise<Awaited<R>> {
    return this.functions.call(name, args, make, options)
  }

  run(name: string, args: readonly unknown[], options?: RunOptions): Promise<unknown> {
    return this.functions.run(name, args, options)
  }

  events(
    options: { readonly signal?: AbortSignal | undefined } = {},
  ): AsyncIterableIterator<StoreEvent> & AsyncDisposable {
    rejectUnknownOptions(options, ['signal'])
    return this.#hub.events(options.signal, internalsOf(this.#host).limits)
  }

  async close(): Promise<void> {
    // Code that is still running under a lock or another role can use the store until it finishes.
    if (this.#roles.isBusy) await this.leave()
    this.#core.forget()
    return this.leave()
  }

  /** Like {@link Store.close}, but the values remain readable until `close` is called. Used during node shutdown. */
  leave(): Promise<void> {
    this.#closing ??= this.#roles.isBusy
      ? this.#roles.close(internalsOf(this.#host).shutdown).then(() => this.#close())
      : this.#close()
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [inspect.custom](): string {
    const { loader, role, size } = this.status
    const state = this.closed ? 'closed' : `${role}, ${size} keys, loader ${loader ?? 'unknown'}`
    return `Store<${this.name}, ${state}>`
  }

  /** The engine's status, where `size` excludes the keys of roles and functions, and `keyCount` further keys. */
  #statusWithout(keyCount: number): EngineStatus {
    const status = this.#engine.status()
    return { ...status, size: Math.max(0, status.size - this.#roles.size - this.functions.size - keyCount) }
  }

  async #close(): Promise<void> {
    await Promise.all(Array.from(this.#services, (service) => service.close()))
    this.#core.close()
    this.#roles.stop()
    this.#server?.close()
    this.#guard?.close()
    await Promise.all([this.#engine.close(), this.functions.close()])
    this.#onClose()
    this.#emit({ type: 'close' })
    this.#hub.close()
  }

  #observer(): EngineObserver {
    return {
      change: (change) => {
        if (this.functions.changed(change) || this.#roles.changed(change)) return
        if (isServiceKey(change.key)) return this.#serviceChanged(change)
        if (change.evicted) this.#core.counts.evicted++
        this.#core.changed(change)
        if (this.listenerCount('change') > 0) this.#emitChange(change)
      },
      loader: (name) => {
        this.#roles.loaderChanged(name)
        this.#quorum.loaderChanged(name)
        this.#announcement?.update()
        // Without a local copy, the marker of an import can only be found by asking the server.
        if (name !== undefined && this.keep === 'none') void reportIncompleteImport(this.#host, this.#core)
        this.#emit({ type: 'loader', name }, name)
      },
      failed: (error) => {
        this.#announcement?.update()
        if (error !== undefined) {
          this.#failure = error
          if (error.code === 'ERR_STORE_SPLIT') this.#core.splitListeners.call(error)
          if (error.code !== 'ERR_NO_LOADER' || !this.#isOutageLogged) this.#warn({ err: error }, error.message)
          this.#emit({ type: 'failed', error }, error)
        } else if (this.#failure !== undefined) {
          this.#failure = undefined
          this.#emit({ type: 'recovered' })
        }
      },
    }
  }

  /** An engine may report a failure while it is being opened. */
  get #isOutageLogged(): boolean {
    return (this.#engine as StoreEngine | undefined)?.session?.isOutageLogged === true
  }

  #emitChange(change: Change): void {
    for (const listener of this.rawListeners('change')) callSafely(() => listener.call(this, toOwnChange(change)))
  }

  #serviceChanged(change: Change): void {
    const difference = Number(change.entry !== undefined) - Number(change.previous !== undefined)
    if (difference !== 0) this.#countServiceKey(change.key, difference)
    for (const service of this.#services) service.changed(change)
  }

  #countServiceKey(key: string, difference: number): void {
    this.#serviceKeyCount += difference
    if (key === IMPORT_MARKER_KEY && difference > 0) void reportIncompleteImport(this.#host, this.#core)
    if (isBookkeepingKey(key)) this.#bookkeepingKeyCount += difference
    if (this.#hasSetAsideChanges || !key.startsWith(SET_ASIDE_PREFIX)) return

    this.#hasSetAsideChanges = true
    const problem = 'it has changes to a service that version 1 had yet to merge, and that are never applied'
    this.#warn({}, `${problem}. They are kept, and \`tsunagi store export\` includes them`)
  }

  /** @throws OptionError; TsunagiError `ERR_CLOSED` */
  #checkRole(name: string): void {
    if (typeof name !== 'string') throw new OptionError('name', name, 'a string')
    keyText('', name)
    // Throws if the store is closed.
    void this.#core.engine
  }

  #refreshFailed(key: string, error: unknown): void {
    const fields = { err: error, key: loggableKey(this.name, key) }
    this.#warn(fields, `a stale value could not be recomputed: ${errorMessageWithName(error)}`)
    this.#emit({ type: 'refresh-failed', key, error }, key, error)
  }

  #failureLogger(kind: 'singleton' | 'service', name: string): (error: unknown) => void {
    return (error) => {
      // The default logger omits the stack of a system error from a warning.
      const level = isUnexpected(error) ? 'error' : 'warn'
      const message = `store ${this.name}: the ${kind} ${name} failed: ${errorMessage(error)}`
      internalsOf(this.#host).logger[level]({ store: this.name, err: error, [kind]: name }, message)
    }
  }

  #warn(data: object, message: string): void {
    internalsOf(this.#host).logger.warn({ store: this.name, ...data }, `store ${this.name}: ${message}`)
  }

  #emit<K extends StoreEvent['type']>(event: Extract<StoreEvent, { readonly type: K }>, ...args: StoreEvents[K]): void {
    if (eventChannel.hasSubscribers) eventChannel.publish({ self: this.#host.name, store: this.name, ...event })
    this.#hub.emit(event, ...args)
  }
}

/**
 * Keeps the node unready until an engine with external storage has loaded its data, or until the returned function is
 * called. The embedded engine registers itself, because it also waits for discovery.
 */
function includeInReadiness(host: LocalNode, name: string, core: StoreCore): () => void {
  const { readiness } = internalsOf(host)
  const source = { description: `store ${name}`, needsQuorum: false, hasCaughtUp: false }
  const remove = (): void => void readiness.delete(source)
  readiness.add(source)
  core.gate.ready({ timeout: Number.POSITIVE_INFINITY }).then(remove, () => {})
  return remove
}
