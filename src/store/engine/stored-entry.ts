import { createHash } from 'node:crypto'
import type { Clock, Timer } from '../../base/clock.ts'
import { detachBytes } from '../../base/detach-bytes.ts'
import { heapLimitBytes, heapUsedBytes } from '../../base/heap.ts'
import { asBuffer } from '../../base/layout.ts'
import { withErrorPath } from '../../erlang/term/encode.ts'
import { STORED_VALUE_LIMITS } from '../../erlang/term/encode-limits.ts'
import { EncodedTerm, Encoder } from '../../erlang/term/encoder.ts'
import { decode, type Term, type TermOptions } from '../../erlang/term/index.ts'
import { STORED_UNDEFINED_MARKS } from '../../erlang/term/js-values.ts'
import { toOutgoingTerm } from '../../erlang/term/json-values.ts'
import { VERSION } from '../../erlang/term/tags.ts'
import { typesOf } from '../../erlang/term/type-registry.ts'
import { fromTemplate, NO_TEMPLATE, type Template, toTemplate } from '../../erlang/term/value-template.ts'
import { Writer } from '../../erlang/term/writer.ts'
import type { Entry } from './engine.ts'
import type { Version } from './version.ts'

const INITIAL_BUFFER_BYTES = 4096

const NO_ATOMS = [] as const

/** A value that has been encoded for storage. An engine stores its bytes as they are. */
export class EncodedValue extends EncodedTerm {
  /** Includes the version byte. */
  readonly stored: Buffer<ArrayBuffer>
  readonly #terms: TermOptions

  /** @throws like {@link encodeValue} */
  constructor(value: Term, terms: TermOptions) {
    const stored = encodeValue(value, terms, false)
    super(stored.subarray(1), NO_ATOMS, NO_ATOMS)
    this.stored = stored
    this.#terms = terms
  }

  /** Returns a new copy of the value, as a reader of the store would get it. @throws DecodeError */
  copy(): Term {
    return decode(this.stored, this.#terms)
  }
}

/** Reused by the next call. Undefined during a call, because a getter of the value may encode another value. */
let spareWriter: Writer | undefined

/**
 * Encodes a value for storage in the External Term Format. A `Uint8Array` round-trips as a `Uint8Array`, even if its
 * bytes are valid UTF-8.
 *
 * @param isOwned whether to allocate dedicated memory, so that the buffer can be transferred to another thread.
 *   Otherwise small buffers come from Node's shared pool
 * @throws EncodeError with the path to the field that cannot be encoded; TsunagiError `ERR_LIMIT`
 */
export function encodeValue(
  given: Term,
  terms: TermOptions,
  isOwned = true,
  limits = STORED_VALUE_LIMITS,
): Buffer<ArrayBuffer> {
  if (given instanceof EncodedValue && !isOwned) return given.stored

  // An import passes stored bytes, which must not be converted again.
  const value = given instanceof EncodedTerm ? given : toOutgoingTerm(given, terms)
  const writer = spareWriter ?? new Writer(INITIAL_BUFFER_BYTES)
  spareWriter = undefined
  writer.limits = limits
  const encoder = new Encoder(writer)
  encoder.markBytes = true
  encoder.undefinedAtomMarks = STORED_UNDEFINED_MARKS
  encoder.types = typesOf(terms)
  encoder.stringKeys = terms.keys === 'strings'
  writer.u8(VERSION)

  try {
    encoder.write(value)
  } catch (error) {
    throw withErrorPath(value, error, encoder)
  }

  const bytes = isOwned ? Buffer.allocUnsafeSlow(writer.position) : Buffer.allocUnsafe(writer.position)
  writer.bytes.copy(bytes, 0, 0, writer.position)
  writer.reset()
  spareWriter = writer
  return bytes
}

/** Decodes stored values. */
export interface ValueReader {
  /** Returns a new decoded value. @throws DecodeError */
  read(bytes: Uint8Array): Term
  /** Called when an entry caches its decoded value, which it keeps until {@link StoredEntry.forgetValue} drops it. */
  kept?(entry: StoredEntry): void
  /** Called when an entry receives the bytes of a value larger than {@link SMALL_VALUE_BYTES}. */
  loaded?(entry: StoredEntry): void
  /** Whether a snapshot entry with a value of `length` bytes should be created without loading those bytes. */
  skips?(key: string, length: number): boolean
}

/** The timing wheel has 40 slots of 250 ms, so each entry is checked every 10 s. */
const WHEEL_SLOTS = 40
const CHECK_INTERVAL_MS = 250
/**
 * A new value is checked after only this many intervals, so that heavy writes do not fill the memory of a node that
 * reads little.
 */
const FIRST_CHECK_INTERVALS = 2
/** The maximum number of entries checked per interval, which takes about 1 ms. The rest wait for the next interval. */
const MAX_CHECKS_PER_INTERVAL = 10_000

/** Limits a store's decoded values by their encoded size. They can take several times as much of the heap. */
const MAX_HEAP_SHARE_FOR_DECODED = 1 / 16

/** Decides which entries may drop the bytes of unused values. See the `keep` option. */
export interface DropRules {
  /** Whether a key's value must always stay in memory. */
  isExempt(key: string): boolean
  /** Whether values can be dropped at the moment. */
  canDrop(): boolean
}

/** Decodes the values of a store's entries, and frees the memory of those that are not in use. */
export class ValueDecoder implements ValueReader {
  readonly #terms: TermOptions
  readonly #clock: Clock | undefined
  readonly #rules: DropRules | undefined
  /**
   * A timing wheel with one list per upcoming interval. It holds the entries that can free memory: a large decoded
   * value or, with drop rules, the encoded bytes as well.
   */
  readonly #wheel: StoredEntry[][] = Array.from({ length: WHEEL_SLOTS }, () => [])
  /** The wheel's position. It advances only while the wheel has entries. */
  #interval = 0
  #size = 0
  /** Without drop rules: the size of the wheel's entries, which may have been overwritten or evicted since. */
  #decodedBytes = 0
  #maxDecodedBytes: number | undefined
  #timer: Timer | undefined

