import { randomUUID } from 'node:crypto'
import type { AckPolicy, DeliverPolicy, StreamState } from '@nats-io/jetstream'
import type { Msg } from '@nats-io/transport-node'
import type { Clock, Timer } from '../../../base/clock.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { loadOptional } from '../../../base/optional-package.ts'
import { abortable, type Deferred, deferred, pause } from '../../../base/wait.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import { isForbidden, isTemporary, isUnanswered, type OpenBucket } from './open-bucket.ts'

const NS_PER_SECOND = 1_000_000_000
/** Interval between the server's heartbeats while there are no messages. */
const HEARTBEAT_INTERVAL_SECONDS = 5
/** The watch fails if no message arrives for this long. */
const IDLE_TIMEOUT_SECONDS = 30
/** How long a pull request remains valid. */
const REQUEST_EXPIRY_SECONDS = 60
/** The server deletes a consumer that has been inactive for this long. */
const CONSUMER_EXPIRY_SECONDS = 30
/** The number of messages in the first pull request, and the limit for later requests. */
const INITIAL_BATCH_SIZE = 4
const MAX_BATCH_SIZE = 4096
/** Half of the server's default `max_pending`, beyond which it closes the connection. */
const MAX_BATCH_BYTES = 32 * 2 ** 20
/** The batch size doubles after a batch that arrives faster than this. */
const FAST_BATCH_MS = 500
/** During the initial load, the batch size is halved after a batch that takes longer than this. */
const SLOW_BATCH_MS = 2000

/** One revision of one key. */
export interface Revision {
  /** The key in the bucket. */
  readonly key: string
  readonly revision: number
  /** The written record; undefined if the key was deleted. */
  readonly bytes: Uint8Array | undefined
  /** In milliseconds since 1970, by the server's clock. */
  readonly time: number
}

/**
 * How the server sends messages. `push` needs permission to publish to `$JS.FC.>`, `pull` to
 * `$JS.API.CONSUMER.MSG.NEXT.>`.
 */
export type WatchMode = 'pull' | 'push'

/** A connection property that `NatsConnection` does not declare. */
interface ConnectionWithOptions {
  readonly options?: { readonly inboxPrefix?: string }
}

/** Receives the messages of a watch. Its methods must not throw. */
export interface WatchListener {
  /** Called for the last revision of each key, then for every new revision, in order. Revisions may be repeated. */
  revision(revision: Revision): void
  /** Called once, when all keys of the bucket have been received. */
  complete(): void
  /** Called with the stream state once per second, after `complete`. */
  state(state: StreamState): Promise<void>
}

/**
 * Reads all keys of a bucket and then all changes, until the signal aborts.
 *
 * The `@nats-io/jetstream` consumers are not used, because they detect a deleted consumer only through missed
 * heartbeats, although the server reports it immediately. Requests do not set `max_bytes`, because nats-server 2.9
 * skips messages that do not fit. Instead, the batch size adapts to the speed of the connection, so that the server can
 * send each batch in time, and to the largest message so far.
 *
 * @param isRetry whether the last load was interrupted. Unexpectedly large messages may be why, so this load assumes that
 *   every message has the maximum size
 * @throws StoreError if the watch failed and must be restarted; nats.js errors
 */
