import { createHash } from 'node:crypto'
import type { Clock, Timer } from '../base/clock.ts'
import { heapLimitBytes, heapUsedBytes } from '../base/heap.ts'
import { bufferOf } from '../base/layout.ts'
import { isAtom } from '../term/atom.ts'
import { located } from '../term/encode.ts'
import { Encoder } from '../term/encoder.ts'
import { Pid, Port, Reference } from '../term/identifiers.ts'
import { decode, type Term, type TermOptions } from '../term/index.ts'
import { sent } from '../term/json-values.ts'
import { isPlainObject } from '../term/recognize.ts'
import { VERSION } from '../term/tags.ts'
import { Float, ImproperList } from '../term/term.ts'
import { Writer } from '../term/writer.ts'
import type { Entry } from './engine.ts'
import type { Version } from './version.ts'

const INITIAL_SIZE = 4096

/** Reused by the next call. Undefined during a call, because a getter of the value may encode another value. */
let spareWriter: Writer | undefined

/**
 * Encodes a value in the External Term Format, as stores keep it. A `Uint8Array` is decoded as a `Uint8Array` again,
 * even if its bytes are valid text.
 *
 * @param isOwned whether the buffer has its own memory, so that it can be transferred to another thread. Otherwise,
 *   short ones share it
 * @throws EncodeError with the path to the part that is not a term
 */
export function encodeValue(given: Term, terms: TermOptions, isOwned = true): Buffer<ArrayBuffer> {
  const value = sent(given, terms)
  const writer = spareWriter ?? new Writer(INITIAL_SIZE)
  spareWriter = undefined
  const encoder = new Encoder(writer)
  encoder.markBytes = true
  encoder.stringKeys = terms.keys === 'strings'
  writer.u8(VERSION)
  try {
    encoder.write(value)
  } catch (error) {
    throw located(value, error, encoder)
  }
  const bytes = isOwned ? Buffer.allocUnsafeSlow(writer.position) : Buffer.allocUnsafe(writer.position)
  writer.bytes.copy(bytes, 0, 0, writer.position)
  writer.reset()
  spareWriter = writer
  return bytes
}

/** Decodes stored values. */
export interface ValueReader {
  /** `shared`: the value is deeply frozen, so all readers can get the same copy. */
  read(bytes: Uint8Array): { readonly value: Term; readonly shared: boolean }
  /** An entry keeps its decoded value, until {@link StoredEntry.forgetValue} is called. */
  kept?(entry: StoredEntry): void
  /** An entry has got the bytes of its value, and they are not short. */
  loaded?(entry: StoredEntry): void
  /** Whether an entry from a snapshot begins without its bytes, of which there are so many. */
  skips?(key: string, length: number): boolean
}

/** Each entry is visited after 40 intervals of 250 ms, which is 10 s. */
const INTERVALS = 40
const INTERVAL = 250
/**
 * A value that has just arrived is visited sooner, so that many writes do not fill the memory of a node that reads few.
 */
const FIRST_VISIT = 2
/** Entries that are visited at once. This takes about a millisecond, and the others wait for the next interval. */
const MOST_VISITS = 10_000

/** Decides which entries drop the bytes of values that are not in use: see the option `keep`. */
export interface DropRules {
  /** Whether the value of a key always stays. */
  isExempt(key: string): boolean
  /** Whether values can be dropped at the moment. */
  canDrop(): boolean
}

/**
 * Decodes values and freezes them deeply, so that all readers can share one copy. Byte arrays and `Map`s cannot be
 * frozen, so a value that contains one is not shared.
 */
export class FrozenValues implements ValueReader {
  readonly #terms: TermOptions
  readonly #clock: Clock | undefined
  readonly #rules: DropRules | undefined
  /**
   * The entries that have something to drop: a decoded value that is not short or, with rules, its bytes, too. Each
   * list is for one of the next intervals.
   */
  readonly #visits: StoredEntry[][] = Array.from({ length: INTERVALS }, () => [])
  /** Counts the intervals in which there was something to visit. */
  #interval = 0
  #size = 0
  #timer: Timer | undefined

