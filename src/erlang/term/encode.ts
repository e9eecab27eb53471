// The global `Buffer` is a getter, which the hot path avoids.

import { Buffer as NodeBuffer } from 'node:buffer'
import { types } from 'node:util'
import { TsunagiError } from '../../base/errors.ts'
import { integer } from '../../base/options.ts'
import type { Atom } from './atom.ts'
import { BUFFER_LIMITS, DEFAULT_MESSAGE_LIMITS } from './encode-limits.ts'
import { type AtomRefs, EncodedTerm, Encoder, ExactValue } from './encoder.ts'
import { EncodeError, TOO_DEEP } from './errors.ts'
import { VALUE_MARKS } from './js-values.ts'
import { toOutgoingTerm } from './json-values.ts'
import { OpaqueValue } from './opaque-value.ts'
import { COMPRESSED, VERSION } from './tags.ts'
import { checkTermOptions, type EncodeOptions, ImproperList, type Sendable, TERM_OPTIONS, type Term } from './term.ts'
import { type TypeRegistry, typesOf } from './type-registry.ts'
import { Writer } from './writer.ts'

/** Options of {@link encode}. */
export interface ExternalEncodeOptions extends EncodeOptions {
  /**
   * Compresses the term with zlib, like `term_to_binary/2`: true for level 6, or a level from 0 to 9. Default false.
   */
  readonly compressed?: boolean | number | undefined
}

const KNOWN_OPTIONS = [...TERM_OPTIONS, 'compressed']
const INITIAL_BYTES = 4096
/** Up to this length, a loop copies faster than a call into native code. */
const MAX_LOOP_BYTES = 64
const NO_ATOMS: readonly Atom[] = []

/** Reused between calls. Undefined during a call, because a getter in the value could call `encode` again. */
let cachedEncoder: Encoder | undefined

function acquireEncoder(): Encoder {
  const encoder = cachedEncoder ?? new Encoder(new Writer(INITIAL_BYTES))
  cachedEncoder = undefined
  return encoder
}

/** Appends a term to the writer's contents, and returns a copy of all the bytes. */
function writeTerm(term: Term, encoder: Encoder): Buffer {
  try {
    encoder.write(term)
  } catch (error) {
    throw withErrorPath(term, error, encoder)
  }

  const { bytes: source, position } = encoder.out
  const bytes = NodeBuffer.allocUnsafe(position)
  if (position > MAX_LOOP_BYTES) source.copy(bytes, 0, 0, position)
  else for (let i = 0; i < position; i++) bytes[i] = source[i] as number
  encoder.out.reset()
  encoder.refs = undefined
  encoder.types = undefined
  encoder.marks = 'all'
  encoder.markBytes = false
  encoder.forBeam = false
  encoder.anyKeys = false
  encoder.undefinedAtomMarks = 0
  cachedEncoder = encoder
  return bytes
}

/**
 * Encodes a term in the External Term Format, including the version byte, like `term_to_binary/1`.
 *
 * @throws EncodeError (`ERR_ENCODE`) with the path to the value that cannot be encoded.
 *
 * @example
 * encode(tuple(atom('ok'), 42)) // <Buffer 83 68 02 77 02 6f 6b 61 2a>
 */
export function encode(value: Sendable, options?: ExternalEncodeOptions): Buffer {
  checkTermOptions(options, '', KNOWN_OPTIONS)
  const term = options === undefined ? (value as Term) : toOutgoingTerm(value, options)
  const compressed = options?.compressed ?? false
  if (typeof compressed !== 'boolean') integer(0, 9, 'true, false or a level')(compressed, 'compressed')
  const encoder = acquireEncoder()
  encoder.stringKeys = options?.keys === 'strings'
  encoder.marks = 'non-terms'
  encoder.out.limits = BUFFER_LIMITS
  encoder.out.u8(VERSION)
  const bytes = writeTerm(term, encoder)
  return compressed === false ? bytes : compress(bytes, compressed === true ? 6 : compressed)
}

/**
 * Like {@link encode}, for bytes that only Tsunagi will decode: a `Map` stays a `Map`, and bytes stay bytes
 * unless `markBytes` is false.
 */
export function encodeMarked(value: Sendable, options: EncodeOptions = {}, markBytes = true): Buffer {
  const term = toOutgoingTerm(value, options)
  const encoder = acquireEncoder()
  encoder.stringKeys = options.keys === 'strings'
  encoder.markBytes = markBytes
  encoder.out.limits = typesOf(options)?.messageLimits ?? DEFAULT_MESSAGE_LIMITS
  encoder.out.u8(VERSION)
  return writeTerm(term, encoder)
}

/** Options of {@link encodeTerm}. */
export interface EncodedTermOptions extends EncodeOptions {
  /**
   * The result is sent only to Tsunagi nodes. Bytes are marked, so that they are not decoded as text. Atoms are not
   * counted, because Tsunagi nodes release unused atoms. Default false.
   */
  readonly forTsunagi?: boolean
  /** The result is sent only to nodes that support native records. Default false. Not needed with `forTsunagi`. */
  readonly nativeRecords?: boolean
  /** The result is sent only to nodes with the feature `any-keys`. Default false. */
  readonly anyKeys?: boolean
  /** The result is only decoded by this node, which may then send the value to a BEAM node. Default false. */
  readonly isSnapshot?: boolean
}

