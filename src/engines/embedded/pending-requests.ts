import type { Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { explainStall } from '../../base/process-stall.ts'
import { abortable } from '../../base/wait.ts'
import { decode, type Term } from '../../erlang/term/index.ts'
import type {
  Applied,
  Command,
  Delete,
  EngineContext,
  EngineIncrementOptions,
  Entry,
  Lease,
  LeaseOptions,
  LeaseOutcome,
  Lifetime,
  Put,
  SubmitOptions,
} from '../../store/engine/engine.ts'
import { PendingBytes } from '../../store/engine/pending-bytes.ts'
import { isConflict, StoreError } from '../../store/engine/store-error.ts'
import { encodeValue, StoredEntry, ValueDecoder } from '../../store/engine/stored-entry.ts'
import { NO_VERSION, type Version } from '../../store/engine/version.ts'
import { encodeWrites, writeTooLarge } from '../../store/engine/write-size.ts'
import { checkKey, checkVersion } from './packer.ts'
import type { Refusal } from './replication/log/actions.ts'
import {
  ephemeralLifetime,
  type Increment,
  type Operation,
  type Outcome,
  sizeOf,
  type Write,
} from './replication/log/log.ts'
import type { LeaseRequest, LeaseVerdict } from './replication/log/messages.ts'
import type { Replica } from './replication/raft/replica.ts'
import { keepExpiryMarkers } from './replication/replica/relative-writes.ts'
import { type RequestWaiter, RequestWaiters } from './request-waiters.ts'

const DEFAULT_HOLD_MS = 30_000
const MAX_HOLD_MS = 2 ** 40
const MAX_LIFETIME_MS = 2 ** 43
/** Maximum size of a whole command, including all keys. By default, a connection rejects messages over 256 MiB. */
const MAX_COMMAND_BYTES = 250 * 1024 * 1024
/** Maximum number of pending writes on this node. */
const MAX_PENDING_WRITES = 1_000_000
/** One timer keeps the process alive for all calls in this period, because a timer for each write would be costly. */
const KEEP_ALIVE_MS = 50

interface Written extends Applied {
  /** See the `settled` action. */
  readonly written: Uint8Array | undefined
}

/**
 * The writes and leases that callers on this node wait for. Turns each call into a numbered request to the replica, and
 * settles the caller's promise when the replica reports the result.
 */
export class PendingRequests {
  /** See `StoreEngine.catchUp`. */
  readonly catchUp: (signal: AbortSignal) => Promise<void>
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #handle: (event: (now: number) => void) => void
  readonly #writes: RequestWaiters<Written>
  readonly #leases: RequestWaiters<LeaseOutcome>
  /** The hold time of each requested lease, in milliseconds. */
  readonly #holds = new Map<number, number>()
  readonly #held = new Map<number, HeldLease>()
  readonly #pendingBytes = new PendingBytes()
  #lastRequest = 0
  #keepAlive: Timer | undefined

  /** @param handle runs a function that changes the replica */
  constructor(
    context: EngineContext,
    replica: Replica,
    handle: (event: (now: number) => void) => void,
    catchUp: PendingRequests['catchUp'],
  ) {
    this.catchUp = catchUp
    this.#context = context
    this.#replica = replica
    this.#handle = handle
    const timedOut = (timeout: number): Error => this.#timeoutError(timeout)
    this.#writes = new RequestWaiters(context, timedOut, (request) => handle(() => replica.requests.forget(request)))
    this.#leases = new RequestWaiters(context, timedOut, (request) => {
      this.#holds.delete(request)
      handle((now) => replica.endLease(request, undefined, now))
    })
  }

  /** Whether no call or lease is pending, so nothing can time out. */
  get isIdle(): boolean {
    return this.#writes.isEmpty && this.#leases.isEmpty && this.#held.size === 0
  }

  /** Returns a function that tells whether any of the writes submitted so far is still pending. */
  trackWrites(): () => boolean {
    const last = this.#lastRequest
    return () => this.#writes.oldest <= last
  }

  /** Encodes the writes of a command. @throws EncodeError; TsunagiError `ERR_LIMIT` */
  encode(command: Command): Write[] {
    const commands = command.kind === 'batch' ? command.writes : [command]
    const writes = encodeWrites(
      commands,
      (one) => this.#encode(one),
      ({ key, bytes }) => bytes?.length ?? key.length,
    )
    for (const marker of keepExpiryMarkers(commands)) writes.push(marker)
    checkSize(writes, this.#replica)
    return writes
  }

  /**
   * @param lease the request number of the lease that this write completes
   * @param isComputed see `Put.isComputed`
   */
  submit(writes: readonly Write[], options: SubmitOptions, lease?: number, isComputed = false): Promise<Applied> {
    const operation: Operation = isComputed ? { kind: 'write', writes, isComputed } : { kind: 'write', writes }
    // A rejected write would leave its lease held.
    const bytes = lease === undefined ? sizeOf({ operation }) : 0
    return this.#pendingBytes.track(bytes, () => this.#submit(operation, writes[0]?.key, options, lease))
  }

  /** See {@link StoreEngine.increment}. */
  async increment(key: string, by: number, options: EngineIncrementOptions): Promise<number | undefined> {
    const { ttl, stale } = encodeLifetime(options)
    const increment: Increment = { kind: 'increment', key, by, ttl, stale, keepsExpiry: options.keepsExpiry === true }
    checkKey(key)
    checkCapacity(increment, this.#replica)

    for (;;) {
      try {
        const { version, changed, written } = await this.#submit(increment, key, options)
        if (changed.length === 0) return undefined
        const entry = this.read(key)
        const bytes = written ?? (entry?.version.equals(version) ? entry.bytes : undefined)
        if (bytes !== undefined) return decode(bytes) as number
        throw new StoreError('ERR_NO_LOADER', `${key} was incremented, but the loader with the result is gone`, { key })
      } catch (error) {
        // A concurrent write to the key won and has been applied by now, so retry.
        if (!isConflict(error)) throw error
      }
    }
  }

  #submit(
    operation: Operation | Increment,
    key: string | undefined,
    { durability = this.#context.options.durability, fence, enclosingFences, ...limits }: SubmitOptions,
    lease?: number,
  ): Promise<Written> {
    return new Promise((resolve, reject) => {
      if (this.#writes.size >= MAX_PENDING_WRITES) throw new TsunagiError('ERR_LIMIT', 'too many writes are pending')
      const request = ++this.#lastRequest
      this.#writes.add(request, key, limits, resolve, reject)
      this.#handle(() =>
        this.#replica.requests.submit(request, operation, { durability, lease, fence, enclosingFences }),
      )
    })
  }

  lease(
    key: string,
    { hold = DEFAULT_HOLD_MS, newerThan, wait = true, ...limits }: LeaseOptions,
  ): Promise<LeaseOutcome> {
    return new Promise((resolve, reject) => {
      checkKey(key)
      if (newerThan !== undefined) checkVersion(newerThan)

      const request = ++this.#lastRequest
      this.#leases.add(request, key, limits, resolve, reject)
      const holdMs = Math.min(MAX_HOLD_MS, Math.max(1, Math.round(hold)))
      this.#requestLease({ kind: 'lease-request', request, key, hold: holdMs, newerThan, wait })
    })
  }

  /** Rejects timed-out calls and releases expired leases. Call at least once per heartbeat. */
  tick(now: number): void {
    this.#writes.tick(now)
    this.#leases.tick(now)
    for (const [request, lease] of this.#held) {
      if (!lease.isExpired(now)) continue
      this.leaseLost(request)
      this.#handle((now) => this.#replica.endLease(request, undefined, now))
    }
  }

  /** Keeps the process from exiting while a caller is waiting. Call it at the end of each turn. */
  keepProcessAlive(): void {
    if (this.#keepAlive !== undefined || (this.#writes.isEmpty && this.#leases.isEmpty)) return
    const renew = (): void => {
      this.#keepAlive = undefined
      this.keepProcessAlive()
    }
    this.#keepAlive = this.#context.clock.after(KEEP_ALIVE_MS, renew, { keepAlive: true })
  }

  close(error: Error): void {
    this.#writes.rejectAll(error)
    this.#leases.rejectAll(error)
    this.#keepAlive?.cancel()
    this.#holds.clear()
    for (const lease of this.#held.values()) lease.lose(error)
    this.#held.clear()
    this.#replica.leasedKeys.clear()
  }

  // Results from the replica

  settled(request: number, { version, changed, refused }: Outcome, written: Uint8Array | undefined): void {
    const waiter = this.#writes.take(request)
    if (waiter === undefined) return
    if (refused === undefined) return waiter.resolve({ version, changed, written })
    const { key, current } = refused
    const found = current === undefined ? 'no value' : `version ${current}`
    waiter.reject(new StoreError('ERR_VERSION', `${key} has ${found}, not the expected version`, { key, current }))
  }

  refused(request: number, { code, message }: Refusal): void {
    this.#holds.delete(request)
    const waiter = this.#writes.take(request) ?? this.#leases.take(request)
    if (waiter === undefined) return
    const { key } = waiter
    const node = this.#replica.loader
    waiter.reject(code === 'ERR_LIMIT' ? new TsunagiError(code, message) : new StoreError(code, message, { node, key }))
  }

  leaseAnswered(request: number, verdict: LeaseVerdict): void {
    const waiter = this.#leases.take(request)
    const hold = this.#holds.get(request) ?? DEFAULT_HOLD_MS
    this.#holds.delete(request)
    if (waiter === undefined) {
      if (verdict.kind === 'granted') this.#handle((now) => this.#replica.endLease(request, undefined, now))
      return
    }

    const key = waiter.key as string
    switch (verdict.kind) {
      case 'granted': {
        const lease = new HeldLease(this, request, key, hold, verdict.expected, this.#context.clock.now())
        this.#held.set(request, lease)
        const previous = this.#replica.leasedKeys.get(key)
        if (previous instanceof HeldLease) previous.successor = lease
        this.#replica.leasedKeys.set(key, lease)
        return waiter.resolve({ kind: 'lease', lease })
      }
      case 'held':
        return waiter.resolve({ kind: 'held' })
      case 'value': {
        const entry = this.read(key)
        // The value has already been deleted, so request the lease again.
        if (entry === undefined) return this.#requestAgain(waiter, key, hold)
        return waiter.resolve({ kind: 'entry', entry })
      }
      case 'failed':
        return waiter.reject(new StoreError('ERR_COMPUTE', verdict.message, { key, node: verdict.node }))
    }
  }

  leaseLost(request: number): void {
    this.takeLease(request)?.lose()
  }

  // For HeldLease

  get logGaps(): number {
    return this.#replica.logGaps
  }

  read(key: string): Entry | undefined {
    return this.#replica.table.read(key)
  }

  /**
   * Writes the value computed under a lease. `entry` builds an entry from that value, in case the key is gone by the
   * time the write completes.
   *
   * @throws EncodeError
   */
  complete(
    request: number,
    put: Put,
    options: SubmitOptions,
  ): { readonly written: Promise<Applied>; entry(version: Version): Entry } {
    const write = this.#encode(put)
    checkSize([write], this.#replica)
    const written = this.submit([write], options, request)
    const reader = new ValueDecoder(this.#context.terms)
    const bytes = write.bytes as Uint8Array
    const entry = (version: Version): Entry => new StoredEntry(reader, put.key, version, bytes, undefined, undefined)
    return { written, entry }
  }

  /** Releases a lease. If `failure` is set, every caller waiting for the value fails with that error message. */
  release(request: number, failure: string | undefined): void {
    this.takeLease(request)
    this.#handle((now) => this.#replica.endLease(request, failure, now))
  }

  /** Forgets a lease without telling the leader, for example because the write that completes it has settled. */
  takeLease(request: number): HeldLease | undefined {
    const lease = this.#held.get(request)
    const { leasedKeys } = this.#replica
    this.#held.delete(request)
    if (lease !== undefined && leasedKeys.get(lease.key) === lease) leasedKeys.delete(lease.key)
    return lease
  }

  #requestAgain(waiter: RequestWaiter<LeaseOutcome>, key: string, hold: number): void {
    const request = ++this.#lastRequest
    this.#leases.addAgain(waiter, request)
    this.#requestLease({ kind: 'lease-request', request, key, hold, newerThan: undefined, wait: true })
  }

  #requestLease(message: LeaseRequest): void {
    this.#holds.set(message.request, message.hold)
    this.#handle(() => this.#replica.requests.requestLease(message))
  }

  #encode(command: Put | Delete): Write {
    const { key, expected } = command
    checkKey(key)
    if (expected !== undefined && expected !== 'absent') checkVersion(expected)

    if (command.kind === 'delete') return { key, bytes: undefined, ttl: undefined, stale: 0, expected }
    const kept = command.keep === undefined && !command.keepsOwner ? undefined : this.#replica.table.read(key)
    const keepsBytes = command.keep === 'value' && kept !== undefined && kept.missingBytes === undefined
    const bytes = keepsBytes ? kept.bytes : encodeValue(command.value, this.#context.terms, false)
    const { ttl, stale } = encodeLifetime(command)
    if (kept?.owner !== undefined) return { key, bytes, ...ephemeralLifetime(kept.owner, ttl), expected }
    if (command.ephemeral) return { key, bytes, ...ephemeralLifetime(this.#replica.owner, ttl), expected }
    return { key, bytes, ttl, stale, expected }
  }

  #timeoutError(timeout: number): Error {
    const { name } = this.#context
    const { diskRefusal, loader, status, voters } = this.#replica
    const { directoryProblem, missing } = status
    if (diskRefusal !== undefined) return new StoreError('ERR_STORE_DISK', diskRefusal.message)
    if (directoryProblem !== undefined) return new StoreError(directoryProblem.code, directoryProblem.message)
    const stall = explainStall(timeout)
    if (loader !== undefined) {
      const message = `the store ${name} did not answer within ${Math.round(timeout)} ms`
      return new TsunagiError('ERR_TIMEOUT', stall === undefined ? message : `${message}: ${stall}`)
    }
    const among = voters.names.size > 1 ? `, and needs answers from most of ${[...voters.names].sort().join(', ')}` : ''
    const why = missing ?? stall ?? `it is still electing a loader${among}`
    return new StoreError(
      'ERR_NO_QUORUM',
      `the store ${name} accepted no write within ${Math.round(timeout)} ms: ${why}`,
    )
  }
}

function encodeLifetime({ ttl, stale = 0 }: Lifetime): Pick<Write, 'ttl' | 'stale'> {
  return {
    ttl: ttl === undefined || ttl > MAX_LIFETIME_MS ? undefined : Math.round(ttl),
    stale: Math.min(MAX_LIFETIME_MS, Math.round(stale)),
  }
}

/** The leader checks this as well, but the caller should not have to wait for one. */
function checkCapacity(operation: Operation | Increment, replica: Replica): void {
  const tooLarge = replica.tooLarge(operation)
  if (tooLarge !== undefined) throw new TsunagiError('ERR_LIMIT', tooLarge)
}

function checkSize(writes: readonly Write[], replica: Replica): void {
  const operation: Operation = { kind: 'write', writes }
  checkCapacity(operation, replica)

  if (sizeOf({ operation }) > MAX_COMMAND_BYTES) throw writeTooLarge(MAX_COMMAND_BYTES)
}

/** A lease that this node holds. */
class HeldLease implements Lease {
  readonly key: string
  hasSeenDeletion = false
  /** The lease that has replaced this one in `leasedKeys`, so that no deletion can fall between the two. */
  successor: HeldLease | undefined
  readonly #calls: PendingRequests
  readonly #request: number
  /** How long the lease can be held, in milliseconds. */
  readonly #holdMs: number
  readonly #expected: Version | 'absent'
  readonly #controller = new AbortController()
  readonly #grantedAt: number
  readonly #logGaps: number
  #isOver = false
  #error: Error | undefined

  constructor(
    calls: PendingRequests,
    request: number,
    key: string,
    hold: number,
    expected: Version | 'absent',
    now: number,
  ) {
    this.key = key
    this.#calls = calls
    this.#request = request
    this.#holdMs = hold
    this.#expected = expected
    this.#grantedAt = now
    this.#logGaps = calls.logGaps
  }

  get signal(): AbortSignal {
    return this.#controller.signal
  }

  async complete(value: Term, options: Lifetime & SubmitOptions = {}): Promise<Entry> {
    const { key } = this
    if (this.#isOver) return this.#currentOr(this.#error ?? this.#lostError('the lease was released'))

    // This throws if the value cannot be encoded, in which case the lease stays held.
    const put = { kind: 'put', key, value, ...options, expected: this.#expected } as const
    const { written, entry } = this.#calls.complete(this.#request, put, options)
    this.#isOver = true

    try {
      const { version } = await written
      // A value with a short lifetime may have expired already.
      return this.#calls.read(key) ?? entry(version)
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      if (error.code === 'ERR_COMPUTE_TIMEOUT' && this.#isUnchallenged) {
        // If this fails too, the store's next attempt reports why.
        const stored = await this.#completeUnderNewLease(value, options).catch(() => undefined)
        if (stored !== undefined) return stored
      }

      // The key was written or deleted first. After a failover, an error would make the store run the function again,
      // and one that memoizes its source would store the deleted value.
      const isOutdated = error.code === 'ERR_VERSION' || (error.code === 'ERR_COMPUTE_TIMEOUT' && this.hasSeenDeletion)
      if (isOutdated) return this.#calls.read(key) ?? entry(NO_VERSION)
      if (error.code === 'ERR_COMPUTE_TIMEOUT') return this.#currentOr(error)
      throw error
    } finally {
      this.#calls.takeLease(this.#request)
    }
  }

  /** Whether this node has applied the log without a gap since the grant, and found no deletion of the key. */
  get #isUnchallenged(): boolean {
    return !this.hasSeenDeletion && this.#calls.logGaps === this.#logGaps
  }

  /**
   * Stores a value whose lease has ended with its loader. The new loader rules out deletions after its own grant. This
   * node rules out earlier ones, by reading the log up to that grant. Returns undefined in any doubt.
   */
  async #completeUnderNewLease(value: Term, options: Lifetime & SubmitOptions): Promise<Entry | undefined> {
    const newerThan = this.#expected === 'absent' ? undefined : this.#expected
    const outcome = await this.#calls.lease(this.key, { ...options, hold: this.#holdMs, newerThan, wait: false })
    if (outcome.kind !== 'lease') return undefined

    const next = outcome.lease as HeldLease
    try {
      await abortable(abortable(this.#calls.catchUp, next.signal), options.signal ?? next.signal)
      this.hasSeenDeletion ||= next.hasSeenDeletion
      return next === this.successor && this.#isUnchallenged ? await next.complete(value, options) : undefined
    } finally {
      next.release()
    }
  }

  async isInvalidated(): Promise<boolean> {
    return this.hasSeenDeletion
  }

  fail(message: string): void {
    this.#end(message)
  }

  release(): void {
    this.#end(undefined)
  }

  /** Checked against the local clock, because nothing else expires the lease if the leader is gone. */
  isExpired(now: number): boolean {
    return now - this.#grantedAt >= this.#holdMs
  }

  lose(error: Error = this.#lostError(`the value was not computed within ${Math.round(this.#holdMs)} ms`)): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#error = error
    this.#controller.abort(error)
  }

  #lostError(reason: string): StoreError {
    return new StoreError('ERR_COMPUTE_TIMEOUT', reason, { key: this.key })
  }

  #end(failure: string | undefined): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#calls.release(this.#request, failure)
  }

  /** Returns the value that another node has written, or throws `error` if there is none. */
  #currentOr(error: Error): Entry {
    const entry = this.#calls.read(this.key)
    if (entry !== undefined && (this.#expected === 'absent' || !entry.version.equals(this.#expected))) return entry
    throw error
  }
}
