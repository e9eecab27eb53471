import type { StreamState } from '@nats-io/jetstream'
import type { NatsConnection } from '@nats-io/transport-node'
import { Backoff } from '../../../base/backoff.ts'
import type { Clock } from '../../../base/clock.ts'
import { errorMessage, TsunagiError } from '../../../base/errors.ts'
import { Callbacks } from '../../../base/events.ts'
import { wallClock } from '../../../base/timers.ts'
import { pause, until } from '../../../base/wait.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import { type ConnectionSource, NatsClient, type NatsError } from '../connection.ts'
import {
  type BucketRecord,
  bucketKey,
  decodeRecord,
  encodeRecord,
  type RecordValue,
  storeKey,
} from './bucket-record.ts'
import { MarkerPurger, type Revision, RevisionTracker, type WatchMode, watchBucket } from './bucket-watch.ts'
import { BucketWriter } from './bucket-writer.ts'
import {
  type BucketOptions,
  bucketError,
  isForbidden,
  isTemporary,
  type OpenBucket,
  openBucket,
} from './open-bucket.ts'

/** Options for a {@link Bucket}. */
export interface BucketSetup extends Omit<BucketOptions, 'name'> {
  readonly source: ConnectionSource
  /** The name of the bucket. Default: the store's name. */
  readonly bucket: string | undefined
}

/** The local copy of a key's record. */
export interface Slot {
  readonly key: string
  readonly revision: number
  /** Undefined if another application wrote data that is not a valid record. */
  readonly record: BucketRecord | undefined
  /** The server's timestamp. A restored server reuses revisions, so only both together identify a write. */
  readonly time: number
  /** When the revision was received, by this node's monotonic clock. */
  readonly at: number
}

/** Receives the changes of a bucket. Its methods must not throw. */
export interface BucketListener {
  /**
   * Called when a key's record changes or is removed. `cause` is set only if it cannot be derived from the record:
   * `resync` for changes found when the watch started, `expire` for entries that reached the bucket's `max_age`.
   */
  changed(key: string, slot: Slot | undefined, cause: 'resync' | 'expire' | undefined): void
  /** Called when another application wrote data that is not a valid record. */
  dropped(key: string): void
  /** Called when the bucket turns out to have been replaced or restored. */
  rewound(): void
  warn(message: string): void
  /** Called when the watch fails, and with undefined once it has recovered and the local copy is complete. */
  failed(error: TsunagiError | undefined): void
}

/** Holds only deletion markers. No store key maps to it, because a digest is longer. */
const BARRIER_KEY = '==barrier'
/** Space reserved in a message for the lease and the headers, in addition to the value and a long key. */
const MESSAGE_OVERHEAD_BYTES = 512
/**
 * Minimum interval between listings of the bucket's keys. The interval doubles after each listing that finds no missing
 * value.
 */
const MIN_LIST_INTERVAL_MS = 1000
const MAX_LIST_INTERVAL_MS = 5 * 60_000
/** The number of subjects that the server lists in one reply. */
const SUBJECTS_PER_PAGE = 100_000
/** Writes wait until a silent server is detected, which takes up to three pings. */
const PING_INTERVAL_MS = 5000

/**
 * A JetStream KV bucket with a complete copy in memory. A watch keeps the copy up to date, in revision order. After a
 * reconnect or a failed watch, a new watch reads the whole bucket; any key that it does not find has been deleted. NATS
 * sends no message for entries that are purged or reach the bucket's `max_age`, so their removal is detected from the
 * stream state.
 */