/**
 * Encodes a term once, so that it can be sent in several messages. The result can be used in place of the term.
 *
 * @throws EncodeError (`ERR_ENCODE`) with the path to the value that cannot be encoded, or that a BEAM node cannot
 *   hold; TsunagiError `ERR_LIMIT` if no Tsunagi node would accept it
 */
export function encodeTerm(value: Term, options: EncodedTermOptions = {}, registry?: TypeRegistry): EncodedTerm {
  const term = toOutgoingTerm(value, options)
  const encoder = acquireEncoder()
  const forTsunagi = options.forTsunagi === true
  const refs = forTsunagi ? undefined : new AtomList()

  encoder.out.limits = forTsunagi ? (registry?.messageLimits ?? DEFAULT_MESSAGE_LIMITS) : BUFFER_LIMITS
  encoder.refs = refs
  encoder.sets = undefined
  encoder.types = registry
  encoder.stringKeys = options.keys === 'strings'
  encoder.markBytes = forTsunagi
  encoder.forBeam = !forTsunagi
  encoder.nativeRecords = options.nativeRecords === true
  encoder.anyKeys = options.anyKeys === true
  encoder.undefinedAtomMarks = options.isSnapshot ? VALUE_MARKS : 0

  const bytes = writeTerm(term, encoder)
  return new EncodedTerm(
    bytes,
    refs ? [...refs.atoms] : NO_ATOMS,
    refs ? [...refs.keys] : NO_ATOMS,
    encoder.parts,
    encoder.sets,
  )
}

/** Collects the atoms in an encoded term. */
class AtomList implements AtomRefs {
  readonly atoms = new Set<Atom>()
  readonly keys = new Set<Atom>()

  index(atom: Atom, isKey: boolean): number {
    this.admit(atom, isKey)
    return -1
  }

  admit(atom: Atom, isKey: boolean): void {
    ;(isKey ? this.keys : this.atoms).add(atom)
  }
}

/** COMPRESSED: the uncompressed size as u32, then zlib data. Returns the input if compression would make it longer. */
function compress(bytes: Buffer, level: number): Buffer {
  const { deflateSync } = process.getBuiltinModule('node:zlib')
  const packed = deflateSync(bytes.subarray(1), { level })
  if (packed.length + 5 >= bytes.length) return bytes
  const head = Buffer.from([VERSION, COMPRESSED, 0, 0, 0, 0])
  head.writeUInt32BE(bytes.length - 1, 2)
  return Buffer.concat([head, packed])
}

/**
 * Adds the path of the invalid value to an error thrown by an encoder. Searches the value again, which is slow but only
 * happens after a failure.
 */
export function withErrorPath(term: unknown, error: unknown, by: Encoder): unknown {
  if (error instanceof RangeError)
    return new EncodeError('a value is nested too deeply for the stack, or contains itself')
  if (!(error instanceof TsunagiError) || error.code !== 'ERR_ENCODE') return error
  if (error instanceof EncodeError && (error.path !== '' || error.message === TOO_DEEP)) return error

  const probe = new Encoder(new Writer(INITIAL_BYTES))
  probe.stringKeys = by.stringKeys
  probe.types = by.types
  probe.anyKeys = by.anyKeys
  probe.forBeam = by.forBeam
  probe.nativeRecords = by.nativeRecords
  return new EncodeError(error.message, locate(term, '', 0, probe))
}

function locate(value: unknown, path: string, depth: number, probe: Encoder): string | undefined {
  if (depth > 100) return undefined
  if (value instanceof ExactValue && value.isTentative) return path
  probe.out.position = 0
  try {
    probe.write(value as Term)
    return undefined
  } catch {
    // Nothing was written, so the value itself is invalid. Don't search its elements: there could be millions.
    if (typeof value !== 'object' || value === null) return path
    if (probe.out.position === 0 && !(value instanceof ExactValue)) return path
  }

  for (const [step, child] of children(probe.types?.encode(value) ?? value)) {
    const found = locate(child, path + step, depth + 1, probe)
    if (found !== undefined) return found
  }
  return path
}

function* children(value: object): Iterable<[string, unknown]> {
  if (Array.isArray(value)) {
    // Encoding has failed at the first hole, if not before, and a sparse array can have billions of them.
    for (let i = 0; i < value.length && i in value; i++) yield [`[${i}]`, value[i]]
  } else if (value instanceof ImproperList) {
    for (let i = 0; i < value.elements.length; i++) yield [`[${i}]`, value.elements[i]]
    yield ['.tail', value.tail]
  } else if (value instanceof Map) {
    let i = 0
    for (const [key, element] of value) {
      yield [` (key ${i})`, key]
      yield [typeof key === 'string' ? `.get(${JSON.stringify(key)})` : ` (value ${i})`, element]
      i++
    }
  } else if (value instanceof ExactValue || value instanceof OpaqueValue) {
    yield ['', value.value]
  } else if (types.isSet(value)) {
    let i = 0
    for (const member of value) yield [` (member ${i++})`, member]
  } else if (value instanceof Error) {
    yield ['.cause', value.cause]
  } else {
    for (const [key, element] of Object.entries(value)) {
      yield [/^[\w$]+$/.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`, element]
    }
  }
}