  /**
   * @param terms how values are decoded
   * @param clock with a clock, entries drop decoded values that were not read for 10 to 20 s. So only values in use
   *   take memory twice
   * @param rules with rules, entries also drop the bytes of these values
   */
  constructor(terms: TermOptions, clock?: Clock, rules?: DropRules) {
    this.#terms = terms
    this.#clock = clock
    this.#rules = rules
  }

  /** @throws DecodeError */
  read(bytes: Uint8Array): { readonly value: Term; readonly shared: boolean } {
    const value = decode(bytes, this.#terms)
    return { value, shared: freeze(value) }
  }

  kept(entry: StoredEntry): void {
    if (this.#rules === undefined && entry.size > SHORT) this.#add(entry, INTERVALS)
  }

  loaded(entry: StoredEntry): void {
    if (this.#rules?.isExempt(entry.key) === false) this.#add(entry, FIRST_VISIT)
  }

  /** If all values of a snapshot were dropped later, the process would not return their memory. */
  skips(key: string, length: number): boolean {
    return length > SHORT && this.#rules?.isExempt(key) === false && this.#rules.canDrop()
  }

  #add(entry: StoredEntry, intervals: number): void {
    const clock = this.#clock
    if (clock === undefined) return
    this.#visitsAfter(intervals).push(entry)
    this.#size++
    this.#timer ??= clock.after(INTERVAL, () => this.#visit(clock))
  }

  #visitsAfter(intervals: number): StoredEntry[] {
    return this.#visits[(this.#interval + intervals) % INTERVALS] as StoredEntry[]
  }

  /** Visits the entries whose time has come. Those that are not in use drop what they can. */
  #visit(clock: Clock): void {
    const rules = this.#rules
    const canDrop = rules?.canDrop() !== false
    this.#interval++
    const visits = this.#visitsAfter(0)
    const due = visits.splice(0, MOST_VISITS)
    const late = visits.splice(0)
    for (const entry of due) {
      if (!entry.forgetValue(this.#interval) || !canDrop) visits.push(entry)
      else {
        this.#size--
        if (rules !== undefined) entry.dropBytes()
      }
    }
    const next = this.#visitsAfter(1)
    for (const entry of late) next.push(entry)
    this.#timer = this.#size === 0 ? undefined : clock.after(INTERVAL, () => this.#visit(clock))
  }
}

/** Freezes a value deeply. Returns false if a part of it cannot be frozen. */
function freeze(value: Term): boolean {
  if (typeof value !== 'object' || value === null) return true
  let isFrozen = true
  const left: object[] = [value]
  for (let next = left.pop(); next !== undefined; next = left.pop()) {
    // These are immutable already.
    if (isAtom(next) || next instanceof Pid || next instanceof Reference || next instanceof Port) continue
    if (Array.isArray(next)) {
      for (const item of next) if (typeof item === 'object' && item !== null) left.push(item)
    } else if (next instanceof ImproperList) {
      left.push(next.elements)
      if (typeof next.tail === 'object' && next.tail !== null) left.push(next.tail)
    } else if (isPlainObject(next)) {
      for (const item of Object.values(next)) if (typeof item === 'object' && item !== null) left.push(item)
    } else if (!(next instanceof Float)) {
      isFrozen = false
      continue
    }
    Object.freeze(next)
  }
  return isFrozen
}

/** Milliseconds until an ephemeral value without `ttl` is stale: longer than any cluster runs. */
export const NEVER = 2 ** 43

const FIRST_OWNER = 2 ** 50

/**
 * The owner of the ephemeral values of one incarnation of a store on a node. It is a number, because it takes the place
 * of `stale` in logs, snapshots, messages and files.
 *
 * @param client the incarnation, as in the log entries of its requests
 */
export function ownerOf(client: string): number {
  return FIRST_OWNER + createHash('sha256').update(client).digest().readUIntBE(0, 6)
}

/** Whether a write has an owner instead of `stale`. */
export function isOwner(stale: number): boolean {
  return stale >= FIRST_OWNER
}

/** The owner in a lifetime; undefined if the value is not ephemeral. */
export function ownerIn(staleAt: number | undefined, expiresAt: number | undefined): number | undefined {
  if (staleAt === undefined || expiresAt === undefined) return undefined
  return isOwner(expiresAt - staleAt) ? expiresAt - staleAt : undefined
}

/** Values of up to so many bytes are always in memory, and keep their decoded form. */
const SHORT = 128
/**
 * Values up to this size are stored as Latin-1 strings, because a separate buffer costs about 400 bytes more. Strings
 * count towards V8's heap limit and buffers do not, so larger values than {@link SHORT} become strings only while the
 * heap has plenty of room.
 */
const MAX_STRING_BYTES = 4096
const MAX_HEAP_SHARE_FOR_STRINGS = 0.25
/** Reading the heap's size takes microseconds, so it is read again only after this many bytes of values. */
const HEAP_CHECK_INTERVAL_BYTES = 512 * 1024

// The heap is shared by all stores of the thread, and by snapshots that are still being received or loaded.
let bytesUntilHeapCheck = 0
let heapHasRoom = true

function storesAsString(length: number): boolean {
  if (length <= SHORT) return true
  if (length > MAX_STRING_BYTES) return false

  bytesUntilHeapCheck -= length
  if (bytesUntilHeapCheck < 0) {
    bytesUntilHeapCheck = HEAP_CHECK_INTERVAL_BYTES
    heapHasRoom = heapUsedBytes() < MAX_HEAP_SHARE_FOR_STRINGS * heapLimitBytes()
  }
  return heapHasRoom
}

/** The bytes, or a copy if they would keep much more than themselves in memory, such as a whole message. */
function alone(bytes: Uint8Array): Uint8Array {
  if (bytes.buffer.byteLength < 2 * bytes.length) return bytes
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  copy.set(bytes)
  return copy
}

/** A dropped value. */
const NOTHING = new Uint8Array()
/** The value has not been decoded. */
const UNREAD = Symbol('unread')
/** The value was read since its last visit. */
const NOW = 2 ** 30

/** What few entries have. */
interface Rare {
  readonly origin: Version
  readonly owner: number | undefined
  reportedIn: number
}

/**
 * A key's value, decoded when it is first read. Immutable: a write of the key creates another entry. A store has many
 * of them, so each field counts.
 */
export class StoredEntry implements Entry {
  readonly key: string
  readonly version: Version
  readonly staleAt: number | undefined
  readonly expiresAt: number | undefined
  readonly #reader: ValueReader
  /** A number: the bytes were dropped, and there were so many. */
  #bytes: Uint8Array | string | number
  /** Undefined if the bytes were dropped. */
  #value: Term | typeof UNREAD = UNREAD
  /** The last interval in which a visit found it in use, or `NOW`. */
  #lastUse = -INTERVALS
  #rare: Rare | undefined

  /**
   * `staleAt` and `expiresAt` contain the owner of an ephemeral value.
   *
   * @param bytes a number: the entry begins without its bytes, of which there are so many
   */
  constructor(
    reader: ValueReader,
    key: string,
    version: Version,
    bytes: Uint8Array | number,
    staleAt: number | undefined,
    expiresAt: number | undefined,
    origin = version,
  ) {
    this.#reader = reader
    this.key = key
    this.version = version
    if (typeof bytes === 'number') this.#bytes = bytes
    else this.#bytes = storesAsString(bytes.length) ? bufferOf(bytes).toString('latin1') : alone(bytes)
    const owner = ownerIn(staleAt, expiresAt)
    if (owner !== undefined) expiresAt = staleAt !== undefined && staleAt < NEVER ? staleAt : undefined
    this.staleAt = owner === undefined ? staleAt : expiresAt
    this.expiresAt = expiresAt
    // Identity: an equal copy of the version only takes more space.
    if (owner !== undefined || origin !== version) this.#rare = { origin, owner, reportedIn: 0 }
    if (typeof this.#bytes === 'number') this.#value = undefined
    else if (this.#bytes.length > SHORT) reader.loaded?.(this)
  }

  /**
   * The version of the write that the value comes from. A merge after a partition gives the value a new `version`; its
   * origin stays, and tells nodes that they have seen the value already.
   */
  get origin(): Version {
    return this.#rare?.origin ?? this.version
  }

  /** See {@link ownerOf}. Undefined if the value is not ephemeral. */
  get owner(): number | undefined {
    return this.#rare?.owner
  }

  /** In a store with limits: the last report to the loader that says that the value was read. */
  get reportedIn(): number {
    return this.#rare?.reportedIn ?? 0
  }

  set reportedIn(report: number) {
    this.#rare ??= { origin: this.version, owner: undefined, reportedIn: 0 }
    this.#rare.reportedIn = report
  }

  get bytes(): Uint8Array {
    if (typeof this.#bytes === 'string') return Buffer.from(this.#bytes, 'latin1')
    return typeof this.#bytes === 'number' ? NOTHING : this.#bytes
  }

  get missingBytes(): number | undefined {
    return typeof this.#bytes === 'number' ? this.#bytes : undefined
  }

  /** The bytes of the value, and the characters of the key. */
  get size(): number {
    return this.key.length + (typeof this.#bytes === 'number' ? this.#bytes : this.#bytes.length)
  }

  /** The lifetime as it is replicated and saved, with the owner. */
  get lifetime(): Pick<StoredEntry, 'staleAt' | 'expiresAt'> {
    const { owner, staleAt, expiresAt } = this
    if (owner === undefined) return { staleAt, expiresAt }
    const end = staleAt ?? NEVER
    return { staleAt: end, expiresAt: end + owner }
  }

  get value(): Term {
    this.#lastUse = NOW
    if (this.#value !== UNREAD) return this.#value
    const { value, shared } = this.#reader.read(this.bytes)
    if (shared) {
      this.#value = value
      this.#reader.kept?.(this)
    }
    return value
  }

  /** Returns `other` if it has the same contents, so that only one of the two stays in memory; otherwise this entry. */
  orIdentical(other: StoredEntry | undefined): StoredEntry {
    const isIdentical =
      other !== undefined &&
      this.version.equals(other.version) &&
      this.origin.equals(other.origin) &&
      this.staleAt === other.staleAt &&
      this.expiresAt === other.expiresAt &&
      this.owner === other.owner &&
      Buffer.compare(this.bytes, other.bytes) === 0
    return isIdentical ? other : this
  }

  /** This value replaces another one of its key. If that was in use, so is this one. */
  replace(previous: StoredEntry): void {
    this.#lastUse = previous.#lastUse
  }

  /** Drops the decoded value, unless it was in use lately. Returns whether it was dropped. */
  forgetValue(interval: number): boolean {
    if (this.#lastUse === NOW) this.#lastUse = interval
    if (interval - this.#lastUse < INTERVALS) return false
    this.#value = UNREAD
    return true
  }

  /** Drops the bytes of a value that is not short. */
  dropBytes(): void {
    if (typeof this.#bytes === 'number' || this.#bytes.length <= SHORT) return
    this.#bytes = this.#bytes.length
    this.#value = undefined
  }

  /** Gives a dropped value its bytes back. Returns false if they cannot be the same. */
  restore(bytes: Uint8Array): boolean {
    if (bytes.length !== this.#bytes) return false
    this.#bytes = alone(bytes)
    this.#value = UNREAD
    this.#reader.loaded?.(this)
    return true
  }
}
