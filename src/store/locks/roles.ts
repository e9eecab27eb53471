import { randomUUID } from 'node:crypto'
import { withoutContext } from '../../base/async-context.ts'
import type { Timer } from '../../base/clock.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { PrefixIndex } from '../../base/prefix-index.ts'
import { queueMicrotask } from '../../base/timers.ts'
import {
  addAbortCallback,
  deferred,
  isTimeoutReason,
  removeAbortCallback,
  until,
  type WaitOptions,
  withTimeout,
} from '../../base/wait.ts'
import type { Change, Durability, SubmitOptions } from '../engine/engine.ts'
import { STARTUP_GRACE_MS, startupKey } from '../engine/role-rules.ts'
import { StoreError } from '../engine/store-error.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import type { StoreCore } from '../values/store-core.ts'
import {
  type CandidateAction,
  Candidates,
  type Holder,
  type LossReason,
  queueId,
  type Role,
  type RoleKind,
} from './candidates.ts'
import { describeRole, leavingError, RoleRequest } from './role-request.ts'

const NEVER_ABORTED = new AbortController().signal
/** The delay before a failed write of a candidate's key is retried. */
const RETRY_DELAY_MS = 1000
/** An embedded store that has had no loader for this many heartbeats is cut off. An election takes less time. */
const CUT_OFF_HEARTBEATS = 2

/** The handle passed to the holder of a lock or a singleton. */
export interface LockHandle {
  /**
   * A fencing token that increases with each holder. Writes to the lock's store from inside its function carry it
   * automatically. Pass it to other writes, so that they fail once the lock is lost.
   */
  readonly fence: number
  /**
   * Aborts with StoreError `ERR_LOCK_LOST` when this node loses the lock, or with `ERR_CLOSED` when the store closes.
   */
  readonly signal: AbortSignal
}

/** Options for `store.lock`. */
export interface HoldOptions extends WaitOptions {
  /**
   * How many callers in the cluster may hold the lock at once, which makes it a semaphore. If callers disagree, no holder
   * shares the lock with more callers than it asked for, so a call without this option holds the lock alone.
   *
   * Each holder has its own `signal` and `fence`. Several fencing tokens are then valid at once, so an outside database
   * must not reject the lower ones. Default 1, at most 1,000.
   */
  readonly concurrency?: number | undefined
  readonly durability?: Durability | undefined
  /**
   * How long `node.leave()` lets this call acquire the lock and finish, in milliseconds. The period does not count
   * toward the deadline of `leave()`, and `signal` aborts only afterward. It covers a call that is made before `leave()`, and meanwhile the node's modules pass new calls to other
   * providers. Default: the store's `gracePeriod`, which is 0 unless it is set. At most a day.
   */
  readonly gracePeriod?: number | undefined
}

/** `holder` is the node of the oldest holder. */
export type TimedOutWait = { readonly holder: string; readonly holderCount: number; readonly waitedMs: number }

interface HoldLimits extends HoldOptions {
  readonly timeout: number
  /** Called when the wait times out while a node holds the role. */
  readonly onTimeout?: (wait: TimedOutWait) => void
  /** Whether to wait until this request has left the queue, so that it cannot block a later attempt on another node. */
  readonly awaitsRelease?: boolean
  /** Whether the application's own code runs under the role: see {@link Roles.stopApplication}. */
  readonly isApplication?: boolean
  /** See {@link RoleRequest.isNested}. */
  readonly isNested?: boolean
}

const LOSS_REASONS: Readonly<Record<LossReason, string>> = {
  taken: 'the loader lost its connection to this node',
  split: "this node's copy of the store is split",
  frozen: 'this process was frozen or busy for too long',
  'no-loader': 'this node has lost its loader',
  unconfirmed: 'this node could not reach a quorum in time',
  expired:
    'this node could not renew its lease in time. The server may be unreachable, or have failed over or lost data',
}

