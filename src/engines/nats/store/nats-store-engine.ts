import { randomUUID } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { hasCode, TsunagiError } from '../../../base/errors.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { duration } from '../../../base/options.ts'
import { abortable, type Deferred, deferred, type WaitOptions, withTimeout } from '../../../base/wait.ts'
import { decode } from '../../../erlang/term/decode.ts'
import { withTypes } from '../../../erlang/term/type-registry.ts'
import type {
  Applied,
  Change,
  Command,
  Delete,
  EngineContext,
  EngineStatus,
  Entry,
  LeaseOptions,
  LeaseOutcome,
  Put,
  ReadyOptions,
  StoreEngine,
  SubmitOptions,
} from '../../../store/engine/engine.ts'
import { flushBeforeLeaving, reportRewind } from '../../../store/engine/external-server.ts'
import { keyWithin } from '../../../store/engine/namespace-keys.ts'
import { PendingBytes } from '../../../store/engine/pending-bytes.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import { encodeValue, FrozenValues, StoredEntry } from '../../../store/engine/stored-entry.ts'
import { defaultTimeout } from '../../../store/engine/timeout.ts'
import { Version } from '../../../store/engine/version.ts'
import { WriteFailures } from '../../../store/engine/write-failures.ts'
import { Bucket, type BucketSetup, carryOverValue, type Slot } from './bucket.ts'
import type { BucketRecord, RecordValue } from './bucket-record.ts'
import { BucketSweeper } from './bucket-sweeper.ts'
import { leaseRemainingMs, NatsLease, record } from './nats-lease.ts'
import { bucketError, isConflict } from './open-bucket.ts'

/** Maximum number of unacknowledged writes in a batch. */
const MAX_PIPELINED_WRITES = 256

/** The open engines of each node. */
const openEngines = new WeakMap<object, Set<NatsStoreEngine>>()

/** The result of one write. */
interface WriteResult {
  readonly revision: number
  readonly changed: boolean
}

/**
 * Keeps a store in a NATS JetStream KV bucket. Every node has a copy of the bucket in memory, and NATS orders the
 * writes.
 */