export class Bucket {
  readonly #options: BucketOptions
  readonly #clock: Clock
  readonly #listener: BucketListener
  /** Records by bucket key, in revision order. */
  readonly #slots = new Map<string, Slot>()
  /** Entries that are not values, in revision order: deletion markers, and entries from other applications. */
  readonly #nonValues = new Map<string, Pick<Slot, 'revision'>>()
  readonly #revisions = new RevisionTracker()
  readonly #writer = new BucketWriter({
    request: (signal, request) => this.#request(signal, request),
    reached: (revision, signal) => this.reached(revision, signal),
  })
  readonly #markers: MarkerPurger
  readonly #session: NatsClient
  readonly #abort = new AbortController()
  #connected: AbortController | undefined
  #watching = new AbortController()
  #open: OpenBucket | undefined
  #created: string | undefined
  #synced = false
  #reason: TsunagiError | undefined
  /** The last transient server error. Cleared when a request succeeds. */
  #transientError: TsunagiError | undefined
  /** False once the user's permissions or the stream's `deny_delete` have refused a message's deletion. */
  #canDeleteMessages = true
  #mode: WatchMode = 'pull'
  /** How many loads have started since the last complete one. */
  #loadAttempts = 0
  #listInterval = MIN_LIST_INTERVAL_MS
  #nextListAt = 0
  /** A snapshot of the stream state, kept until the local copy catches up with it. */
  #state: StreamState | undefined
  /** Callbacks for the next change of the connection or of `#synced`. */
  readonly #changes = new Callbacks<[]>()

  constructor(name: string, setup: BucketSetup, clock: Clock, listener: BucketListener) {
    this.#options = { name, replicas: setup.replicas, storage: setup.storage }
    this.#clock = clock
    this.#listener = listener
    this.#markers = new MarkerPurger(clock, (key, revision) => this.#purge(key, revision))
    const { source } = setup
    const pinging =
      'options' in source ? { ...source, options: { pingInterval: PING_INTERVAL_MS, ...source.options } } : source
    this.#session = new NatsClient(pinging, clock, {
      up: (connection) => this.#up(connection),
      down: (error) => this.#down(error),
      refused: (error) => this.#refused(error),
    })
  }

  get closed(): boolean {
    return this.#abort.signal.aborted
  }

  /** Whether the local copy is complete. */
  get synced(): boolean {
    return this.#synced
  }

  /** Why the bucket cannot be used. Undefined if it can, or if that is not known yet. */
  get reason(): TsunagiError | undefined {
    return this.#reason ?? this.#transientError
  }

  /** The last revision applied to the local copy. */
  get applied(): number {
    return this.#revisions.revision
  }

  slot(key: string): Slot | undefined {
    return this.#slots.get(bucketKey(key))
  }

  *leasedKeys(): Iterable<string> {
    for (const { key, record } of this.#slots.values()) if (record?.lease !== undefined) yield key
  }

  /** Resolves when the local copy is complete. @throws TsunagiError on a permanent failure; the signal's reason */
  async ready(signal: AbortSignal): Promise<void> {
    await this.#until(() => this.#synced, signal)
  }

  /** The server addresses, without credentials. */
  get servers(): string {
    return this.#session.servers
  }

  /** Resolves when writes can be sent. @throws like {@link Bucket.ready} */
  async writable(signal: AbortSignal): Promise<void> {
    if (this.#open === undefined) await this.#until(() => this.#open !== undefined, signal)
  }

  /**
   * Writes a record. Resolves with its revision, which the local copy may not have yet: see {@link Bucket.reached}.
   *
   * @param previous write only if the key has this revision; 0 means only if the key does not exist
   * @throws TsunagiError `ERR_LIMIT`; nats.js errors
   */
  async put(key: string, record: BucketRecord, signal: AbortSignal, previous?: number): Promise<number> {
    const kvKey = bucketKey(key)
    const bytes = encodeRecord(storeKey(kvKey) === undefined ? { ...record, key } : record)
    return this.#writer.put(kvKey, bytes, signal, previous)
  }

  /**
   * Deletes a key if it has this revision. Resolves with the revision of the marker.
   *
   * @throws like {@link Bucket.put}
   */
  async remove(key: string, previous: number, signal: AbortSignal = this.#abort.signal): Promise<number> {
    const kvKey = bucketKey(key)
    const revision = await this.#writer.putMarker(kvKey, signal, previous)
    this.#markers.add(kvKey, revision, this.#clock.now())
    return revision
  }

  /**
   * Brings the local copy of a key up to date. Returns the key's revision on the server, which may belong to a marker,
   * or 0 if the key does not exist.
   *
   * @throws nats.js errors
   */
  async catchUp(key: string, signal: AbortSignal): Promise<number> {
    const latest = await this.#latest(key, signal)
    await this.reached(latest, signal)
    return latest
  }

  /**
   * Brings the entire local copy up to date.
   *
   * A server that is cut off from the other replicas keeps reporting its own state, at first even as the leader. Only a
   * write proves that a majority agrees, so a strict read of a replicated bucket writes a marker and waits for it.
   *
   * @throws StoreError `ERR_NO_LOADER`; nats.js errors
   */
  async catchUpAll(signal: AbortSignal, isStrict: boolean): Promise<void> {
    const { cluster, config, state } = await this.#request(signal, ({ jsm, stream }) => jsm.streams.info(stream))
    const isReplicated = config.num_replicas > 1
    if (isReplicated && !isStrict && !cluster?.leader)
      throw new StoreError('ERR_NO_LOADER', 'the NATS stream has no leader')

    const last = isReplicated && isStrict ? await this.#writer.putMarker(BARRIER_KEY, signal) : state.last_seq
    await this.ready(signal)
    await this.reached(last, signal)
  }

  async #latest(key: string, signal: AbortSignal): Promise<number> {
    const kvKey = bucketKey(key)
    const slot = this.#slots.get(kvKey)
    // This request goes to the stream leader, because other servers may lag behind.
    const found = await this.#request(signal, ({ jsm, stream, prefix }) => {
      return jsm.streams.getMessage(stream, { last_by_subj: prefix + kvKey })
    })
    // The entry was purged or has expired; the server sends no message for either.
    if (found === null && slot !== undefined && this.#slots.get(kvKey) === slot) this.#forget(kvKey)
    return found?.seq ?? 0
  }

  /** Resolves when the local copy has reached `revision`. */
  async reached(revision: number, signal: AbortSignal): Promise<void> {
    if (this.applied < revision) await this.#revisions.wait(revision, signal)
  }

  /**
   * Checks a value against the server's size limit. Does nothing if the limit is not known yet.
   *
   * @throws TsunagiError `ERR_LIMIT` if the value is too large
   */
  checkSize(key: string, bytes: number): void {
    const named = storeKey(bucketKey(key)) === undefined ? Buffer.byteLength(key) : 0
    const maxBytes =
      (this.#open?.connection.info?.max_payload ?? Number.POSITIVE_INFINITY) - MESSAGE_OVERHEAD_BYTES - named
    if (bytes <= maxBytes) return
    throw new TsunagiError('ERR_LIMIT', `the value is ${bytes} bytes, but the NATS server accepts only ${maxBytes}`)
  }

  /** Stops the watch and closes the connection, unless the caller supplied it. Idempotent. */
  async close(): Promise<void> {
    if (this.closed) return
    this.#abort.abort(new TsunagiError('ERR_CLOSED', 'the store is closed'))
    this.#markers.close()
    this.#disconnected()
    this.#changes.call()
    await this.#session.close()
  }

  #up(connection: NatsConnection): void {
    this.#disconnected()
    this.#connected = new AbortController()
    void this.#run(connection, this.#connected.signal)
  }

  #down(error: TsunagiError): void {
    this.#disconnected()
    this.#failed(error)
  }

  #disconnected(): void {
    this.#connected?.abort()
    this.#connected = undefined
    this.#open = undefined
    this.#synced = false
  }

  async #run(connection: NatsConnection, signal: AbortSignal): Promise<void> {
    const backoff = new Backoff()
    while (!signal.aborted) {
      try {
        const open = await openBucket(connection, this.#options)
        if (signal.aborted) return
        this.#watching = new AbortController()
        await this.#watch(open, AbortSignal.any([signal, this.#watching.signal]), () => backoff.reset())
      } catch (error) {
        if (signal.aborted) return
        this.#open = undefined
        this.#synced = false
        this.#failed(bucketError(error))
        if (this.#hasFailedPermanently()) return
      }

      await pause(backoff.next(), this.#clock, signal).catch(() => {})
    }
  }

  async #watch(open: OpenBucket, signal: AbortSignal, started: () => void): Promise<void> {
    const { created, last } = open
    // If the bucket was replaced or restored from a backup, the same revision numbers now refer to different writes.
    let isReplaced = this.#created !== undefined && (this.#created !== created || last < this.applied)
    if (this.#created !== created && open.warning !== undefined) this.#listener.warn(open.warning)
    this.#created = created
    if (isReplaced) {
      this.#revisions.restart()
      this.#listener.rewound()
    }
    this.#open = open
    this.#changes.call()

    const missing = new Set(this.#slots.keys())
    this.#nonValues.clear()
    this.#state = undefined

    let complete = false
    const listener = {
      revision: (revision: Revision): void => {
        const known = missing.delete(revision.key) ? this.#slots.get(revision.key) : undefined
        if (!isReplaced && known?.revision === revision.revision && known.time !== revision.time) {
          isReplaced = true
          this.#listener.rewound()
        }
        this.#apply(revision, !complete)
      },
      complete: (): void => {
        complete = true
        this.#loadAttempts = 0
        for (const kvKey of missing) this.#forget(kvKey, 'resync')
        this.#revisions.advance(last)
        this.#synced = true
        started()
        this.#failed(undefined)
      },
      state: (state: StreamState) => this.#reconcile(open, state),
    }
    await watchBucket(open, this.#mode, listener, this.#clock, signal, ++this.#loadAttempts > 1)
  }

  /** Finds the entries that the stream no longer has, and removes them from the copy. */
  async #reconcile({ jsm, maxAge, stream, prefix }: OpenBucket, state: StreamState): Promise<void> {
    this.#state ??= state
    const { first_seq: first, last_seq: last, messages } = this.#state

    // Entries that seem to be missing may have newer revisions, which have not arrived yet.
    if (this.applied < last) return

    this.#state = undefined
    for (const [kvKey, { revision }] of this.#slots) {
      if (revision >= first) break
      this.#forget(kvKey, maxAge > 0 ? 'expire' : undefined)
    }

    for (const [kvKey, { revision }] of this.#nonValues) {
      if (revision >= first) break
      this.#nonValues.delete(kvKey)
    }

    // The stream holds one message per subject. The snapshot does not count messages written after it was taken.
    const unknown = Math.max(0, this.applied - last)
    if (this.#slots.size + this.#nonValues.size - unknown <= messages || this.#clock.now() < this.#nextListAt) return

    const { subjects = {}, ...listed } = (await jsm.streams.info(stream, { subjects_filter: `${prefix}>` })).state
    const isMissing = (kvKey: string, revision: number): boolean =>
      revision <= last && !(`${prefix}${kvKey}` in subjects)
    let found = false
    for (const [kvKey, { key, revision }] of this.#slots) {
      if (!isMissing(kvKey, revision)) continue
      found = true
      // If the listing has several pages, an entry that is written concurrently may be missing from all of them.
      if (listed.messages > SUBJECTS_PER_PAGE) await this.#latest(key, this.#abort.signal)
      else this.#forget(kvKey)
    }

    for (const [kvKey, { revision }] of this.#nonValues) if (isMissing(kvKey, revision)) this.#nonValues.delete(kvKey)
    // Usually only markers are missing, which does not justify listing all keys every second.
    this.#listInterval = found ? MIN_LIST_INTERVAL_MS : Math.min(this.#listInterval * 2, MAX_LIST_INTERVAL_MS)
    this.#nextListAt = this.#clock.now() + this.#listInterval
  }

  #apply({ key: kvKey, revision, bytes, time }: Revision, resync: boolean): void {
    const cause = resync ? 'resync' : undefined
    const known = this.#slots.get(kvKey)
    this.#nonValues.delete(kvKey)
    if (bytes === undefined) {
      if (resync) this.#markers.addOld(kvKey, revision, wallClock() - time)
      this.#forget(kvKey, cause)
      this.#nonValues.set(kvKey, { revision })
    } else if (known?.revision !== revision || known.time !== time) {
      const record = decodeRecord(bytes)
      const named = storeKey(kvKey) ?? record?.key
      const key = named !== undefined && bucketKey(named) === kvKey ? named : undefined
      if (key === undefined) {
        this.#forget(kvKey, cause)
        this.#nonValues.set(kvKey, { revision })
      } else {
        const slot: Slot = { key, revision, time, record, at: this.#clock.now() }
        this.#keep(kvKey, slot)
        this.#listener.changed(key, slot, cause)
      }

      if (key === undefined || record === undefined) this.#listener.dropped(key ?? kvKey)
    } else this.#keep(kvKey, known)

    this.#revisions.advance(revision)
  }

  #keep(kvKey: string, slot: Slot): void {
    this.#slots.delete(kvKey)
    this.#slots.set(kvKey, slot)
  }

  #forget(kvKey: string, cause?: 'resync' | 'expire'): void {
    const slot = this.#slots.get(kvKey)
    if (slot === undefined) return
    this.#slots.delete(kvKey)
    this.#listener.changed(slot.key, undefined, cause)
  }

  /** The cost of a purge grows with the stream, so the marker is deleted by its revision if the server allows that. */
  async #purge(kvKey: string, revision: number): Promise<void> {
    await this.#request(this.#abort.signal, async ({ jsm, stream, prefix }) => {
      await this.ready(this.#abort.signal)
      // The key has been written again or, in a replaced bucket, the revision belongs to another write.
      if (this.#nonValues.get(kvKey)?.revision !== revision) return
      try {
        if (this.#canDeleteMessages) return await jsm.streams.deleteMessage(stream, revision, false)
      } catch (error) {
        if (isTemporary(error)) throw error
        if (isForbidden(error) || errorMessage(error).includes('not permitted')) this.#canDeleteMessages = false
      }
      // Purge only up to the marker, so that a later value is kept.
      return jsm.streams.purge(stream, { filter: prefix + kvKey, seq: revision + 1 })
    })
    if (this.#nonValues.get(kvKey)?.revision === revision) this.#nonValues.delete(kvKey)
  }

  /** Sends a request, and retries while the server does not respond, has no leader, or is overloaded. */
  async #request<T>(signal: AbortSignal, request: (open: OpenBucket) => Promise<T>): Promise<T> {
    const backoff = new Backoff({ min: 50, max: 1000 })
    for (;;) {
      if (this.#open === undefined) await this.writable(signal)
      try {
        const answer = await request(this.#open as OpenBucket)
        this.#transientError = undefined
        return answer
      } catch (error) {
        if (!isTemporary(error)) throw error
        this.#transientError = bucketError(error)
      }
      await pause(backoff.next(), this.#clock, signal)
    }
  }

  /** Switches the watch mode if the current mode is not permitted. Other requests receive their errors directly. */
  #refused(error: NatsError): void {
    const { subject = '' } = error.cause as { subject?: string }
    if (!/^\$JS\.(?:FC|API\.CONSUMER\.MSG\.NEXT)\./.test(subject)) return
    this.#mode = subject.startsWith('$JS.FC.') ? 'pull' : 'push'
    this.#reason = error
    this.#watching.abort()
  }

  #failed(error: TsunagiError | undefined): void {
    this.#reason = error
    this.#listener.failed(error)
    this.#changes.call()
  }

  /** Whether retrying cannot help: a package is missing, the server is too old, or the caller's connection is closed. */
  #hasFailedPermanently(): boolean {
    const code = this.#reason?.code
    return this.#session.failure !== undefined || code === 'ERR_PACKAGE_MISSING' || code === 'ERR_UNSUPPORTED'
  }

  async #until(test: () => boolean, signal: AbortSignal): Promise<void> {
    const check = (): boolean => {
      this.#abort.signal.throwIfAborted()
      if (test()) return true
      if (this.#hasFailedPermanently() && this.#reason !== undefined) throw this.#reason
      return false
    }
    await until(check, (changed) => this.#changes.add(changed), signal)
  }
}

/** Carries a record's value over to a new revision that only changes the lease. The value keeps its version. */
export function carryOverValue(slot: Slot | undefined): RecordValue | undefined {
  const value = slot?.record?.value
  return value === undefined ? undefined : { ...value, revision: value.revision ?? slot?.revision }
}
