import { pause, type WaitOptions } from '../../../base/wait.ts'
import type { Term } from '../../../erlang/term/index.ts'
import type { EngineContext, Entry, Lease, Lifetime, Put, SubmitOptions } from '../../../store/engine/engine.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import { NO_VERSION } from '../../../store/engine/version.ts'
import { type Bucket, carryOverValue, type Slot } from './bucket.ts'
import type { BucketRecord, RecordFailure, RecordLease, RecordValue } from './bucket-record.ts'
import { isConflict } from './open-bucket.ts'

/**
 * The holder renews its lease every 1.5 s. After 5 s without a renewal, another node can take the lease. Each node
 * measures this time locally, so clocks do not need to be synchronized.
 */
const LEASE_RENEWAL_MS = 1500
const LEASE_TIMEOUT_MS = 5000

/** Returns the milliseconds until another node can take the lease, unless the holder renews it. */
export function leaseRemainingMs(slot: Slot | undefined, now: number): number {
  return slot?.record?.lease === undefined ? 0 : Math.max(0, slot.at + LEASE_TIMEOUT_MS - now)
}

/** How long the record of a failed computation is kept, so that slow nodes can read it. */
const FAILURE_RETENTION_MS = 10_000

/** What a lease needs from its engine. */
interface LeaseHost {
  readonly context: EngineContext
  readonly bucket: Bucket
  read(key: string): Entry | undefined
  encode(put: Omit<Put, 'kind'>): RecordValue
  entry(key: string, value: RecordValue, revision: number): Entry
  within<T>(options: WaitOptions, work: (signal: AbortSignal) => Promise<T>): Promise<T>
}

/** Builds the next record from the current record's value and failure. */
type RecordBuilder = (value: RecordValue | undefined, failure?: RecordFailure) => BucketRecord

/**
 * A lease stored in the record of its key. The value is written with a compare-and-set on the lease's last revision, so
 * at most one result is accepted.
 */
export class NatsLease implements Lease {
  readonly key: string
  readonly #engine: LeaseHost
  readonly #lease: RecordLease
  /** Aborts if the lease is lost. */
  readonly #lost = new AbortController()
  readonly #finished = new AbortController()
  /** The last write of this lease. Writes are serialized, because each one replaces the previous revision. */
  #writing: Promise<unknown> = Promise.resolve()
  #revision: number
  /** Another write has replaced the record but kept the lease, which only a deletion does. */
  #isInvalidated = false

  constructor(engine: LeaseHost, key: string, lease: RecordLease, hold: number, revision: number) {
    this.#revision = revision
    this.#engine = engine
    this.key = key
    this.#lease = lease
    void this.#renew(hold)
  }

  get signal(): AbortSignal {
    return this.#lost.signal
  }

  async complete(value: Term, options: Lifetime & SubmitOptions = {}): Promise<Entry> {
    const { bucket } = this.#engine
    const encoded = this.#engine.encode({ key: this.key, value, ...options })
    return this.#engine.within(options, async (signal) => {
      const revision = await this.#write((current) => record(this.#isInvalidated ? current : encoded), signal)
      await bucket.reached(revision ?? (await bucket.catchUp(this.key, signal)), signal)
      this.#end()
      const entry = this.#engine.read(this.key)
      if (entry !== undefined) return entry
      // A value with a short lifetime may have expired already.
      if (revision !== undefined && !this.#isInvalidated) return this.#engine.entry(this.key, encoded, revision)
      if (revision === undefined)
        throw new StoreError('ERR_COMPUTE_TIMEOUT', 'the lease was lost, and no other value was written', {
          key: this.key,
        })
      bucket.remove(this.key, revision).catch(() => {})
      return this.#engine.entry(this.key, encoded, NO_VERSION.sequence)
    })
  }

  async isInvalidated(options: WaitOptions): Promise<boolean> {
    await this.#engine.within(options, (signal) => this.#rewrite(signal))
    return this.#isInvalidated
  }

  fail(message: string): void {
    const failure = { ...this.#lease, message }
    void this.#finish((value) => ({ ...record(value), failure: this.#isInvalidated ? undefined : failure }))
  }

  release(): void {
    void this.#finish(record)
  }

  /** Removes the lease from the record. Later deletes the record if it has no value and no new lease. */
  async #finish(build: RecordBuilder): Promise<void> {
    const { bucket, context } = this.#engine
    this.#end()
    const { signal } = new AbortController()
    try {
      const revision = await this.#write(build, signal)
      const { failure, value } = build(carryOverValue(bucket.slot(this.key)))
      if (revision === undefined || value !== undefined) return
      if (failure !== undefined) await pause(FAILURE_RETENTION_MS, context.clock, signal)
      if (!bucket.closed) await bucket.remove(this.key, revision, signal)
    } catch {
      // Another node has replaced the record, or will take the lease after its timeout.
    }
  }

  /**
   * Replaces the record if it still holds this lease, retrying on a conflict with another node's write. Returns the new
   * revision, or undefined if the lease was lost.
   */
  #write(build: RecordBuilder, signal: AbortSignal): Promise<number | undefined> {
    const write = this.#writing.then(() => this.#tryToWrite(build, signal))
    this.#writing = write.catch(() => {})
    return write
  }

  async #tryToWrite(build: RecordBuilder, signal: AbortSignal): Promise<number | undefined> {
    const { bucket } = this.#engine
    for (;;) {
      await bucket.ready(signal)
      const slot = bucket.slot(this.key)
      if (slot?.record?.lease?.id !== this.#lease.id) return undefined
      this.#isInvalidated ||= slot.revision !== this.#revision

      try {
        const revision = await bucket.put(
          this.key,
          build(carryOverValue(slot), slot.record.failure),
          signal,
          slot.revision,
        )
        this.#revision = revision
        // The next write replaces this revision, so the local copy must have it.
        await bucket.reached(revision, signal)
        return revision
      } catch (error) {
        if (!isConflict(error)) throw error
        await bucket.catchUp(this.key, signal)
      }
    }
  }

  /** Writes the record unchanged, which renews the lease and reveals a deletion. */
  #rewrite(signal: AbortSignal): Promise<number | undefined> {
    return this.#write((value, failure) => ({ ...record(value), lease: this.#lease, failure }), signal)
  }

  /** Renews the lease until it is completed, released or lost. */
  async #renew(hold: number): Promise<void> {
    const { clock } = this.#engine.context
    const until = clock.now() + hold
    const { signal } = this.#finished
    while (!signal.aborted) {
      await pause(Math.min(LEASE_RENEWAL_MS, Math.max(until - clock.now(), 0)), clock, signal).catch(() => {})
      if (signal.aborted) return
      if (clock.now() >= until) {
        this.#end(
          new StoreError('ERR_COMPUTE_TIMEOUT', `the value was not computed within ${Math.round(hold)} ms`, {
            key: this.key,
          }),
        )
        this.release()
        return
      }

      // A failed request does not mean that the lease is lost: only the stored record is authoritative.
      const kept = await this.#rewrite(signal).catch(() => 0)
      if (kept !== undefined || signal.aborted) continue
      this.#end(new StoreError('ERR_COMPUTE_TIMEOUT', 'another node has taken the lease', { key: this.key }))
    }
  }

  /** @param reason why the lease is lost */
  #end(reason?: StoreError): void {
    this.#finished.abort()
    if (reason !== undefined) this.#lost.abort(reason)
  }
}

export function record(value: RecordValue | undefined): BucketRecord {
  return { value, lease: undefined, failure: undefined, key: undefined }
}
