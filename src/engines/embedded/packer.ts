import { TsunagiError } from '../../base/errors.ts'
import { asBuffer } from '../../base/layout.ts'
import type { ValueReader } from '../../store/engine/stored-entry.ts'
import type { RaftTerm } from '../../store/engine/version.ts'
import { Version } from '../../store/engine/version.ts'

const MAX_EPOCH = 2 ** 48
/** Maximum lengths of keys and names, in UTF-16 code units. */
const MAX_KEY_LENGTH = 4096
const MAX_NAME_LENGTH = 1024
/** Strings up to this length are copied in a loop, which is faster than a native call. Must be less than 128. */
const MAX_INLINE_COPY_LENGTH = 64

/**
 * A bidirectional codec. When encoding, each method writes its argument and returns it. When decoding, it ignores the
 * argument and returns the value read. A single {@link Format} therefore describes both directions.
 */
export interface Codec {
  /** Decodes stored values. Undefined if this codec is encoding. */
  readonly reader: ValueReader | undefined
  /** An integer from 0 to 255. */
  u8(value: number): number
  flag(value: boolean): boolean
  /** An integer from 0 to 2^53 - 1. */
  integer(value: number): number
  /** An optional integer. One byte shorter than with `maybe`. */
  optional(value: number | undefined): number | undefined
  float(value: number): number
  text(value: string): string
  key(value: string): string
  /** A string that is likely to repeat, such as a node name. Repetitions take only one or two bytes. */
  name(value: string): string
  /** Decoding returns a view into the message. A `StoredEntry` copies it if the view would retain too much memory. */
  bytes(value: Uint8Array): Uint8Array
  /** A term number. */
  epoch(value: number): number
  version(value: Version): Version
  /** A term, encoded as a version with index 0. */
  term(value: RaftTerm): RaftTerm
  list<T>(values: readonly T[], format: Format<T>): readonly T[]
  maybe<T>(value: T | undefined, format: Format<T>): T | undefined
  /** A nested object. */
  part<T>(value: T, format: Format<T>): T
}

/** Passes a value's fields to a codec in wire order. During decoding, all fields of the given value are undefined. */
export type Format<T> = (io: Codec, value: T) => T

// For `list` and `maybe`
export const flag: Format<boolean> = (io, value) => io.flag(value)
export const text: Format<string> = (io, value) => io.text(value)
export const key: Format<string> = (io, value) => io.key(value)
export const bytes: Format<Uint8Array> = (io, value) => io.bytes(value)
export const version: Format<Version> = (io, value) => io.version(value)
export const term: Format<RaftTerm> = (io, value) => io.term(value)

/** The format of each kind of object. */
export type Kinds<T extends { readonly kind: string }> = {
  readonly [Kind in T['kind']]: Format<Extract<T, { readonly kind: Kind }>>
}

/**
 * A tagged union: one tag byte, followed by the fields. Tags are numbered from `first` in declaration order, so new
 * kinds must be added at the end.
 */
export function union<T extends { readonly kind: string }>(what: string, formats: Kinds<T>, first = 0): Format<T> {
  const kinds = Object.keys(formats)
  const known = Object.values(formats) as Format<T>[]
  return (io, value) => {
    const kind = io.reader === undefined ? kinds.indexOf(value.kind) : 0
    const format = known[io.u8(kind + first) - first]
    if (format === undefined) throw new PackError(`an unknown ${what}`)
    return format(io, value)
  }
}

function isKey(key: string): boolean {
  return key !== '' && key.length <= MAX_KEY_LENGTH
}

function isInteger(value: number, max = Number.MAX_SAFE_INTEGER): boolean {
  return Number.isInteger(value) && value >= 0 && value <= max
}

function unwritable(what: string): TsunagiError {
  return new TsunagiError('ERR_LIMIT', `a store cannot write ${what}`)
}

/** Rejects a key that would not survive a round trip. @throws TsunagiError `ERR_LIMIT` */
export function checkKey(key: string): void {
  if (!isKey(key)) throw unwritable(`a key of ${key.length} characters: the limit is 1 to ${MAX_KEY_LENGTH}`)
  if (!key.isWellFormed()) throw unwritable('a key with a lone surrogate')
}

/** Rejects a version that a reader would reject. No store has issued it. @throws TsunagiError `ERR_LIMIT` */
export function checkVersion({ epoch, loader, sequence }: Version): void {
  if (isInteger(epoch, MAX_EPOCH) && isInteger(sequence) && loader.length <= MAX_NAME_LENGTH) return
  throw unwritable('this version: its epoch, loader or sequence is out of range')
}