  /**
   * @param terms how values are decoded
   * @param clock if given, entries drop decoded values that have not been read for 10 to 20 s, so that only values in
   *   use are held in both encoded and decoded form
   * @param rules if given, entries also drop the encoded bytes of those values
   */
  constructor(terms: TermOptions, clock?: Clock, rules?: DropRules) {
    this.#terms = terms
    this.#clock = clock
    this.#rules = rules
  }

  read(bytes: Uint8Array): Term {
    return decode(bytes, this.#terms)
  }

  kept(entry: StoredEntry): void {
    if (this.#clock === undefined || this.#rules !== undefined || entry.size <= SMALL_VALUE_BYTES) return
    this.#maxDecodedBytes ??= MAX_HEAP_SHARE_FOR_DECODED * heapLimitBytes()
    if (this.#decodedBytes > this.#maxDecodedBytes) {
      // Values that are still in use are cached again by their next read.
      for (const slot of this.#wheel) for (const cached of slot.splice(0)) cached.dropValue()
      this.#size = 0
      this.#decodedBytes = 0
    }
    this.#decodedBytes += entry.size
    this.#add(entry, WHEEL_SLOTS)
  }

  loaded(entry: StoredEntry): void {
    if (this.#rules?.isExempt(entry.key) === false) this.#add(entry, FIRST_CHECK_INTERVALS)
  }

  /** Skips values up front, because the process would not release the memory if it loaded a whole snapshot first. */
  skips(key: string, length: number): boolean {
    return length > SMALL_VALUE_BYTES && this.#rules?.isExempt(key) === false && this.#rules.canDrop()
  }

  #add(entry: StoredEntry, intervals: number): void {
    const clock = this.#clock
    if (clock === undefined) return
    this.#slotAfter(intervals).push(entry)
    this.#size++
    this.#timer ??= clock.after(CHECK_INTERVAL_MS, () => this.#checkDueEntries(clock))
  }

  #slotAfter(intervals: number): StoredEntry[] {
    return this.#wheel[(this.#interval + intervals) % WHEEL_SLOTS] as StoredEntry[]
  }

  /** Checks the entries that are due, and frees the memory of unused values. */
  #checkDueEntries(clock: Clock): void {
    const rules = this.#rules
    const canDrop = rules?.canDrop() !== false
    this.#interval++
    const slot = this.#slotAfter(0)
    const due = slot.splice(0, MAX_CHECKS_PER_INTERVAL)
    const late = slot.splice(0)

    for (const entry of due) {
      if (!entry.forgetValue(this.#interval) || !canDrop) slot.push(entry)
      else {
        this.#size--
        if (rules !== undefined) entry.dropBytes()
        else this.#decodedBytes -= entry.size
      }
    }

    const next = this.#slotAfter(1)
    for (const entry of late) next.push(entry)
    this.#timer = this.#size === 0 ? undefined : clock.after(CHECK_INTERVAL_MS, () => this.#checkDueEntries(clock))
  }
}

/** The `ttl` that stands in for "no expiry" on an ephemeral value. Longer than any cluster will run. */
export const NO_EXPIRY_MS = 2 ** 43

const MIN_OWNER_ID = 2 ** 50

/**
 * Returns the owner ID for the ephemeral values of one store incarnation on a node. The ID is a number because it is
 * stored in the `stale` field of logs, snapshots, messages and files.
 *
 * @param client the incarnation's ID, as it appears in the log entries of its requests
 */
export function ownerId(client: string): number {
  return MIN_OWNER_ID + createHash('sha256').update(client).digest().readUIntBE(0, 6)
}

/** Whether a write's `stale` field holds an owner ID. */
export function isOwner(stale: number): boolean {
  return stale >= MIN_OWNER_ID
}

/** Extracts the owner ID from a stored lifetime. Returns undefined if the value is not ephemeral. */
export function extractOwnerId(staleAt: number | undefined, expiresAt: number | undefined): number | undefined {
  if (staleAt === undefined || expiresAt === undefined) return undefined
  return isOwner(expiresAt - staleAt) ? expiresAt - staleAt : undefined
}

/** Values up to this size always stay in memory and keep their decoded form. */
const SMALL_VALUE_BYTES = 128
/**
 * Values up to this size are stored as Latin-1 strings, because a separate buffer costs about 400 bytes more. Strings
 * count toward V8's heap limit and buffers do not, so values above {@link SMALL_VALUE_BYTES} become strings only while
 * the heap has plenty of room.
 */
const MAX_STRING_BYTES = 4096
const MAX_HEAP_SHARE_FOR_STRINGS = 0.25
/** Reading the heap's size takes microseconds, so it is read again only after this many bytes of values. */
const HEAP_CHECK_INTERVAL_BYTES = 512 * 1024

/** Above this, values are decoded for each read, so that scanning a full store cannot exhaust the heap. */
const MAX_HEAP_SHARE_FOR_CACHING = 0.7

// The heap is shared by all stores of the thread, and by snapshots that are still being received or loaded.
let bytesUntilHeapCheck = 0
let usedHeapShare = 0

/** Returns a recent measurement of the heap's used share, before a value of `length` bytes is added. */
function heapShare(length: number): number {
  bytesUntilHeapCheck -= length
  if (bytesUntilHeapCheck < 0) {
    bytesUntilHeapCheck = HEAP_CHECK_INTERVAL_BYTES
    usedHeapShare = heapUsedBytes() / heapLimitBytes()
  }
  return usedHeapShare
}

function storesAsString(length: number): boolean {
  if (length <= SMALL_VALUE_BYTES) return true
  return length <= MAX_STRING_BYTES && heapShare(length) < MAX_HEAP_SHARE_FOR_STRINGS
}

/** Returns the cheapest form in which to keep an encoded value: a Latin-1 string, or bytes that own their memory. */
export function compactBytes(bytes: Uint8Array): Uint8Array | string {
  return storesAsString(bytes.length) ? asBuffer(bytes).toString('latin1') : detachBytes(bytes)
}

/** The bytes returned for a dropped value. */
const EMPTY_BYTES = new Uint8Array()
/** The value has not been decoded. */
const NOT_DECODED = Symbol('unread')
/** A `#lastUse` marker: the value has been read since it was last checked. */
const JUST_USED = 2 ** 30

/** Rarely used fields, kept in a separate object to save memory. */
interface RareFields {
  readonly owner: number | undefined
  reportedIn: number
}

/**
 * A key's value, decoded lazily on the first read. Entries are immutable: each write creates a new entry. A store holds
 * many entries, so every added field costs memory.
 */
export class StoredEntry implements Entry {
  readonly key: string
  readonly version: Version
  readonly staleAt: number | undefined
  readonly expiresAt: number | undefined
  readonly #reader: ValueReader
  /** The encoded value or, if it has been dropped, its length. */
  #bytes: Uint8Array | string | number
  /** The decoded value, from which readers get their copies. Undefined if the bytes were dropped. */
  #value: Template | typeof NOT_DECODED = NOT_DECODED
  /** The last interval in which the value was found to be in use, or {@link JUST_USED}. */
  #lastUse = -WHEEL_SLOTS
  #rare: RareFields | undefined

  /**
   * For an ephemeral value, `staleAt` and `expiresAt` also encode the owner ID.
   *
   * @param bytes the encoded value, or only its length to create the entry without its bytes
   */
  constructor(
    reader: ValueReader,
    key: string,
    version: Version,
    bytes: Uint8Array | number,
    staleAt: number | undefined,
    expiresAt: number | undefined,
  ) {
    this.#reader = reader
    this.key = key
    this.version = version
    this.#bytes = typeof bytes === 'number' ? bytes : compactBytes(bytes)

    const owner = extractOwnerId(staleAt, expiresAt)
    if (owner !== undefined) expiresAt = staleAt !== undefined && staleAt < NO_EXPIRY_MS ? staleAt : undefined
    this.staleAt = owner === undefined ? staleAt : expiresAt
    this.expiresAt = expiresAt

    if (owner !== undefined) this.#rare = { owner, reportedIn: 0 }
    if (typeof this.#bytes === 'number') this.#value = undefined
    else if (this.#bytes.length > SMALL_VALUE_BYTES) reader.loaded?.(this)
  }

  /** See {@link ownerId}. Undefined if the value is not ephemeral. */
  get owner(): number | undefined {
    return this.#rare?.owner
  }

  /** In a store with size limits, the number of the last usage report to the loader that included this value. */
  get reportedIn(): number {
    return this.#rare?.reportedIn ?? 0
  }

  set reportedIn(report: number) {
    this.#rare ??= { owner: undefined, reportedIn: 0 }
    this.#rare.reportedIn = report
  }

  get bytes(): Uint8Array {
    if (typeof this.#bytes === 'string') return Buffer.from(this.#bytes, 'latin1')
    return typeof this.#bytes === 'number' ? EMPTY_BYTES : this.#bytes
  }

  get missingBytes(): number | undefined {
    return typeof this.#bytes === 'number' ? this.#bytes : undefined
  }

  /** The value's size in bytes plus the key's length in characters. */
  get size(): number {
    return this.key.length + (typeof this.#bytes === 'number' ? this.#bytes : this.#bytes.length)
  }

  /** The lifetime in its replicated and persisted form, which encodes the owner ID. */
  get lifetime(): Pick<StoredEntry, 'staleAt' | 'expiresAt'> {
    const { owner, staleAt, expiresAt } = this
    if (owner === undefined) return { staleAt, expiresAt }
    const end = staleAt ?? NO_EXPIRY_MS
    return { staleAt: end, expiresAt: end + owner }
  }

  get value(): Term {
    this.#lastUse = JUST_USED
    if (this.#value !== NOT_DECODED) return fromTemplate(this.#value)

    const value = this.#reader.read(this.bytes)
    const template = heapShare(this.size) < MAX_HEAP_SHARE_FOR_CACHING ? toTemplate(value) : NO_TEMPLATE
    if (template !== NO_TEMPLATE) {
      this.#value = template
      this.#reader.kept?.(this)
    }
    return value
  }

  /** Returns `other` if it has the same contents, so that only one of the two stays in memory; otherwise this entry. */
  orIdentical(other: StoredEntry | undefined): StoredEntry {
    const isIdentical =
      other !== undefined &&
      this.version.equals(other.version) &&
      this.staleAt === other.staleAt &&
      this.expiresAt === other.expiresAt &&
      this.owner === other.owner &&
      Buffer.compare(this.bytes, other.bytes) === 0
    return isIdentical ? other : this
  }

  /** Inherits the usage time of the entry that this one replaces, so that a key in use stays cached. */
  replace(previous: StoredEntry): void {
    this.#lastUse = previous.#lastUse
  }

  /** Drops the decoded value unless it was used recently. Returns whether it was dropped. */
  forgetValue(interval: number): boolean {
    if (this.#lastUse === JUST_USED) this.#lastUse = interval
    if (interval - this.#lastUse < WHEEL_SLOTS) return false
    this.dropValue()
    return true
  }

  dropValue(): void {
    this.#value = NOT_DECODED
  }

  /** Drops the encoded bytes, unless the value is small. */
  dropBytes(): void {
    if (typeof this.#bytes === 'number' || this.#bytes.length <= SMALL_VALUE_BYTES) return
    this.#bytes = this.#bytes.length
    this.#value = undefined
  }

  /** Restores the bytes of a dropped value. Returns false if the value was not dropped or the length differs. */
  restore(bytes: Uint8Array): boolean {
    if (bytes.length !== this.#bytes) return false
    this.#bytes = detachBytes(bytes)
    this.#value = NOT_DECODED
    this.#reader.loaded?.(this)
    return true
  }
}