/** A store on a server has no loader. */
const SERVER_LOSS_REASONS: Readonly<Record<LossReason, string>> = {
  ...LOSS_REASONS,
  taken: "this node's lease has ended on the server, or the server has failed over or lost data",
  'no-loader': 'this node has lost its connection to the server',
}

/**
 * Runs the {@link Candidates} of a store. Locks, leaders and singletons are all built on {@link Roles.hold}.
 */
export class Roles {
  readonly #core: StoreCore
  readonly #candidates: Candidates
  readonly #onLost: (error: Error) => void
  readonly #requests = new Map<string, RoleRequest>()
  /** The requests that have been granted and not yet released, by their description. */
  readonly #granted = new Map<string, Set<RoleRequest>>()
  readonly #listeners = new PrefixIndex<(queue: string) => void>()
  /** The number of candidate keys whose deletion is in flight. */
  #pendingDeletes = 0
  /** The callbacks that wait for the deletion of a candidate's key. */
  readonly #onDeleted = new Map<string, () => void>()
  /** Called when a role may have been handed over. */
  #onLeft: (() => void) | undefined
  #timer: Timer | undefined
  /** When the store lost its loader. Infinite while it has one, and undefined until it has had one. */
  #loaderLostAt: number | undefined
  #isOnServer = false
  #isActionDue = false
  #tickedAt = 0
  readonly #stoppedKinds = new Set<RoleKind>()
  #refusesLocks = false
  #isClosing = false