export async function watchBucket(
  bucket: OpenBucket,
  mode: WatchMode,
  listener: WatchListener,
  clock: Clock,
  signal: AbortSignal,
  isRetry = false,
): Promise<void> {
  const { connection, jsm, stream, prefix, last } = bucket
  const { createInbox } = await loadOptional('@nats-io/transport-node', 'A store on NATS', () => {
    return import('@nats-io/transport-node')
  })
  const name = `tsunagi-${randomUUID()}`
  const inbox = createInbox((connection as ConnectionWithOptions).options?.inboxPrefix)
  const { promise: failure, reject: fail } = deferred<never>()

  // The promise can reject before it is awaited.
  failure.catch(() => {})
  const failed = (reason: string): void => {
    fail(new StoreError('ERR_NO_LOADER', `the watch of ${stream} failed: ${reason}`))
  }

  let complete = false
  const completed = (): void => {
    if (complete) return
    complete = true
    listener.complete()
  }

  /** The size of the current batch, how many of its messages are outstanding, and when it was requested. */
  let batch = INITIAL_BATCH_SIZE
  let left = 0
  let requestedAt = 0
  let largestBytes = 1
  const request = (): void => {
    if (mode === 'push') return
    const expectedBytes = isRetry && !complete ? (connection.info?.max_payload ?? 2 ** 20) : largestBytes
    batch = Math.min(batch, Math.ceil(MAX_BATCH_BYTES / expectedBytes))
    left = batch
    requestedAt = clock.now()
    const wanted = {
      batch,
      expires: REQUEST_EXPIRY_SECONDS * NS_PER_SECOND,
      idle_heartbeat: HEARTBEAT_INTERVAL_SECONDS * NS_PER_SECOND,
    }
    connection.publish(`$JS.API.CONSUMER.MSG.NEXT.${stream}.${name}`, JSON.stringify(wanted), { reply: inbox })
  }

  /** The number of messages that the consumer has delivered, and the last known revision of the stream. */
  let delivered = 0
  let lastRevision = 0

  /** Seconds since the last message. */
  let idleSeconds = 0

  /** Whether a consumer info request has timed out since the last message. */
  let isUnresponsive = false

  const onStatus = ({ headers, reply }: Msg): void => {
    const stalled = headers?.get('Nats-Consumer-Stalled')
    if (headers?.code === 408) request()
    else if (headers?.code !== 100) failed(`the server stopped it: ${headers?.code} ${headers?.description}`)
    // Flow control. The server repeats the request in its heartbeats until it gets a reply.
    else if (reply || stalled) connection.publish(reply || (stalled as string))
  }

  const onMessage = (message: Msg): void => {
    idleSeconds = 0
    isUnresponsive = false
    if (message.subject === inbox) return onStatus(message)

    const { delivery, pending, ...position } = parsePosition(message.reply as string)
    if (delivery !== ++delivered) return failed('a message is missing')

    lastRevision = position.revision
    const { headers, data, subject } = message
    largestBytes = Math.max(largestBytes, data.length)

    // A marker (tombstone) replaces a deleted or expired entry. Unknown operations are treated as markers.
    const isMarker = (headers?.get('KV-Operation') || headers?.get('Nats-Marker-Reason') || 'PUT') !== 'PUT'
    listener.revision({ key: subject.slice(prefix.length), bytes: isMarker ? undefined : data, ...position })
    if (pending === 0 && lastRevision >= last) completed()
    if (--left !== 0) return

    const took = clock.now() - requestedAt
    if (took < FAST_BATCH_MS) batch = Math.min(batch * 2, MAX_BATCH_SIZE)
    else if (took > SLOW_BATCH_MS && !complete) batch = Math.ceil(batch / 2)
    request()
  }

  /** The consumer may be on a replica that is catching up, so only the leader knows that no message is outstanding. */
  const hasEverything = async (): Promise<boolean> => {
    if (lastRevision >= last) return true
    const query = { seq: lastRevision + 1, next_by_subj: `${prefix}>` }
    return (await jsm.streams.getMessage(stream, query)) === null
  }

  /** Detects changes that produce no message: purged entries, and a deleted consumer. */
  const checkStream = async (): Promise<void> => {
    const { state } = await jsm.streams.info(stream)
    // The reply used the same connection, so all earlier messages have already arrived.
    if (isUnresponsive) return failed('its server is not available')

    if (complete) await listener.state(state)
    const isStalled = idleSeconds >= 2 && (!complete || state.last_seq > lastRevision)
    // On nats-server 2.9, overwrites during the initial load can leave `pending` too high until it is requested.
    const mayBeComplete = !complete && lastRevision >= last
    if (!isStalled && !mayBeComplete) return
    const consumer = await jsm.consumers.info(stream, name).catch((error: unknown) => {
      isUnresponsive = isUnanswered(error)
      throw error
    })
    if (consumer.num_pending > 0 || consumer.delivered.consumer_seq > delivered) return
    if (!(await hasEverything()) || ended.signal.aborted) return
    lastRevision = state.last_seq
    completed()
  }

  const ended = new AbortController()
  const watch = async (): Promise<never> => {
    for (;;) {
      await pause(1000, clock, ended.signal)
      if (++idleSeconds > IDLE_TIMEOUT_SECONDS) failed(`no message was received for ${IDLE_TIMEOUT_SECONDS} s`)
      await checkStream().catch((error: unknown) => {
        if (!isTemporary(error)) throw error
      })
    }
  }

  const subscription = connection.subscribe(inbox, {
    callback: (error, message) => (error === null ? onMessage(message) : fail(error)),
  })
  try {
    const { num_pending: pending } = await jsm.consumers.add(stream, {
      name,
      // String literals instead of enums, because the package that defines the enums is loaded lazily.
      deliver_policy: 'last_per_subject' as DeliverPolicy,
      ack_policy: 'none' as AckPolicy,
      filter_subject: `${prefix}>`,
      inactive_threshold: CONSUMER_EXPIRY_SECONDS * NS_PER_SECOND,
      mem_storage: true,
      num_replicas: 1,
      ...(mode === 'push' && {
        deliver_subject: inbox,
        flow_control: true,
        idle_heartbeat: HEARTBEAT_INTERVAL_SECONDS * NS_PER_SECOND,
      }),
    })

    const isEmpty = pending === 0 && (await hasEverything())
    signal.throwIfAborted()
    if (isEmpty) completed()
    request()
    await abortable(Promise.race([failure, watch()]), signal)
  } catch (error) {
    if (!signal.aborted) throw error
  } finally {
    ended.abort()
    subscription.unsubscribe()
    if (!connection.isClosed()) jsm.consumers.delete(stream, name).catch(() => {})
  }
}

