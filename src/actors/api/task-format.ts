// A task is two hidden keys in its actor's storage, so it commits with the state:
//
//   tNAME:KEY                       [Position, Failures, Data]. Data is encoded separately, as a binary.
//   (f|b)DUE FENCE NUMBER NAME:KEY  The position: an entry in the foreground or the background queue. Its value is
//                                   true, or else StartedBy or [StartedBy, Crashes, Until?] (see `tasks/crash-guard.ts`).
//
// A position is never reused. A turn cannot wait for a read, so it may replace or cancel a task without knowing its
// position. That entry is then stale, because the task no longer names it, and is deleted when it leads its queue.
//
// One more key, outside the storage, wakes the actor:
//
//   tasks:CLASS:ID                  A time that is no later than any task's. Absent if the actor has no tasks.
import { OptionError } from '../../base/errors.ts'
import { LAST_CHARACTER, TASKS_PREFIX } from '../../store/engine/actor-keys.ts'
import type { Delete, Put } from '../../store/engine/engine.ts'

export const TASK_SECTION = 't'
export const FOREGROUND = 'f'
export const BACKGROUND = 'b'
export type Queue = typeof FOREGROUND | typeof BACKGROUND

/** The last time that a `Date` can hold. */
export const MAX_DUE_TIME = 8.64e15
const MAX_KEY_BYTES = 512
/** The width of each number in a position. */
const DIGITS = 16

export type StoredTask = readonly [position: string, failures: number, data: Buffer]

/** An entry in one of the queues. */
export interface QueueEntry {
  readonly position: string
  readonly dueAt: number
  /** The fence of the instance that has written the entry. */
  readonly fence: number
  /** See {@link taskId}. */
  readonly id: string
}

/** Marks a task that may crash its process. */
export interface CrashMark {
  /** The fence of the instance that has started the task, or 0 while the task waits after a crash. */
  readonly startedBy: number
  /** How many marked runs in a row have lost their host. */
  readonly crashes: number
  /** Set if the mark lingers from an earlier run: until when, on the wall clock, a crash counts against the task. */
  readonly until?: number | undefined
}

export interface ListedEntry extends QueueEntry {
  readonly mark: CrashMark | undefined
}

/** A queue entry, with the task that names it. */
export interface LoadedTask extends ListedEntry {
  readonly failures: number
  readonly data: Buffer
}

/** Identifies a task within its actor. */
export function taskId(name: string, key: string): string {
  return `${name}:${key}`
}

export function splitTaskId(id: string): [name: string, key: string] {
  const colon = id.indexOf(':')
  return [id.slice(0, colon), id.slice(colon + 1)]
}

/** The instance's fence and its count of positions keep tasks with the same due time in order. */
export function formatPosition(queue: Queue, dueAt: number, fence: number, count: number, id: string): string {
  return queue + [dueAt, fence, count].map((number) => String(number).padStart(DIGITS, '0')).join('') + id
}

export function parsePosition(position: string): QueueEntry {
  const numberAt = (index: number): number => Number(position.slice(1 + index * DIGITS, 1 + (index + 1) * DIGITS))
  return { position, dueAt: numberAt(0), fence: numberAt(1), id: position.slice(1 + 3 * DIGITS) }
}

export function wakeTimeWrite(address: string, time: number | null): Put | Delete {
  const key = TASKS_PREFIX + address
  return time === null ? { kind: 'delete', key } : { kind: 'put', key, value: time }
}

export function newTaskKey(): string {
  // A static import would slow down every import of the package.
  return process.getBuiltinModule('node:crypto').randomBytes(12).toString('base64url')
}

/** @throws OptionError */
export function checkTaskName(name: unknown): string {
  if (typeof name === 'string' && /^[\p{ID_Continue}$.-]{1,100}$/u.test(name)) return name
  throw new OptionError('name', name, 'the name of a task: up to 100 letters, digits, and any of _$.-')
}

/** @throws OptionError */
export function checkTaskKey(key: unknown, option: string): string {
  const isText = typeof key === 'string' && key.isWellFormed() && !key.includes(LAST_CHARACTER)
  if (isText && Buffer.byteLength(key) <= MAX_KEY_BYTES) return key
  throw new OptionError(option, key, `a well-formed string of at most ${MAX_KEY_BYTES} bytes without U+10FFFF`)
}