/** The largest buffer that a packer keeps for reuse. */
const MAX_RETAINED_BYTES = 1024 * 1024

/**
 * Writes the binary format of messages between stores, and of files. It throws `ERR_LIMIT` for anything that an
 * {@link Unpacker} would reject, because one such field would exclude this node, or end the readable part of its log.
 */
export class Packer implements Codec {
  readonly reader = undefined
  #bytes: Buffer
  #at = 0
  readonly #names = new Map<string, number>()

  constructor(size = 1024) {
    this.#bytes = Buffer.allocUnsafe(size)
  }

  /** Returns the bytes. They are valid until the packer is used again. */
  finish(): Buffer {
    return this.#bytes.subarray(0, this.#at)
  }

  /** Starts a new message, reusing the buffer. */
  reset(): void {
    this.#at = 0
    this.#names.clear()
    if (this.#bytes.length > MAX_RETAINED_BYTES) this.#bytes = Buffer.allocUnsafeSlow(1024)
  }

  u8(value: number): number {
    this.#reserve(1)
    this.#bytes[this.#at++] = value
    return value
  }

  flag(value: boolean): boolean {
    this.u8(value ? 1 : 0)
    return value
  }

  /** LEB128: seven bits per byte, the lowest first. */
  integer(value: number): number {
    if (!isInteger(value)) throw unwritable(`${value} as an unsigned integer`)
    this.#reserve(8)
    const bytes = this.#bytes
    let rest = value
    while (rest >= 0x80) {
      bytes[this.#at++] = (rest % 0x80) | 0x80
      rest = Math.floor(rest / 0x80)
    }
    bytes[this.#at++] = rest
    return value
  }

  optional(value: number | undefined): number | undefined {
    if (value === -1) throw unwritable('-1 as an unsigned integer')
    this.integer(value === undefined ? 0 : value + 1)
    return value
  }

  float(value: number): number {
    if (!Number.isFinite(value)) throw unwritable(`the number ${value}`)
    this.#reserve(8)
    this.#at = this.#bytes.writeDoubleLE(value, this.#at)
    return value
  }

  text(value: string): string {
    // A UTF-16 unit takes at most three bytes of UTF-8.
    this.#reserve(value.length * 3 + 8)
    if (value.length <= MAX_INLINE_COPY_LENGTH && this.#ascii(value)) return value
    const length = Buffer.byteLength(value)
    this.integer(length)
    this.#at += this.#bytes.write(value, this.#at, length, 'utf8')
    return value
  }

  key(value: string): string {
    if (!isKey(value)) throw unwritable(`a key of ${value.length} characters`)
    return this.text(value)
  }

  /** Writes the 1-based index of a name seen earlier, or 0 followed by a new name. */
  name(value: string): string {
    const known = this.#names.get(value)
    this.integer(known ?? 0)
    if (known !== undefined) return value
    if (value.length > MAX_NAME_LENGTH) throw unwritable(`a name of ${value.length} characters`)
    this.#names.set(value, this.#names.size + 1)
    return this.text(value)
  }

  bytes(value: Uint8Array): Uint8Array {
    this.integer(value.length)
    this.#reserve(value.length)
    this.#bytes.set(value, this.#at)
    this.#at += value.length
    return value
  }

  epoch(value: number): number {
    if (value > MAX_EPOCH) throw unwritable(`the epoch ${value}`)
    return this.integer(value)
  }

  version(value: Version): Version {
    this.epoch(value.epoch)
    this.name(value.loader)
    this.integer(value.sequence)
    return value
  }

  term(value: RaftTerm): RaftTerm {
    this.epoch(value.epoch)
    this.name(value.loader)
    this.integer(0)
    return value
  }

  list<T>(values: readonly T[], format: Format<T>): readonly T[] {
    this.integer(values.length)
    for (const value of values) format(this, value)
    return values
  }

  maybe<T>(value: T | undefined, format: Format<T>): T | undefined {
    this.flag(value !== undefined)
    if (value !== undefined) format(this, value)
    return value
  }

  part<T>(value: T, format: Format<T>): T {
    return format(this, value)
  }

  /** Writes a short string. Returns false without advancing if it contains non-ASCII characters. */
  #ascii(value: string): boolean {
    const bytes = this.#bytes
    const start = this.#at + 1
    for (let i = 0; i < value.length; i++) {
      const code = value.charCodeAt(i)
      if (code > 0x7f) return false
      bytes[start + i] = code
    }
    bytes[this.#at] = value.length
    this.#at = start + value.length
    return true
  }

  #reserve(bytes: number): void {
    const needed = this.#at + bytes
    if (needed <= this.#bytes.length) return
    const larger = Buffer.allocUnsafe(Math.max(needed, this.#bytes.length * 2))
    this.#bytes.copy(larger, 0, 0, this.#at)
    this.#bytes = larger
  }
}

/** The bytes are malformed. A node that sends a malformed message is excluded from the store. */
export class PackError extends Error {
  static {
    PackError.prototype.name = 'PackError'
  }
}

/** The placeholder that formats receive while decoding. */
const PLACEHOLDER = Object.freeze({}) as never

/** Decodes the output of a {@link Packer}. Throws a {@link PackError} on malformed input. */
export class Unpacker implements Codec {
  readonly reader: ValueReader
  readonly #bytes: Buffer
  #at = 0
  readonly #names: string[] = []

  constructor(bytes: Uint8Array, reader: ValueReader) {
    this.#bytes = asBuffer(bytes)
    this.reader = reader
  }

  /** Decodes a value, and rejects trailing bytes. */
  readAll<T>(format: Format<T>): T {
    const value = format(this, PLACEHOLDER)
    if (this.#at !== this.#bytes.length) throw new PackError('there are bytes after the end')
    return value
  }

  u8(): number {
    const value = this.#bytes[this.#at++]
    if (value === undefined) throw new PackError('it is incomplete')
    return value
  }

  flag(): boolean {
    const value = this.u8()
    if (value > 1) throw new PackError('a flag is neither 0 nor 1')
    return value === 1
  }

  integer(): number {
    let value = 0
    for (let factor = 1; ; factor *= 0x80) {
      const byte = this.u8()
      value += (byte & 0x7f) * factor
      if (!Number.isSafeInteger(value)) throw new PackError('an integer is too large')
      if (byte < 0x80) return value
      if (factor > 2 ** 49) throw new PackError('an integer has too many bytes')
    }
  }

  optional(): number | undefined {
    const value = this.integer()
    return value === 0 ? undefined : value - 1
  }

  float(): number {
    const at = this.#take(8)
    const value = this.#bytes.readDoubleLE(at)
    if (!Number.isFinite(value)) throw new PackError('a number is not finite')
    return value
  }

  text(): string {
    const length = this.integer()
    const at = this.#take(length)
    return this.#bytes.toString('utf8', at, at + length)
  }

  key(): string {
    const key = this.text()
    if (!isKey(key)) throw new PackError('a key is empty or too long')
    return key
  }

  name(): string {
    const known = this.integer()
    if (known > 0) {
      const text = this.#names[known - 1]
      if (text === undefined) throw new PackError('a reference to an unknown name')
      return text
    }
    const text = this.text()
    if (text.length > MAX_NAME_LENGTH) throw new PackError('a name is too long')
    this.#names.push(text)
    return text
  }

  bytes(): Uint8Array {
    const length = this.integer()
    const at = this.#take(length)
    return new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + at, length)
  }

  epoch(): number {
    const epoch = this.integer()
    if (epoch > MAX_EPOCH) throw new PackError('an epoch is too high')
    return epoch
  }

  version(): Version {
    return new Version(this.epoch(), this.name(), this.integer())
  }

  term(): RaftTerm {
    const { epoch, loader } = this.version()
    return { epoch, loader }
  }

  list<T>(_: readonly T[], format: Format<T>): readonly T[] {
    const length = this.integer()
    // Each element takes at least one byte, so this check keeps a forged length from causing a large allocation.
    if (length > this.#bytes.length - this.#at) throw new PackError('a list is too long')
    const values: T[] = []
    for (let i = 0; i < length; i++) values.push(format(this, PLACEHOLDER))
    return values
  }

  maybe<T>(_: T | undefined, format: Format<T>): T | undefined {
    return this.flag() ? format(this, PLACEHOLDER) : undefined
  }

  part<T>(_: T, format: Format<T>): T {
    return format(this, PLACEHOLDER)
  }

  #take(length: number): number {
    const at = this.#at
    if (length > this.#bytes.length - at) throw new PackError('it is incomplete')
    this.#at = at + length
    return at
  }
}