/**
 * Parses a message's position from its reply subject: `$JS.ACK.<stream>.<consumer>.…`, optionally with a domain and an
 * account before the stream.
 */
function parsePosition(reply: string) {
  const tokens = reply.split('.')
  const [, revision, delivery, nanoseconds, pending] = tokens.slice(tokens.length === 9 ? 4 : 6).map(Number) as [
    number,
    number,
    number,
    number,
    number,
  ]
  return { revision, delivery, pending, time: nanoseconds / 1_000_000 }
}

/**
 * How long a marker is kept before it is purged. This is far longer than a watch can lag behind, and a new watch does
 * not need markers.
 */
const MARKER_RETENTION_MS = 30 * 60_000
/** Interval between purge runs. */
const PURGE_INTERVAL_MS = 60_000
const CONCURRENT_PURGES = 16

interface DueMarker {
  readonly revision: number
  readonly at: number
}

/**
 * Purges the markers (tombstones) that deletions leave in a bucket. The node that deleted a key purges its marker. If
 * that node stops first, the next node to start takes over.
 */
export class MarkerPurger {
  readonly #clock: Clock
  readonly #purge: (key: string, revision: number) => Promise<void>
  /** Pending markers, ordered by when they are due. */
  readonly #due = new Map<string, DueMarker>()
  #timer: Timer | undefined
  #closed = false

  constructor(clock: Clock, purge: (key: string, revision: number) => Promise<void>) {
    this.#clock = clock
    this.#purge = purge
  }

  add(key: string, revision: number, now: number): void {
    this.#due.delete(key)
    this.#due.set(key, { revision, at: now + MARKER_RETENTION_MS })
    this.#schedule()
  }

  /**
   * Adds a marker that existed when this node started. Recent markers are ignored, because the node that wrote them may
   * still be running.
   */
  addOld(key: string, revision: number, age: number): void {
    if (age > 2 * MARKER_RETENTION_MS) this.add(key, revision, this.#clock.now())
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
    this.#due.clear()
  }

  #schedule(): void {
    if (this.#closed) return
    this.#timer ??= this.#clock.after(PURGE_INTERVAL_MS, () => {
      const due = this.#due.entries()
      void Promise.all(Array.from({ length: CONCURRENT_PURGES }, () => this.#purgeDue(due))).finally(() => {
        this.#timer = undefined
        if (this.#due.size > 0) this.#schedule()
      })
    })
  }

  async #purgeDue(due: Iterable<[string, DueMarker]>): Promise<void> {
    for (const [key, { revision, at }] of due) {
      if (at > this.#clock.now() || this.#closed) return
      this.#due.delete(key)
      // If this fails, the next node to start purges the marker. A node without write permission leaves all markers to
      // other nodes.
      await this.#purge(key, revision).catch((error: unknown) => {
        if (isForbidden(error)) this.#due.clear()
      })
    }
  }
}

/** Tracks the last revision of the local copy, and the callers that are waiting for a later revision. */
export class RevisionTracker {
  #revision = 0
  readonly #waiting = new Map<number, Deferred<void>>()

  get revision(): number {
    return this.#revision
  }

  /** Records that the local copy has reached `revision`, and wakes the waiting callers. */
  advance(revision: number): void {
    const before = this.#revision
    if (revision <= before) return
    this.#revision = revision
    // Iterate over the new revisions or over the waiters, whichever is shorter.
    if (revision - before <= this.#waiting.size) {
      for (let next = before + 1; next <= revision; next++) this.#wake(next)
    } else {
      for (const next of this.#waiting.keys()) if (next <= revision) this.#wake(next)
    }
  }

  /** Called when the bucket was replaced, which restarts its revision numbers. */
  restart(): void {
    this.#revision = 0
  }

  /** Resolves when the local copy has reached `revision`. @throws the signal's reason */
  wait(revision: number, signal: AbortSignal): Promise<void> {
    return abortable(getOrAdd(this.#waiting, revision, deferred<void>).promise, signal)
  }

  #wake(revision: number): void {
    this.#waiting.get(revision)?.resolve()
    this.#waiting.delete(revision)
  }
}
