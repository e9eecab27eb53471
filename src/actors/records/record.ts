// A record is written only by compare-and-set, and an instance claims it with such a write before it runs any code.
// So when two hosts both believe that they run an actor, only the one with the later claim can commit. That holds
// whatever their clocks say. Host locks only keep hosts from claiming an actor that is live elsewhere.
import { hasCode, type TsunagiError } from '../../base/errors.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { Term } from '../../erlang/term/index.ts'
import { storagePrefix, TRASH_PREFIX } from '../../store/engine/actor-keys.ts'
import type { Delete, Entry, Put } from '../../store/engine/engine.ts'
import type { Version } from '../../store/engine/version.ts'
import { wakeTimeWrite } from '../api/task-format.ts'
import { AGAIN, REJECTED, refusalWithError } from '../protocol/wire.ts'
import { type AlarmCrashes, alarmWrite, hasData, parseRecord, recordWrite } from './record-format.ts'
import { ReplyCache } from './reply-cache.ts'
import type { WriteBuffer } from './write-buffer.ts'

/** Limits on one store write. A single record may be larger. */
const MAX_BATCH_RECORDS = 500
const MAX_BATCH_BYTES = 1024 * 1024

/** Waits until everything that an actor has done so far is committed. */
export interface CommitWaiter {
  committed(): void
  /** The actor stopped first. With `error`, the store rejected the commit. Without, the outcome is unknown. */
  abandoned(error: TsunagiError | undefined): void
}

/** The writes that commit one record. */
interface RecordWrites {
  readonly record: ActorRecord
  readonly writes: readonly (Put | Delete)[]
  readonly bytes: number
}

/** The durable part of an actor, and the waiters for its commits. */
export class ActorRecord {
  /** The lock of the host that runs the actor, or null if it is stopped. */
  owner: string | null
  alarm: number | null
  /** Undefined while the actor has its initial state. */
  state: EncodedTerm | undefined
  /** How often the current alarm has failed. */
  alarmFailures: number
  alarmCrashes: AlarmCrashes | undefined
  /** Undefined until the actor first writes to its storage. */
  storageId: string | undefined
  /** The lock of the previous instance's host, if that instance never released its claim, as after a crash. */
  readonly abandonedBy: string | null
  /** Whether the actor has been deleted since this record was created. */
  wasDeleted: boolean
  readonly replies: ReplyCache
  version: Version | undefined
  readonly #address: string
  readonly #committer: Committer
  readonly #activation: { readonly isStopped: boolean; abort(reason: Term): void }
  /** The value of the alarm key, or undefined if it must be written regardless. */
  #indexedAlarm: number | null | undefined = null
  /** The value that the next commit gives the key of the actor's tasks. Undefined leaves the key as it is. */
  #wakeTime: number | null | undefined
  /** The waiters for the write in flight. */
  #writing: CommitWaiter[] | undefined
  /** The waiters for the next write. Defined while there are unwritten changes. */
  #queued: CommitWaiter[] | undefined
  /** The storage writes of those two commits. */
  #writingKeys: WriteBuffer | undefined
  #queuedKeys: WriteBuffer | undefined
  /** The storage that the next commit marks for cleanup. */
  #deletedStorageId: string | undefined
  /** By caller. See {@link ActorRecord.awaitReceipt}. */
  #receiptRequests: Map<number, () => void> | undefined
  #isClosed = false

  /** @param activation aborted when a commit fails @throws TsunagiError `ERR_UNSUPPORTED` for an unknown format */
  constructor(
    address: string,
    entry: Pick<Entry, 'bytes' | 'version'> | undefined,
    committer: Committer,
    activation: { readonly isStopped: boolean; abort(reason: Term): void },
  ) {
    const fields = parseRecord(address, entry)
    const { owner, alarm, state, replies, alarmFailures, alarmCrashes, storageId, wasDeleted } = fields
    this.owner = owner
    this.abandonedBy = owner
    this.alarm = alarm
    this.alarmFailures = alarmFailures
    this.alarmCrashes = alarmCrashes
    this.storageId = storageId
    this.state = state
    this.wasDeleted = wasDeleted
    this.replies = new ReplyCache(replies)
    this.version = entry?.version
    this.#address = address
    this.#committer = committer
    this.#activation = activation
  }