  /** @param self the name of this node @param onLost called when this node loses a role that it holds */
  constructor(core: StoreCore, self: string, onLost: (error: Error) => void) {
    this.#core = core
    this.#onLost = onLost
    const { heartbeat, lease } = core.options.engineOptions
    const read = (key: string) => core.live(key)?.version
    const isCurrent = (): boolean => core.engine.isCurrent
    // The loader can still change while a closed store hands over its data.
    const isSessionExpiring = (): boolean => !core.closed && core.engine.session?.isValid === false
    const now = (): number => core.clock.now()
    const client = `${self}#${randomUUID()}`
    const hasQuorum = core.options.engine.name === 'mesh'
    this.#candidates = new Candidates({ client, heartbeat, lease, hasQuorum, now, read, isCurrent, isSessionExpiring })
    core.splitListeners.add((error) => queueMicrotask(() => this.#endAll(error)))
  }

  /** The number of keys that candidates have in the store. */
  get size(): number {
    return this.#candidates.size
  }

  /** Every role that currently has a holder. */
  get list(): Role[] {
    return this.#core.failure === undefined ? [...this.#candidates.roles()] : []
  }

  /** See {@link Candidates.wasRecentlyFrozen}. */
  get wasRecentlyFrozen(): boolean {
    return this.#candidates.wasRecentlyFrozen
  }

  /** Whether any role must be released before the store can close. */
  get isBusy(): boolean {
    if (this.#requests.size > 0) return true
    return this.#pendingDeletes > 0 && !this.#core.closed && this.#core.engine.status().loader !== undefined
  }

  /** The requests under which the application's code is running. */
  get running(): RoleRequest[] {
    return [...this.#requests.values()].filter((each) => each.isApplication && each.fence > 0 && !each.isLingering)
  }

  /** The longest `gracePeriod` among the requests that hold a role, or wait for one. */
  get graceMs(): number {
    let longest = 0
    for (const { gracePeriod, isAborted } of this.#requests.values()) {
      if (!isAborted) longest = Math.max(longest, gracePeriod)
    }
    return longest
  }

  /** Must be called once the engine is attached to the store. */
  start(): void {
    this.#isOnServer = this.#core.engine.session !== undefined
    for (const [key, { version }] of this.#core.table.entries()) this.#candidates.changed(key, version)
    this.loaderChanged(this.#core.engine.status().loader)
  }

  /** Handles a table change. Returns whether the key belongs to a role. */
  changed({ key, entry }: Change): boolean {
    if (!this.#candidates.changed(key, entry?.version)) return false
    this.#scheduleActions()
    return true
  }

  loaderChanged(name: string | undefined): void {
    if (name !== undefined) this.#loaderLostAt = Number.POSITIVE_INFINITY
    else this.#loaderLostAt &&= Math.min(this.#loaderLostAt, this.#core.clock.now())
    this.#candidates.loaderChanged(name)
    this.#scheduleActions()
    this.#onLeft?.()
  }

  holder(kind: RoleKind, name: string): Holder | undefined {
    return this.#core.failure === undefined ? this.#candidates.holder(kind, name) : undefined
  }

  /**
   * Whether a role's holder has this node's name, but may be another live process. Among connected nodes, names are
   * unique, so without a server such a holder can only be this node's dead predecessor.
   */
  isHeldByNamesake(kind: RoleKind, name: string): boolean {
    return this.#isOnServer && this.#candidates.isHeldByNamesake(kind, name)
  }

  /** Whether this node still holds a role with this fencing token, based on the latest local state. */
  check(kind: RoleKind, name: string, fence: number): boolean {
    this.#candidates.tick()
    this.#runActions()
    return this.holder(kind, name)?.fence === fence
  }

  /**
   * Runs the periodic check of the leases if it is overdue. After a pause, requests can reach the application before the
   * timer fires.
   */
  readonly checkLeases = (): void => {
    const { clock, closed, options } = this.#core
    if (this.#timer === undefined || closed) return
    if (clock.now() - this.#tickedAt > options.engineOptions.heartbeat / 4) withoutContext(() => this.#tick())
  }

  /** Whether a node is queued for a role behind the holder. */
  waits(kind: RoleKind, name: string, node: string): boolean {
    return this.#candidates.waits(kind, name, node)
  }

  /** Calls `listener` when the holder of a role may have changed. Returns a function that removes it. */
  onChange(kind: RoleKind, name: string, listener: () => void): () => void {
    return this.#listeners.addKey(queueId(kind, name), () => listener())
  }

  /** Like {@link onChange}, for all roles. A very long name is passed as its hash. */
  onAnyChange(listener: (name: string) => void): () => void {
    return this.#listeners.addPrefix('', (queue) => listener(queue.slice(queue.indexOf('\0') + 1)))
  }

  /** Waits without a timeout until the store is writable. The store itself reports the reason for any delay. */
  ready(signal: AbortSignal): Promise<void> {
    return this.#core.engine.ready({ timeout: Number.POSITIVE_INFINITY, signal })
  }

  /**
   * Acquires a role and calls `use`. The role passes to the next candidate once the result of `use` has settled.
   *
   * @throws any error from `use` or `store.put`; TsunagiError `ERR_TIMEOUT`
   */
  async hold<T>(
    kind: RoleKind,
    name: string,
    use: (request: RoleRequest) => Promise<T> | T,
    options: HoldLimits,
  ): Promise<T> {
    const { signal } = options
    signal?.throwIfAborted()
    const isRetired = kind === 'singleton' ? this.#stoppedKinds.has(kind) : this.#refusesLocks
    if (this.#isClosing) throw this.#core.closedError()
    if (isRetired && options.isApplication) throw leavingError(describeRole(kind, name), false)
    if (this.#timer === undefined) withoutContext(() => this.#tick())

    const request = new RoleRequest(kind, name, this.checkLeases)
    request.isSingleAttempt = options.timeout === 0
    request.isApplication = options.isApplication === true
    request.isNested = options.isNested === true
    request.gracePeriod = options.gracePeriod ?? 0
    const key = this.#candidates.join(kind, name, options.concurrency)
    this.#requests.set(key, request)
    const onAbort = (): void => request.abort(signal?.reason)
    addAbortCallback(signal, onAbort)

    try {
      await this.#wait(key, request, options)
      removeAbortCallback(signal, onAbort)
      this.checkLeases()
      if (!request.isAborted) return await use(request)
    } finally {
      removeAbortCallback(signal, onAbort)
      this.#requests.delete(key)
      if (request.fence > 0) this.#released(request)
      // A caller that has canceled its wait, or could not even join the queue, gets its error without a further delay.
      const isQueued = request.fence > 0 || (!request.isAborted && this.#core.live(key) !== undefined)
      this.#candidates.leave(key)
      this.#runActions()
      if (options.awaitsRelease && isQueued) await this.#deletion(key)
    }

    // The role was lost before `use` could start, for example because this process was frozen. Queue again.
    return this.hold(kind, name, use, options)
  }

  /**
   * Runs a holder's startup code. During startup, the holder keeps its role even if it blocks the event loop, for up to
   * {@link STARTUP_GRACE_MS}. Otherwise a slow startup would make every candidate in turn lose the role, forever.
   *
   * @throws any error from `start` or `store.put`
   */
  async whileStarting({ fence, signal }: LockHandle, start: () => Promise<void>): Promise<void> {
    const { engine } = this.#core
    const [holder] = [...this.#requests].find(([, request]) => request.fence === fence) ?? ['']
    const key = startupKey(fence)
    const options = { fence, signal, timeout: Number.POSITIVE_INFINITY }

    try {
      await engine.submit({ kind: 'put', key, value: null, ephemeral: true, ttl: STARTUP_GRACE_MS }, options)
      this.#candidates.setStarting(holder, true)
      await (engine.session?.extendDuring(STARTUP_GRACE_MS, start) ?? start())
      // This fenced write fails if the role was lost during startup.
      await engine.submit({ kind: 'delete', key }, options)
    } finally {
      this.#candidates.setStarting(holder, false)
      this.#runActions()
    }
  }

  /**
   * Aborts the application's singletons or lock requests, while the leaving node can still serve their cleanup. New
   * locks can still be taken, and nested requests keep waiting, because the holders may need them. Idempotent.
   */
  stopApplication(kind: RoleKind): void {
    if (!this.#stoppedKinds.has(kind)) this.#abortApplication(kind)
  }

  /** Aborts the application's lock requests, and rejects later ones. Idempotent. */
  refuseLocks(): void {
    if (this.#refusesLocks) return
    this.#refusesLocks = true
    this.#abortApplication('lock')
  }

  /** Hands over the singletons that have stopped, without waiting for the store to close: see {@link RoleRequest.linger}. */
  releaseLingering(): void {
    for (const request of this.#requests.values()) if (request.isLingering) request.abort(undefined)
  }

  #abortApplication(kind: RoleKind): void {
    this.#stoppedKinds.add(kind)
    for (const request of [...this.#requests.values()]) {
      const isNeeded = request.isNested && request.fence === 0 && !this.#refusesLocks
      if (request.isApplication && request.kind === kind && !isNeeded) request.retire()
    }
  }

  /** Aborts all work running under this node's roles, and releases the roles once that work has stopped. */
  async close(shutdown: {
    readonly terminateMs: number
    cutShort(what: string, names: string[]): void
  }): Promise<void> {
    this.#isClosing = true
    for (const request of this.#requests.values()) request.abort(this.#core.closedError())

    const follow = (changed: () => void): (() => void) => {
      this.#onLeft = changed
      return () => {}
    }
    const idle = (signal: AbortSignal): Promise<void> => until(() => !this.isBusy, follow, signal)
    const { clock } = this.#core
    // After a timeout, the roles pass to the next candidates when the loader loses its connection to this node.
    await withTimeout({ clock, timeout: shutdown.terminateMs }, 'its roles were not released', idle).catch(() => {
      for (const { description } of this.#requests.values()) {
        shutdown.cutShort('aborted code did not stop in time', [description])
      }
    })
  }

  /** Must be called when the store has closed. */
  stop(): void {
    this.#isClosing = true
    this.#timer?.cancel()
    for (const done of this.#onDeleted.values()) done()
  }

  /** Resolves when a candidate's key has been deleted, or after one heartbeat. The deletion is retried regardless. */
  async #deletion(key: string): Promise<void> {
    const { clock, closed, options } = this.#core
    if (closed) return

    const { promise, resolve } = deferred()
    const timer = clock.after(options.engineOptions.heartbeat, resolve, { keepAlive: true })
    this.#onDeleted.set(key, resolve)
    await promise
    this.#onDeleted.delete(key)
    timer.cancel()
  }

  /** Resolves when the role is granted. With a `timeout` of 0, tries once and does not wait. */
  async #wait(key: string, request: RoleRequest, limits: HoldLimits): Promise<void> {
    const { concurrency, timeout, durability, onTimeout } = limits
    const { clock } = this.#core
    const since = clock.now()
    const written = this.#put(key, timeout === 0 ? { durability } : { durability, timeout })
    await Promise.race([request.granted, written])
    if (durability === 'all') await written
    // While a snapshot's changes are being delivered, the queue is behind the table and may even lack this candidate.
    if (timeout === 0 && !this.#core.engine.isCurrent) await Promise.race([request.granted, this.#core.engine.ready()])
    if (request.fence > 0) return

    const { kind, name } = request
    const reportTimeout = (waitedMs: number): void => {
      const holder = this.holder(kind, name)?.node
      if (holder !== undefined)
        onTimeout?.({ holder, holderCount: this.#candidates.admittedCount(kind, name), waitedMs })
    }
    const timeoutError = (): Error => {
      if (timeout > 0) reportTimeout(timeout)
      const why = this.#explainWait(request, this.holder(kind, name)?.node, concurrency)
      return new TsunagiError(
        'ERR_TIMEOUT',
        `${request.description} was not acquired within ${Math.round(timeout)} ms: ${why}`,
      )
    }
    if (timeout === 0 && !this.#candidates.isAdmitted(key)) throw timeoutError()

    // A free role can still need a lease renewal before it is granted, for example after a failover.
    const leftMs = timeout === 0 ? defaultTimeout(this.#core.options.engineOptions) : timeout - (clock.now() - since)
    try {
      await withTimeout({ clock, timeout: Math.max(0, leftMs) }, timeoutError, request.granted)
    } catch (error) {
      if (isTimeoutReason(error)) reportTimeout(clock.now() - since)
      throw error
    }
  }

  /** Says why a request has not been granted. @param node the node of the oldest holder */
  #explainWait(request: RoleRequest, node: string | undefined, concurrency = 1): string {
    const count = this.#candidates.admittedCount(request.kind, request.name)
    const limited = count < concurrency ? ', and a holder or an earlier waiter has a lower `concurrency`' : ''
    if (count > 1) return `${count} callers hold it${limited}`

    return [...(this.#granted.get(request.description) ?? [])].some(({ isAborted }) => isAborted)
      ? 'this node has lost it earlier, and must release that handle first'
      : `${node ?? 'no node'} holds it`
  }

  async #put(key: string, options: SubmitOptions): Promise<void> {
    const { expected } = this.#candidates
    try {
      await this.#core.engine.submit({ kind: 'put', key, value: null, ephemeral: true, expected }, options)
    } catch (error) {
      if (!hasCode(error, 'ERR_VERSION')) throw error
    }
    this.#candidates.written(key)
    this.#runActions()
  }

  async #renew(): Promise<void> {
    try {
      // A consistent read waits for the end of the leader's log, so it sees a revocation that is still pending.
      await this.#core.engine.catchUp(NEVER_ABORTED)
      this.#candidates.renewed(true)
    } catch {
      this.#candidates.renewed(false)
    }
    this.#runActions()
  }

  #scheduleActions(): void {
    if (this.#isActionDue || this.#candidates.actions.length === 0) return
    this.#isActionDue = true
    queueMicrotask(() => {
      this.#isActionDue = false
      this.#runActions()
    })
  }

  #runActions(): void {
    const candidates = this.#candidates
    while (candidates.actions.length > 0) {
      const { actions } = candidates
      candidates.actions = []
      for (const action of actions) this.#execute(action)
    }
    this.#onLeft?.()
  }

  #execute(action: CandidateAction): void {
    switch (action.kind) {
      case 'put':
        return this.#retry(async () => {
          if (this.#requests.has(action.key)) await this.#put(action.key, { timeout: Number.POSITIVE_INFINITY })
        })
      case 'delete':
        this.#pendingDeletes++
        return this.#retry(async () => {
          const { engine } = this.#core
          await engine.submit({ kind: 'delete', key: action.key }, { timeout: Number.POSITIVE_INFINITY })
          this.#pendingDeletes--
          this.#onDeleted.get(action.key)?.()
          this.#onLeft?.()
        })
      case 'renew':
        return void this.#renew()
      case 'granted':
        return this.#grant(action.key, action.fence)
      case 'lost':
        return this.#lose(action.key, action.loss)
      case 'changed':
        for (const listener of this.#listeners.matching(action.queue)) listener(action.queue)
        return
    }
  }

  #grant(key: string, fence: number): void {
    const request = this.#requests.get(key)
    if (request === undefined) return
    getOrAdd(this.#granted, request.description, () => new Set()).add(request)
    request.grant(fence)
  }

  #released(request: RoleRequest): void {
    request.isReleased = true
    const granted = this.#granted.get(request.description)
    granted?.delete(request)
    if (granted?.size === 0) this.#granted.delete(request.description)
  }

  #lose(key: string, loss: LossReason): void {
    const request = this.#requests.get(key)
    if (request === undefined || request.loss !== undefined) return

    const reasons = this.#isOnServer ? SERVER_LOSS_REASONS : LOSS_REASONS
    request.loss = new StoreError('ERR_LOCK_LOST', `${request.description} was lost: ${reasons[loss]}`)
    if (request.isAborted) return
    request.abort(request.loss)
    this.#onLost(request.loss)
  }

  /** The history that the store has continued does not know this node's candidates, so it may grant their roles. */
  #endAll(error: StoreError): void {
    for (const [key, request] of this.#requests) {
      if (request.fence > 0) this.#lose(key, 'split')
      else request.abort(error)
    }
    for (const { kind, name } of this.#candidates.roles())
      this.#execute({ kind: 'changed', queue: queueId(kind, name) })
  }

  /** Retries a write until it succeeds, or the store is closed or split. */
  #retry(write: () => Promise<void>): void {
    if (this.#core.closed || this.#core.failure !== undefined) return
    write().catch(() => this.#core.clock.after(RETRY_DELAY_MS, () => this.#retry(write)))
  }

  #rejectAttemptsIfCutOff(): void {
    const { heartbeat } = this.#core.options.engineOptions
    const now = this.#core.clock.now()
    if (this.#isOnServer || now - (this.#loaderLostAt ?? now) < CUT_OFF_HEARTBEATS * heartbeat) return
    for (const request of this.#requests.values()) {
      if (!request.isSingleAttempt || request.fence > 0) continue
      request.abort(
        new StoreError('ERR_NO_QUORUM', `${request.description} was not acquired: ${LOSS_REASONS['no-loader']}`),
      )
    }
  }

  #tick(): void {
    const { clock, options } = this.#core
    // The actions run the application's listeners, which may check the leases again.
    this.#tickedAt = clock.now()
    this.#timer?.cancel()
    this.#timer = clock.after(options.engineOptions.heartbeat / 4, () => this.#tick())

    this.#rejectAttemptsIfCutOff()
    this.#candidates.tick()
    this.#runActions()
  }
}

/** Resolves when a signal has aborted. */
export function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve()
    else addAbortCallback(signal, resolve)
  })
}
