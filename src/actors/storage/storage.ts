import { TsunagiError } from '../../base/errors.ts'
import { LAST_CHARACTER, storagePrefix } from '../../store/engine/actor-keys.ts'
import type { KeyRange } from '../../store/engine/engine.ts'
import type { StorageBackend } from '../api/actor.ts'
import { isInRange, rangeAfter, selectRange } from '../api/key-order.ts'
import { newStorageId, valueBytes } from '../records/record-format.ts'
import { WriteBuffer } from '../records/write-buffer.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { stoppedError, type TurnEffect } from '../runtime/turn.ts'

const FIRST_KEY: KeyRange = { start: '', end: LAST_CHARACTER, reverse: false, limit: 1 }

/**
 * The storage of a live actor. A turn's writes are buffered here, and pass to the record when the turn succeeds. They
 * are committed in the record's batch, so its compare-and-set fences them too. Reads overlay the buffers on the store.
 */
export class HostedStorage implements StorageBackend, TurnEffect {
  /** Whether this instance may have emptied the storage. */
  hasDeleted = false
  readonly #activation: LiveActor
  /** The writes of the running turn. */
  #writes: WriteBuffer | undefined

  constructor(activation: LiveActor) {
    this.#activation = activation
  }

  get types(): StorageBackend['types'] {
    return this.#activation.host.environment.types
  }

  write(key: string, bytes: Buffer | undefined): void {
    const { address, isStopped, runner } = this.#activation
    const turn = runner.current
    if (turn === undefined && isStopped) throw stoppedError(address)
    if (turn === undefined) {
      const message = `the storage of ${address} can change only while a method or a hook runs`
      throw new TsunagiError('ERR_UNSUPPORTED', `${message}: use runExclusive() in timers, streams and background work`)
    }
    // Once the method has returned, the host stores what other code has changed in the connections.
    if (!turn.isFinished) turn.rejectIfReadOnly('write to the storage')

    const writes = this.#writes ?? new WriteBuffer()
    const { actorWriteBytes } = this.#activation.host.environment.limits
    if (writes.bytesWith(key, bytes) > actorWriteBytes) {
      const message = `${turn.name}() would write more than ${actorWriteBytes} bytes to the storage of ${address}`
      throw new TsunagiError('ERR_LIMIT', `${message} (limits.actorWriteBytes)`)
    }

    if (this.#writes === undefined) turn.addEffect(this)
    this.#writes = writes
    this.hasDeleted ||= bytes === undefined
    writes.set(key, bytes)
  }

  keep(): boolean {
    const { record } = this.#activation
    const writes = this.#writes as WriteBuffer
    this.#writes = undefined
    // Deletions alone must not create the storage, or an empty actor's record would stop expiring.
    if (record.storageId === undefined && writes.hasPuts) record.storageId = newStorageId()
    if (record.storageId !== undefined) record.addWrites(writes)
    // Even without storage, only a commit proves that no later instance has written these keys.
    return true
  }

  rollBack(): void {
    this.#writes = undefined
  }

  async read(key: string): Promise<Buffer | undefined> {
    const { storageId } = this.#activation.record
    const buffer = this.#buffers().findLast(({ values }) => values.has(key))
    if (buffer !== undefined || storageId === undefined) return buffer?.values.get(key)

    const entry = await this.#activation.host.environment.read(storagePrefix(storageId) + key)
    this.#checkOwner()
    return entry && valueBytes(entry)
  }

  async list(range: KeyRange): Promise<[string, Buffer][]> {
    // The buffers are copied first, because a commit can empty them while the store is being read.
    const found = new Map<string, Buffer | undefined>()
    for (const { values } of this.#buffers()) {
      for (const [key, bytes] of values) if (isInRange(key, range)) found.set(key, bytes)
    }
    if (this.#activation.record.storageId === undefined) return selectRange(found, range)

    const prefix = storagePrefix(this.#activation.record.storageId)
    const limit = range.limit + [...found.values()].filter((bytes) => bytes === undefined).length
    let rest: KeyRange = { ...range, start: prefix + range.start, end: prefix + range.end, limit }
    while (rest.limit > 0) {
      const page = await this.#activation.host.environment.range(rest)
      const last = page.at(-1)
      this.#checkOwner()
      if (last === undefined) break

      for (const [storedKey, entry] of page) {
        const key = storedKey.slice(prefix.length)
        if (!found.has(key)) found.set(key, valueBytes(entry))
      }
      rest = rangeAfter(rest, last[0], page.length)
    }
    return selectRange(found, range)
  }

  /** Lets the record expire if its last key is gone. No turn may run afterward. Never rejects. */
  async dropIfEmpty(): Promise<void> {
    const { record } = this.#activation
    const first = (await record.flush()) ? await this.list(FIRST_KEY).catch(() => undefined) : undefined
    if (first?.length === 0) record.storageId = undefined
  }

  /** Oldest first. Only the running turn sees its own writes, because they may be rolled back. */
  #buffers(): WriteBuffer[] {
    const own = this.#activation.runner.current === undefined ? undefined : this.#writes
    return [...this.#activation.record.pendingWrites, own].filter((buffer) => buffer !== undefined)
  }

  /** Once the lock is lost, a read may return the next instance's keys, which do not match this instance's state. */
  #checkOwner(): void {
    const { clock, hostLock } = this.#activation.host.environment
    const { owner } = this.#activation.record
    if (owner !== null && hostLock(clock.now()) !== owner) this.#activation.abort()
    if (owner === null || this.#activation.isStopped) throw stoppedError(this.#activation.address)
  }
}