  /** See {@link hasData}. */
  get expires(): boolean {
    return !hasData(this)
  }

  /** When the alarm may run. This is later than `alarm` while the alarm backs off after a crash. */
  get alarmDueAt(): number | null {
    return this.alarm === null ? null : Math.max(this.alarm, this.alarmCrashes?.[1] ?? this.alarm)
  }

  get isCommitted(): boolean {
    return this.#queued === undefined && this.#writing === undefined
  }

  /** The storage writes that a read from the store may not reflect yet, oldest first. */
  get pendingWrites(): readonly (WriteBuffer | undefined)[] {
    return [this.#writingKeys, this.#queuedKeys]
  }

  /** Whether the next commit is full. It cannot be split, so further turns must wait. */
  get isBacklogged(): boolean {
    return (this.#queuedKeys?.bytes ?? 0) >= MAX_BATCH_BYTES
  }

  addWrites(writes: WriteBuffer): void {
    if (this.#queuedKeys === undefined) this.#queuedKeys = writes
    else for (const [key, value] of writes.values) this.#queuedKeys.set(key, value)
  }

  /** Deletes the state and the storage, which includes the tasks. */
  clear(): void {
    this.wasDeleted = true
    this.state = undefined
    if (this.storageId !== undefined) this.#wakeTime = null
    this.#deletedStorageId = this.storageId
    this.storageId = undefined
    this.#writingKeys = undefined
    this.#queuedKeys = undefined
  }

  /** Schedules a commit of the current fields. */
  save(): void {
    if (this.#queued !== undefined || this.#isClosed) return
    this.#queued = []
    this.#committer.add(this)
  }

  /** Rewrites the alarm key, which can disagree with the record after an import, or a merge of 1.x. */
  repairAlarm(): void {
    this.#indexedAlarm = undefined
    this.save()
  }

  /** Schedules a commit of the time at which hosts wake the actor for its tasks. */
  setWakeTime(time: number | null): void {
    this.#wakeTime = time
    this.save()
  }

  /** Calls `request` once a reply to `caller` is stored. For a large reply, that repeats until the reply is dropped. */
  awaitReceipt(caller: number, request: () => void): void {
    this.#receiptRequests ??= new Map()
    this.#receiptRequests.set(caller, request)
  }

  afterCommit(waiter: CommitWaiter): void {
    const waiters = this.#queued ?? this.#writing
    if (this.#isClosed) waiter.abandoned(undefined)
    else if (waiters === undefined) waiter.committed()
    else waiters.push(waiter)
  }

  /** Resolves with whether all changes so far were committed. */
  flush(): Promise<boolean> {
    return new Promise((resolve) => {
      this.afterCommit({ committed: () => resolve(true), abandoned: () => resolve(false) })
    })
  }

  /** Discards unwritten changes, and abandons all waiters. */
  close(error?: TsunagiError): void {
    const waiters = [...(this.#writing ?? []), ...(this.#queued ?? [])]
    this.#isClosed = true
    this.#writing = undefined
    this.#queued = undefined
    for (const waiter of waiters) waiter.abandoned(error)
  }

  /** Starts a commit. Returns undefined if the record was closed. */
  takeWrites(): RecordWrites | undefined {
    // The claim of an evicted activation could otherwise share a batch, and a version, with its successor's.
    if (this.#activation.isStopped) this.close()
    if (this.#isClosed) return undefined
    this.#writing = this.#queued
    this.#queued = undefined
    const keys = this.#queuedKeys
    this.#writingKeys = keys
    this.#queuedKeys = undefined

    const { alarmDueAt, storageId } = this
    const writes: (Put | Delete)[] = [recordWrite(this.#address, this, this.replies.toStored(), this.version)]

    if (alarmDueAt !== this.#indexedAlarm) {
      writes.push(alarmWrite(this.#address, alarmDueAt))
      this.#indexedAlarm = alarmDueAt
    }
    if (this.#wakeTime !== undefined) {
      writes.push(wakeTimeWrite(this.#address, this.#wakeTime))
      this.#wakeTime = undefined
    }
    if (this.#deletedStorageId !== undefined) {
      writes.push({ kind: 'put', key: TRASH_PREFIX + this.#deletedStorageId, value: this.#address })
      this.#deletedStorageId = undefined
    }
    if (keys !== undefined) for (const write of keys.toWrites(storagePrefix(storageId as string))) writes.push(write)
    return { record: this, writes, bytes: (this.state?.bytes.length ?? 0) + (keys?.bytes ?? 0) }
  }

  written(version: Version): void {
    const waiters = this.#writing ?? []
    this.version = version
    this.#writingKeys = undefined
    this.#writing = undefined
    for (const waiter of waiters) waiter.committed()

    if (this.#receiptRequests === undefined) return
    for (const [caller, request] of this.#receiptRequests) {
      const place = this.replies.findUnconfirmed(caller)
      // A reply that changed nothing is stored only once a later call from its caller makes a change.
      if (place === 'in-memory') continue
      if (place === 'stored') request()
      if (!this.replies.storesLargeReply(caller)) this.#receiptRequests.delete(caller)
    }
  }

  /** After a failed write, the stored version is unknown, so the actor must start again from the store. */
  failed(error: unknown): void {
    this.close(isRejection(error) ? error : undefined)
    this.#activation.abort(isRejection(error) ? refusalWithError(REJECTED, error.code, error.message) : AGAIN)
  }
}

/** Whether the store refused a write, and would refuse it again. */
function isRejection(error: unknown): error is TsunagiError {
  return hasCode(error, 'ERR_LIMIT') || hasCode(error, 'ERR_STORE_REFUSED')
}

/** How a {@link Committer} reaches the store. */
export interface CommitterHost {
  /** Applies writes atomically. */
  submit(writes: readonly (Put | Delete)[]): Promise<Version>
  /** Schedules `run` for the end of this event loop turn. */
  later(run: () => void): void
}

/** Group commit: while one batch is in flight, the changes of all actors collect for the next one. */
export class Committer {
  readonly #host: CommitterHost
  readonly #queue = new Set<ActorRecord>()
  #isBusy = false

  constructor(host: CommitterHost) {
    this.#host = host
  }

  add(record: ActorRecord): void {
    this.#queue.add(record)
    this.#schedule()
  }

  #schedule(): void {
    if (this.#isBusy || this.#queue.size === 0) return
    this.#isBusy = true
    this.#host.later(() => void this.#commitNext())
  }

  async #commitNext(): Promise<void> {
    await this.#commit(this.#takeBatch())
    this.#isBusy = false
    this.#schedule()
  }

  #takeBatch(): RecordWrites[] {
    const batch: RecordWrites[] = []
    let bytes = 0
    for (const record of this.#queue) {
      this.#queue.delete(record)
      const writes = record.takeWrites()
      if (writes === undefined) continue

      bytes += writes.bytes
      if (batch.push(writes) === MAX_BATCH_RECORDS || bytes >= MAX_BATCH_BYTES) break
    }
    return batch
  }

  async #commit(batch: readonly RecordWrites[]): Promise<void> {
    if (batch.length === 0) return

    let version: Version
    try {
      version = await this.#host.submit(batch.flatMap(({ writes }) => writes))
    } catch (error) {
      if (batch.length > 1 && (hasCode(error, 'ERR_VERSION') || isRejection(error))) {
        // One record fails the whole batch, so bisect until only the records at fault fail.
        const half = batch.length >> 1
        await Promise.all([this.#commit(batch.slice(0, half)), this.#commit(batch.slice(half))])
      } else for (const { record } of batch) record.failed(error)
      return
    }
    for (const { record } of batch) record.written(version)
  }
}