export class NatsStoreEngine implements StoreEngine {
  readonly context: EngineContext
  readonly bucket: Bucket
  readonly #entries = new Map<string, StoredEntry>()
  readonly #values: FrozenValues
  readonly #sweep: BucketSweeper
  /** Resolved by the next change of a key. */
  readonly #changes = new Map<string, Deferred<void>>()
  readonly #pendingWrites = new Set<Promise<Applied>>()
  readonly #pendingBytes = new PendingBytes()
  readonly #writeFailures: WriteFailures
  /** The last pending command of each key. A plain one is a single unconditional put that waits for no other command. */
  readonly #lastCommands = new Map<string, { readonly settled: Promise<unknown>; readonly isPlain: boolean }>()
  /** The `clear` calls that have no cutoff yet. Later commands wait for them, so that their values are kept. */
  readonly #clears = new Set<{
    readonly namespace: string
    readonly settled: Promise<unknown>
    readonly isPlain: false
  }>()
  /** The signals of the commands for which a majority has confirmed the local copy. Once is enough for a whole batch. */
  readonly #confirmedCommands = new WeakSet<AbortSignal>()
  readonly #unregister: () => void
  /** The bucket's name and its configured servers. */
  readonly #location: string
  #failing = false

  constructor(context: EngineContext, setup: BucketSetup) {
    this.context = context
    this.#writeFailures = new WriteFailures(context)
    this.#values = new FrozenValues(context.terms, context.clock)
    this.bucket = new Bucket(setup.bucket ?? context.name, setup, context.clock, {
      changed: (key, slot, cause) => this.#changed(key, slot, cause),
      dropped: (key) => this.#dropped(key),
      rewound: () => reportRewind(context, `nats://${this.bucket.servers}`, 'This node reloads'),
      warn: (message) => context.logger.warn({ store: context.name }, `store ${context.name}: ${message}`),
      failed: (error) => this.#failed(error),
    })
    this.#sweep = new BucketSweeper(context, this.bucket, this.#entries)
    this.#unregister = flushBeforeLeaving(
      context,
      () => this.bucket.synced,
      () => (this.#pendingWrites.size > 0 ? Promise.allSettled(this.#pendingWrites) : undefined),
    )

    this.#location = `${setup.bucket ?? context.name} on ${this.bucket.servers}`
    openEngines.set(context.host, (openEngines.get(context.host) ?? new Set<NatsStoreEngine>()).add(this))
    const sharing = this.#describeSharing()
    if (sharing !== undefined) context.logger.error({ store: context.name }, sharing)
  }

  get size(): number {
    return this.#entries.size
  }

  async ready({ nodes, ...wait }: ReadyOptions = {}): Promise<void> {
    if (nodes !== undefined && nodes > 0) {
      throw new TsunagiError('ERR_UNSUPPORTED', 'a store on NATS does not know the other nodes')
    }
    await this.within(wait, (signal) => this.bucket.ready(signal))
  }

  read(key: string): Entry | undefined {
    return this.#entries.get(key)
  }

  entries(): Iterable<readonly [string, Entry]> {
    return this.#entries
  }

  async catchUp(signal: AbortSignal, isStrict = false): Promise<void> {
    const caughtUp = this.bucket.catchUpAll(signal, isStrict).catch((error) => Promise.reject(bucketError(error)))
    await Promise.all([caughtUp, Promise.allSettled(this.#pendingWrites)])
  }

  /** The writes of a batch are sent in order, but are not atomic: if one fails, others may have taken effect. */
  async submit(command: Command, options: SubmitOptions = {}): Promise<Applied> {
    const writes = command.kind === 'batch' ? command.writes : [command]
    const encoded = writes.map((write) => (write.kind === 'put' ? this.encode(write) : undefined))

    // Any other command takes several steps or retries, so a later write to its keys could overtake it.
    const earlier = [...new Set(writes.flatMap(({ key }) => this.#lastCommands.get(key) ?? []))]
    for (const clear of this.#clears)
      if (writes.some(({ key }) => keyWithin(clear.namespace, key) !== undefined)) earlier.push(clear)
    const isPlain = writes.length === 1 && isUnconditionalPut(writes[0]) && earlier.every((it) => it.isPlain)
    const turn = earlier.length > 0 && Promise.all(earlier.map(({ settled }) => settled))

    let sent = false
    const work = async (signal: AbortSignal): Promise<Applied> => {
      if (turn && !isPlain) await abortable(turn, signal)
      await this.bucket.writable(signal)
      sent = true
      for (const [i, { key }] of writes.entries()) this.bucket.checkSize(key, encoded[i]?.bytes.length ?? 0)

      const done: WriteResult[] = []
      for (let begin = 0; begin < writes.length; ) {
        // Writes without an expected version can be pipelined, because the server applies them in order.
        let end = begin + 1
        while (
          isUnconditionalPut(writes[end - 1]) &&
          isUnconditionalPut(writes[end]) &&
          end - begin < MAX_PIPELINED_WRITES
        )
          end++

        const window = writes.slice(begin, end).map((write, i) => {
          return write.kind === 'put'
            ? this.#put(write, encoded[begin + i] as RecordValue, signal)
            : this.#delete(write, signal)
        })

        for (const outcome of await Promise.allSettled(window)) {
          if (outcome.status === 'rejected') throw outcome.reason
          done.push(outcome.value)
        }

        begin = end
      }

      if (this.#writeFailures.isFailing && writes.some(isPut)) this.#writeFailures.end()
      const sequence = done.reduce((max, { revision }) => Math.max(max, revision), 0)
      return {
        version: toVersion(sequence === 0 && !writes.some(isPut) ? this.bucket.applied : sequence),
        changed: done.map(({ changed }) => changed),
      }
    }

    const bytes = encoded.reduce((sum, value) => sum + (value?.bytes.length ?? 0), 0)
    const applied = this.#pendingBytes.track(bytes, () => this.within(options, work, () => sent))
    this.#pendingWrites.add(applied)
    const forget = (): void => {
      for (const { key } of writes) if (this.#lastCommands.get(key) === pending) this.#lastCommands.delete(key)
    }
    const pending = { settled: Promise.allSettled([turn, applied]).then(forget), isPlain }
    for (const { key } of writes) this.#lastCommands.set(key, pending)

    try {
      return await applied
    } catch (error) {
      if (writes.some(isPut)) this.#writeFailures.failed(error)
      throw error
    } finally {
      this.#pendingWrites.delete(applied)
    }
  }

  async lease(key: string, options: LeaseOptions = {}): Promise<LeaseOutcome> {
    const { hold = 30_000, newerThan, wait = true, timeout, signal } = options
    const id = randomUUID()
    return this.within({ ...(timeout === undefined ? {} : { timeout }), signal }, async (signal) => {
      // Ignore any failure that was recorded before this request started.
      const before = this.bucket.slot(key)?.record?.failure?.id
      for (;;) {
        await this.bucket.ready(signal)
        const entry = this.#liveEntry(key)
        if (entry !== undefined && (newerThan === undefined || entry.version.compare(newerThan) > 0)) {
          return { kind: 'entry', entry }
        }

        const slot = this.bucket.slot(key)
        const { failure } = slot?.record ?? {}
        if (failure !== undefined && failure.id !== before) {
          throw new StoreError('ERR_COMPUTE', failure.message, { key, node: failure.node })
        }

        const left = leaseRemainingMs(slot, this.context.clock.now())
        if (left > 0) {
          if (!wait) return { kind: 'held' }
          await this.#nextChange(key, left, signal)
          continue
        }

        const lease = await this.#takeLease(key, slot, id, hold, signal)
        if (lease !== undefined) return { kind: 'lease', lease }
      }
    })
  }

  async invalidateLeases(namespace: string, options: SubmitOptions): Promise<Version> {
    const sharing = namespace === '' ? this.#describeSharing() : undefined
    if (sharing !== undefined) throw new StoreError('ERR_STORE_REFUSED', `clear() was refused: ${sharing}`)

    const cutoff = this.within(options, async (signal) => {
      // A full bucket refuses the marker of a strict read, but must still be cleared.
      await this.bucket.catchUpAll(signal, true).catch((error: unknown) => {
        if (bucketError(error).code !== 'ERR_STORE_REFUSED') throw error
        return this.bucket.catchUpAll(signal, false)
      })
      const keys = [...this.bucket.leasedKeys()].filter((key) => keyWithin(namespace, key) !== undefined)
      await Promise.all(keys.map((key) => this.#invalidateLease(key, signal)))
      // A holder that stored its value first has caused a conflict, which brought that value into the local copy.
      return toVersion(this.bucket.applied)
    })

    const pending = { namespace, settled: cutoff.catch(() => {}), isPlain: false } as const
    this.#clears.add(pending)
    return cutoff.finally(() => this.#clears.delete(pending))
  }

  status(): EngineStatus {
    const { bucket, context } = this
    return {
      role: bucket.closed ? 'closed' : bucket.synced ? 'follower' : 'joining',
      loader: undefined,
      epoch: 0,
      sequence: bucket.applied,
      nodes: [context.host.name],
      size: this.size,
      server: { address: `nats://${bucket.servers}`, id: undefined },
    }
  }

  async close(): Promise<void> {
    openEngines.get(this.context.host)?.delete(this)
    this.#unregister()
    this.#sweep.close()
    await this.bucket.close()
    this.#writeFailures.end()
    for (const change of this.#changes.values()) change.resolve()
  }

  /** Encodes a value and its lifetime for a record. @throws EncodeError; TsunagiError `ERR_LIMIT` */
  encode({ key, value, ttl, stale = 0 }: Omit<Put, 'kind'>): RecordValue {
    const bytes = encodeValue(value, this.context.terms)
    this.bucket.checkSize(key, bytes.length)
    const staleAt = ttl === undefined ? undefined : this.context.wallClock() + ttl
    return { bytes, staleAt, expiresAt: staleAt === undefined ? undefined : staleAt + stale, revision: undefined }
  }

  entry(key: string, { bytes, staleAt, expiresAt }: RecordValue, revision: number): StoredEntry {
    return new StoredEntry(this.#values, key, toVersion(revision), bytes, staleAt, expiresAt)
  }

  /**
   * Runs `work` with a signal that aborts after the timeout, and translates nats.js errors. On a timeout, the error
   * code indicates whether the write can still take effect: a write that was never sent cannot.
   */
  async within<T>(
    options: WaitOptions,
    work: (signal: AbortSignal) => Promise<T>,
    isSent: () => boolean = () => true,
  ): Promise<T> {
    if (this.bucket.closed) throw closedError()
    const { timeout = defaultTimeout(this.context.options), signal } = options
    duration(timeout, 'timeout')
    try {
      return await withTimeout(
        { timeout, clock: this.context.clock, signal },
        () => this.#timedOut(timeout, isSent()),
        (limit) => {
          // Each write of a batch adds a listener.
          setMaxListeners(0, limit)
          return work(limit)
        },
      )
    } catch (error) {
      // If the caller aborted, rethrow its abort reason unchanged.
      if (signal?.aborted && error === signal.reason) throw error
      throw this.bucket.closed ? closedError() : bucketError(error)
    }
  }

  /** A bucket's keys do not name their store. Sharing one is not rejected, because earlier releases allowed it. */
  #describeSharing(): string | undefined {
    const { host, name } = this.context
    const other = [...(openEngines.get(host) ?? [])].find(
      (it) => it.context.name !== name && it.#location === this.#location,
    )
    if (other === undefined) return undefined
    const problem = `store ${name} shares the NATS bucket ${this.#location} with store ${other.context.name}`
    return `${problem}, so they have the same keys. Give each store its own \`bucket\`, or omit that option`
  }

  #timedOut(timeout: number, isSent: boolean): Error {
    const { reason: cause } = this.bucket
    const text = `store ${this.context.name}: ${cause?.message ?? 'NATS did not respond'} (waited ${Math.round(timeout)} ms)`
    return isSent ? new TsunagiError('ERR_TIMEOUT', text, { cause }) : new StoreError('ERR_NO_LOADER', text, { cause })
  }

  async #put({ key, expected, keep }: Put, value: RecordValue, signal: AbortSignal): Promise<WriteResult> {
    const write = async (previous?: number): Promise<WriteResult> => {
      const revision = await this.bucket.put(key, record(this.#applyKeep(keep, key, value)), signal, previous)
      await this.bucket.reached(revision, signal)
      return { revision, changed: true }
    }
    return expected === undefined ? write() : this.#compareAndSet(key, expected, signal, write)
  }

  /**
   * Copies the part named by `keep` from the current entry. The write's revision check ensures that the entry is still
   * current.
   */
  #applyKeep(keep: Put['keep'], key: string, value: RecordValue): RecordValue {
    const current = keep === undefined ? undefined : this.#entries.get(key)
    if (current === undefined) return value
    if (keep === 'value') return { ...value, bytes: current.bytes }
    return { ...value, staleAt: current.staleAt, expiresAt: current.expiresAt }
  }

  #delete({ key, expected }: Delete, signal: AbortSignal): Promise<WriteResult> {
    return this.#compareAndSet(key, expected ?? 'any', signal, async (previous) => {
      const changed = this.#liveEntry(key) !== undefined
      const { lease, failure } = this.bucket.slot(key)?.record ?? {}
      // The lease stays, and its holder learns of the deletion from the new revision.
      const revision = await (lease === undefined
        ? this.bucket.remove(key, previous, signal)
        : this.bucket.put(key, { ...record(undefined), lease, failure }, signal, previous))
      await this.bucket.reached(revision, signal)
      return { revision, changed }
    }).catch(async (error: unknown) => {
      if (!hasCode(error, 'ERR_VERSION')) throw error
      // Taking a missing key ends in a conflict too. If the holder stores its value first, the conflict must report that.
      if (this.bucket.slot(key)?.record?.lease) await this.#invalidateLease(key, signal)
      throw this.#conflict(key)
    })
  }

  /** Rewrites a record that has a lease, so that its holder finds a revision that it did not write. */
  #invalidateLease(key: string, signal: AbortSignal): Promise<unknown> {
    return this.#compareAndSet(key, 'any', signal, async (previous) => {
      const slot = this.bucket.slot(key)
      if (slot?.record?.lease === undefined) return { revision: previous, changed: false }
      const revision = await this.bucket.put(key, { ...slot.record, value: carryOverValue(slot) }, signal, previous)
      return { revision, changed: false }
    })
  }

  /** Tries the write with the revision of the local copy. The server is asked for its revision only if that fails. */
  async #compareAndSet(
    key: string,
    expected: Version | 'absent' | 'any',
    signal: AbortSignal,
    write: (previous: number) => Promise<WriteResult>,
  ): Promise<WriteResult> {
    let latest: number | undefined
    for (;;) {
      const slot = this.bucket.slot(key)
      const entry = this.#entries.get(key)
      const holds =
        expected === 'any'
          ? slot !== undefined
          : expected === 'absent'
            ? this.#liveEntry(key) === undefined
            : expected.equals(entry?.version)

      try {
        if (holds) return await write(slot?.revision ?? latest ?? 0)
      } catch (error) {
        // Another write won the race, although it may have changed only the lease.
        if (!isConflict(error)) throw error
        latest = undefined
      }

      const isKnownMissing = expected === 'any' && !holds && this.#confirmedCommands.has(signal)
      if (latest === undefined && !isKnownMissing) latest = await this.bucket.catchUp(key, signal)
      else if (!this.#confirmedCommands.has(signal) && !isSuperseded(expected, entry)) {
        // A leader that has lost its majority still answers, but does not have the newest writes.
        await this.bucket.catchUpAll(signal, true)
        this.#confirmedCommands.add(signal)
      } else if (expected === 'any') return { revision: this.bucket.applied, changed: false }
      else throw this.#conflict(key)
    }
  }

  #conflict(key: string): StoreError {
    const current = this.#liveEntry(key)?.version
    return new StoreError('ERR_VERSION', 'the key does not have the expected version', { key, current })
  }

  async #takeLease(key: string, slot: Slot | undefined, id: string, hold: number, signal: AbortSignal) {
    const lease = { id, node: this.context.host.name }
    const value = this.#liveEntry(key) === undefined ? undefined : carryOverValue(slot)
    const record: BucketRecord = { value, lease, failure: slot?.record?.failure, key: undefined }
    try {
      let revision: number
      try {
        revision = await this.bucket.put(key, record, signal, slot?.revision ?? 0)
      } catch (error) {
        if (!isConflict(error)) throw error
        const latest = await this.bucket.catchUp(key, signal)
        // A deleted key has no record, but its marker has a revision.
        if (this.bucket.slot(key) !== undefined || slot !== undefined) return undefined
        revision = await this.bucket.put(key, record, signal, latest)
      }

      await this.bucket.reached(revision, signal)
      return new NatsLease(this, key, lease, hold, revision)
    } catch (error) {
      if (!isConflict(error)) throw error
      await this.bucket.catchUp(key, signal)
      return undefined
    }
  }

  /** Resolves when a key changes, or after `timeout` ms. */
  async #nextChange(key: string, timeout: number, signal: AbortSignal): Promise<void> {
    const { promise } = getOrAdd(this.#changes, key, deferred<void>)
    await withTimeout({ timeout, clock: this.context.clock, signal }, 'no change', promise).catch(() => {})
    signal.throwIfAborted()
    if (this.bucket.closed) throw closedError()
  }

  #liveEntry(key: string): StoredEntry | undefined {
    const entry = this.#entries.get(key)
    if (entry?.expiresAt !== undefined && this.context.wallClock() >= entry.expiresAt) return undefined
    return entry
  }

  #changed(key: string, slot: Slot | undefined, known: 'resync' | 'expire' | undefined): void {
    const previous = this.#entries.get(key)
    const entry = slot?.record?.value === undefined ? undefined : this.#entry(slot, slot.record.value, previous)
    if (entry === undefined) this.#entries.delete(key)
    else this.#entries.set(key, entry)

    if (entry !== previous) {
      if (entry !== undefined) this.#sweep.add(entry)
      const cause = known ?? inferCause(entry, previous, this.context.wallClock())
      const version = entry?.version ?? toVersion(slot?.revision ?? this.bucket.applied + 1)
      this.context.observer.change?.({ key, entry, previous, version, cause, source: this.context.host.name })
    }

    this.#changes.get(key)?.resolve()
    this.#changes.delete(key)
  }

  /**
   * Returns the entry for a slot: `previous` if only the lease has changed, or undefined if the bytes are not a valid
   * term.
   */
  #entry(slot: Slot, value: RecordValue, previous: StoredEntry | undefined): StoredEntry | undefined {
    const version = toVersion(value.revision ?? slot.revision)
    const entry = this.entry(slot.key, value, version.sequence)
    const isSame = previous?.version.equals(version) === true && previous.expiresAt === entry.expiresAt
    if (isSame && Buffer.compare(previous.bytes, value.bytes) === 0) return previous
    try {
      // A value is valid even if this node lacks one of its types.
      decode(entry.bytes, withTypes(this.context.terms, undefined))
      return entry
    } catch {
      this.#dropped(slot.key)
      return undefined
    }
  }

  #dropped(key: string): void {
    this.context.observer.dropped?.(key)
  }

  #failed(error: TsunagiError | undefined): void {
    if (error === undefined && !this.#failing) return
    this.#failing = error !== undefined
    if (error === undefined || error instanceof StoreError) this.context.observer.failed?.(error)
    else this.context.observer.failed?.(new StoreError('ERR_NO_LOADER', error.message, { cause: error }))
  }
}

/** Whether an expected version can never be current again, however outdated the entry is. */
function isSuperseded(expected: Version | 'absent' | 'any', entry: Entry | undefined): boolean {
  return typeof expected !== 'string' && entry !== undefined && entry.version.compare(expected) > 0
}

function isPut({ kind }: Put | Delete): boolean {
  return kind === 'put'
}

function isUnconditionalPut(write: Put | Delete | undefined): boolean {
  return write?.kind === 'put' && write.expected === undefined
}

function toVersion(revision: number): Version {
  return new Version(0, '', revision)
}

function inferCause(entry: Entry | undefined, previous: Entry | undefined, now: number): Change['cause'] {
  if (entry !== undefined) return 'put'
  return previous?.expiresAt !== undefined && previous.expiresAt <= now ? 'expire' : 'delete'
}

function closedError(): TsunagiError {
  return new TsunagiError('ERR_CLOSED', 'the store is closed')
}
