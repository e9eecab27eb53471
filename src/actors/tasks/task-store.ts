import { setLatest } from '../../base/maps.ts'
import { decodeValue, encodeValue } from '../../calls/protocol/wire.ts'
import { LAST_CHARACTER, TASKS_PREFIX } from '../../store/engine/actor-keys.ts'
import {
  type CrashMark,
  formatPosition,
  type ListedEntry,
  type LoadedTask,
  parsePosition,
  type Queue,
  type StoredTask,
  TASK_SECTION,
} from '../api/task-format.ts'
import { valueBytes } from '../records/record-format.ts'
import { WriteBuffer } from '../records/write-buffer.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { HostedStorage } from '../storage/storage.ts'

/** An instance remembers this many positions, so that replacing a task seldom leaves a stale entry. */
const MAX_REMEMBERED_POSITIONS = 1000
const ENTRY = encodeValue(true).bytes

/** Without `bytes`, deletes the key. */
export type Write = (key: string, bytes: Buffer | undefined) => void

export type NewTask = Omit<LoadedTask, 'position' | 'fence'>

/** Reads and writes the keys in `api/task-format.ts`, for one instance. */
export class TaskStore {
  readonly #activation: LiveActor
  readonly #storage: HostedStorage
  /** A view that never includes the writes of the running turn, which may be rolled back. */
  readonly #kept: HostedStorage
  /** By id. A wrong position is harmless, because it is deleted only along with its task. */
  readonly #positions = new Map<string, string>()
  #count = 0

  constructor(activation: LiveActor, storage: HostedStorage) {
    this.#activation = activation
    this.#storage = storage
    this.#kept = new HostedStorage(activation)
  }

  /** Writes as a part of the running turn. @throws TsunagiError `ERR_LIMIT` */
  readonly inTurn: Write = (key, bytes) => this.#storage.write(key, bytes)

  /** Writes with the next commit, whatever becomes of the running turn. That turn's own writes come later, and win. */
  readonly outsideTurn: Write = (key, bytes) => {
    const writes = new WriteBuffer()
    writes.set(key, bytes)
    this.#storage.hasDeleted = true
    this.#activation.record.addWrites(writes)
    this.#activation.record.save()
  }

  /** If a write throws, the task is unchanged, and at most a stale entry is added. */
  put(write: Write, queue: Queue, task: NewTask): void {
    const { id, dueAt, failures, data, mark } = task
    const position = formatPosition(queue, dueAt, this.#activation.fence, this.#count++, id)
    write(position, encodeMark(mark))
    write(TASK_SECTION + id, encodeValue([position, failures, data] satisfies StoredTask).bytes)
    this.#dropPosition(write, id)
    setLatest(this.#positions, id, position, MAX_REMEMBERED_POSITIONS)
  }

  delete(write: Write, id: string): void {
    write(TASK_SECTION + id, undefined)
    this.#dropPosition(write, id)
  }

  /** Deletes a task that has been loaded, and has not changed since. */
  finish(write: Write, { id, position }: LoadedTask): void {
    write(TASK_SECTION + id, undefined)
    write(position, undefined)
    this.#positions.delete(id)
  }

  setMark(position: string, mark: CrashMark | undefined): void {
    this.outsideTurn(position, encodeMark(mark))
  }

  #dropPosition(write: Write, id: string): void {
    const position = this.#positions.get(id)
    this.#positions.delete(id)
    try {
      if (position !== undefined) write(position, undefined)
    } catch {
      // The turn has reached its limit on writes, so the entry stays as a stale one.
    }
  }

  /** The first entries of a queue. */
  async list(queue: Queue, limit: number): Promise<ListedEntry[]> {
    const entries = await this.#kept.list({ start: queue, end: queue + LAST_CHARACTER, reverse: false, limit })
    return entries.map(([position, bytes]) => ({ ...parsePosition(position), mark: decodeMark(bytes) }))
  }

  /** Resolves with undefined if the entry is stale. */
  async load(entry: ListedEntry): Promise<LoadedTask | undefined> {
    const bytes = await this.#kept.read(TASK_SECTION + entry.id)
    const [position, failures, data] = bytes === undefined ? [] : (decodeValue(bytes) as StoredTask)
    if (position !== entry.position) return undefined

    if (!this.#positions.has(entry.id)) setLatest(this.#positions, entry.id, position, MAX_REMEMBERED_POSITIONS)
    return { ...entry, failures: failures as number, data: data as Buffer }
  }

  /** Resolves with undefined if there is no such task. */
  async readDueTime(id: string): Promise<number | undefined> {
    const bytes = await this.#kept.read(TASK_SECTION + id)
    return bytes && parsePosition((decodeValue(bytes) as StoredTask)[0]).dueAt
  }

  async readWakeTime(): Promise<unknown> {
    const entry = await this.#activation.host.environment.read(TASKS_PREFIX + this.#activation.address)
    return entry === undefined ? null : decodeValue(valueBytes(entry))
  }
}

/** A mark without crashes is a plain number, which is also all that 0.6.0 has stored. */
function encodeMark(mark: CrashMark | undefined): Buffer {
  if (mark === undefined) return ENTRY
  if (mark.until !== undefined) return encodeValue([mark.startedBy, mark.crashes, mark.until]).bytes
  return encodeValue(mark.crashes === 0 ? mark.startedBy : [mark.startedBy, mark.crashes]).bytes
}

function decodeMark(bytes: Buffer): CrashMark | undefined {
  if (bytes.equals(ENTRY)) return undefined
  const [startedBy, crashes = 0, until] = [decodeValue(bytes)].flat() as [number, number?, number?]
  return { startedBy, crashes, until }
}
