import { inspect } from 'node:util'
import { amount, type Defined, oneOf, rejectUnknownOptions } from '../../base/options.ts'
import { type Atom, atom, quoteAtom } from './atom.ts'
import type { Pid, Port, Reference } from './identifiers.ts'
import {
  commaSeparated,
  floatText,
  type Printable,
  type PrintOptions,
  paired,
  printed,
  printValue,
  type Separator,
  type Shape,
  TermObject,
} from './printer.ts'
import { brandClass, isMap, isPlainObject } from './type-guards.ts'
import { typesOf, withTypes } from './type-registry.ts'

/** Any Erlang term, as JavaScript represents it. See `docs/calls/data-types.md` for the mapping. */
export type Term =
  | number
  | bigint
  | boolean
  | null
  | undefined
  | string
  | Uint8Array
  | Atom
  | Tuple
  | Pid
  | Port
  | Reference
  | ExternalFun
  | Fun
  | Bitstring
  | ImproperList
  | Float
  | NativeRecord
  | readonly Term[]
  | ReadonlyMap<Term, Term>
  | { readonly [key: string]: Term }

/** How terms are converted to JavaScript values. */
export interface DecodeOptions {
  /**
   * Binaries. `'auto'` (default): a string if the bytes are valid UTF-8, otherwise a `Uint8Array`; `'buffer'`: the
   * same, with a `Buffer`; `'string'`: always a string; `'bytes'`: always a `Uint8Array`. With `'auto'`, a `Buffer` or
   * `Uint8Array` from a Tsunagi node keeps its type.
   */
  readonly binaries?: 'auto' | 'buffer' | 'string' | 'bytes' | undefined
  /**
   * Maps. `'auto'` (default): a plain object if all keys are atoms, otherwise a `Map`; `'object'`: a plain
   * object, whose keys may be atoms, strings or numbers. Other keys give a `Map`, or an error in `decode` and `parse`;
   * `'map'`: always a `Map`.
   */
  readonly maps?: 'auto' | 'object' | 'map' | undefined
  /**
   * Floats. `'number'` (default); `'exact'`: floats without a fraction become a {@link Float}, so that `1.0` stays
   * `1.0`.
   */
  readonly floats?: 'number' | 'exact' | undefined
  /**
   * Atoms, except `true`, `false`, `nil` and `undefined`. `'atoms'` (default): an {@link Atom}; `'strings'`: a string,
   * so that `{ok, 7}` is read as `['ok', 7]`.
   */
  readonly atoms?: 'atoms' | 'strings' | undefined
}

/** How JavaScript values are converted to terms. */
export interface EncodeOptions {
  /**
   * `'terms'` (default): a value that cannot be sent, such as a class instance, is rejected; `'json'`: every value is
   * first converted as for `JSON.stringify`.
   */
  readonly values?: 'terms' | 'json' | undefined
  /** The keys of plain objects become `'atoms'` (default) or `'strings'` (binaries). Elixir structs keep atoms. */
  readonly keys?: 'atoms' | 'strings' | undefined
}

/** Options for both encoding and decoding. */
export interface TermOptions extends DecodeOptions, EncodeOptions {}

/** The options that can be set per process or per exposed module. `keys` applies to the whole node. */
export type OwnTermOptions = Omit<TermOptions, 'keys'>

/** The names of {@link DecodeOptions}, for `knownOnly`. */
export const DECODE_OPTIONS = ['binaries', 'maps', 'floats', 'atoms'] as const

/** The names of {@link TermOptions}. */
export const TERM_OPTIONS = [...DECODE_OPTIONS, 'keys', 'values'] as const

const checkBinaries = oneOf('auto', 'buffer', 'string', 'bytes')
const checkMaps = oneOf('auto', 'object', 'map')
const checkFloats = oneOf('number', 'exact')
const checkAtoms = oneOf('atoms', 'strings')
const checkKeys = oneOf('atoms', 'strings')
const checkValues = oneOf('terms', 'json')

/** Validates conversion options without filling in defaults. `known` lists every allowed name. @throws OptionError */
export function checkTermOptions(
  given: TermOptions | undefined,
  path: string,
  known: readonly string[] = TERM_OPTIONS,
): void {
  if (given === undefined) return
  rejectUnknownOptions(given, known, path)
  const { binaries, maps, floats, atoms, keys, values } = given
  if (binaries !== undefined) checkBinaries(binaries, `${path}binaries`)
  if (maps !== undefined) checkMaps(maps, `${path}maps`)
  if (floats !== undefined) checkFloats(floats, `${path}floats`)
  if (atoms !== undefined) checkAtoms(atoms, `${path}atoms`)
  if (keys !== undefined) checkKeys(keys, `${path}keys`)
  if (values !== undefined) checkValues(values, `${path}values`)
}

/** Checks the given options and fills in missing ones from `defaults`. @throws OptionError */
export function resolveTermOptions(given: TermOptions, defaults: TermOptions = {}): Defined<TermOptions> {
  const pick = <T>(value: T | undefined, fallback: T | undefined, builtIn: T): T =>
    value === undefined ? (fallback ?? builtIn) : value
  const resolved = {
    binaries: checkBinaries(pick(given.binaries, defaults.binaries, 'auto'), 'binaries'),
    maps: checkMaps(pick(given.maps, defaults.maps, 'auto'), 'maps'),
    floats: checkFloats(pick(given.floats, defaults.floats, 'number'), 'floats'),
    atoms: checkAtoms(pick(given.atoms, defaults.atoms, 'atoms'), 'atoms'),
    keys: checkKeys(pick(given.keys, defaults.keys, 'atoms'), 'keys'),
    values: checkValues(pick(given.values, defaults.values, 'terms'), 'values'),
  }
  const types = typesOf(defaults)
  return types === undefined ? resolved : withTypes(resolved, types)
}

/**
 * Returns a term as Erlang text on one line, like `io_lib:format("~tp", [Term])`. `parse` reads it back to an equal
 * term. Erlang reads it too, except for pids, ports, references and local functions, which have no syntax there.
 *
 * - Text is printed as `<<"hi">>` or `<<"été"/utf8>>`. A `Uint8Array` is printed as `<<1,2>>` even if it holds text.
 *   Lists of numbers stay lists.
 * - Pids, ports and references show their node, numbers and creation: `#Pid<a@host.85.0/1699>`.
 * - A local function, `#Fun<erl_eval.43.3316493>`, cannot be read back. Neither can a JavaScript built-in, such as
 *   `#Date<2026-01-02T03:04:05.678Z>`.
 *
 * A value that `encode` rejects is printed as `#NotATerm<a function (f)>`. Where a value contains itself, `#Circular`
 * is printed.
 *
 * @example
 * print(tuple(atom('ok'), { a: [1, 2.5] })) // {ok,#{a => [1,2.5]}}
 */
export function print(term: Term, options: PrintOptions = {}): string {
  rejectUnknownOptions(options, ['depth', 'length', 'indent', 'width'])
  for (const [name, value] of Object.entries(options)) if (value !== undefined) amount(value, name)
  return printValue(term, options)
}

/**
 * A value that can be sent or stored: a {@link Term}, a built-in such as a `Date`, `Set` or `Error`, or an object
 * typed by an `interface`, which TypeScript does not consider assignable to a map of terms. A value that contains a
 * function or an instance of an unregistered class is rejected with `ERR_ENCODE`.
 */
export type Sendable = Term | object

/**
 * An Erlang tuple, created by {@link tuple}. Treat it as immutable. Indexing, `length`, iteration and destructuring
 * work as with an array. `Array.isArray` returns true for tuples too, so check {@link isTuple} first.
 */
// A subclass of `Array` because V8 stores only arrays as compactly as array literals.
export class Tuple extends Array<Term> implements Printable {
  static {
    brandClass(Tuple, 'Tuple')
  }

  toJSON(): Term[] {
    return Array.from(this)
  }

  override toString(): string {
    return print(this)
  }

  [inspect.custom](): string {
    return print(this)
  }

  [printed](): Shape {
    return { open: '{', close: '}', parts: commaSeparated(this) }
  }
}

/** A {@link Tuple} with a known length and element types: `TupleOf<[Atom<'ok'>, User]>`. */
export type TupleOf<Elements extends readonly Sendable[]> = Elements & Tuple

/**
 * Creates a tuple: `tuple(atom('ok'), 42)` is `{ok, 42}`. An `undefined` element is the atom `undefined`, as in an Erlang
 * record. Anywhere else, a BEAM node gets `nil`.
 */
export function tuple(...elements: Sendable[]): Tuple
/** Creates a tuple whose elements keep their types: `tuple<[Atom<'ok'>, User]>(atom('ok'), user)`. */
export function tuple<Elements extends readonly Sendable[]>(...elements: Elements): TupleOf<Elements>
export function tuple(...elements: Sendable[]): Tuple {
  const result = new Tuple(elements.length)
  for (let i = 0; i < elements.length; i++) result[i] = elements[i] as Term
  return result
}

/** A tuple from {@link envelope} that has an `undefined` element. */
export class Envelope extends Tuple {}

/**
 * Creates a protocol's tuple around an application's value, such as `{Tag, Reply}`. It is not a record, so a BEAM node gets
 * `nil` if that value is `undefined`.
 */
export function envelope(...elements: Sendable[]): Tuple {
  const result = elements.includes(undefined) ? new Envelope(elements.length) : new Tuple(elements.length)
  for (let i = 0; i < elements.length; i++) result[i] = elements[i] as Term
  return result
}

/** Whether a value is a tuple rather than a list or any other term. */
export function isTuple(value: unknown): value is Tuple {
  return value instanceof Tuple
}

/** Whether a term is a list. Tuples are arrays too, but not lists. */
export function isList(value: Term): value is readonly Term[] {
  return Array.isArray(value) && !isTuple(value)
}

/** An Erlang map in either of its JavaScript forms. */
export type MapLike = ReadonlyMap<Term, Term> | { readonly [key: string]: Term }

export function isMapLike(value: unknown): value is MapLike {
  return isMap(value) || isPlainObject(value)
}

/** The key-value pairs of a map. The keys of a plain object are returned as atoms. */
export function* entries(map: MapLike): Iterable<[Term, Term]> {
  if (isMap(map)) yield* map
  else for (const [name, value] of Object.entries(map)) yield [atom(name), value as Term]
}

/** An improper list: one or more elements and a tail that is not a list, such as `[1, 2 | tail]`. */
export class ImproperList extends TermObject {
  static {
    brandClass(ImproperList, 'ImproperList')
  }

  readonly elements: readonly Term[]
  readonly tail: Term

  constructor(elements: readonly Term[], tail: Term) {
    super()
    if (elements.length === 0) throw new RangeError('an ImproperList needs at least one element')
    if ((Array.isArray(tail) && !isTuple(tail)) || tail instanceof ImproperList) {
      throw new RangeError('the tail of an ImproperList must not be a list')
    }
    this.elements = elements
    this.tail = tail
  }

  override [printed](): Shape {
    return { open: '[', close: ']', parts: this.#parts() }
  }

  *#parts(): Iterable<readonly [Separator, unknown]> {
    yield* commaSeparated(this.elements)
    yield ['|', this.tail]
  }
}

/** Converts text to an Erlang charlist (a list of code points), and a charlist to text. */
export function charlist(text: string): number[]
/** Converts an Erlang charlist (a list of code points) to a string. */
export function charlist(list: readonly Term[]): string
export function charlist(value: string | readonly Term[]): number[] | string {
  if (typeof value === 'string') return Array.from(value, (char) => char.codePointAt(0) as number)
  let text = ''
  for (const code of value) {
    if (typeof code !== 'number' || !Number.isInteger(code) || code < 0 || code > 0x10ffff) {
      throw new RangeError(`a charlist contains only code points, got ${String(code)}`)
    }
    text += String.fromCodePoint(code)
  }
  return text
}

/**
 * A number that is sent as a float even if it has no fraction: `new Float(1)` is `1.0`. Returned by `decode` with
 * `floats: 'exact'`. Numbers with a fraction are always sent as floats.
 */
export class Float extends TermObject {
  static {
    brandClass(Float, 'Float')
  }

  readonly value: number

  constructor(value: number) {
    super()
    if (!Number.isFinite(value)) throw new RangeError(`a Float must be finite, got ${value}`)
    this.value = value
  }

  override valueOf(): number {
    return this.value
  }

  override [printed](): string {
    return floatText(this.value)
  }
}

/** A bit string whose length is not a multiple of eight. The unused low bits of the last byte are zero. */
export class Bitstring extends TermObject {
  static {
    brandClass(Bitstring, 'Bitstring')
  }

  readonly bytes: Uint8Array
  /** Number of bits used in the last byte, starting with the highest: 1 to 7. */
  readonly bits: number

  constructor(bytes: Uint8Array, bits: number) {
    super()
    if (!Number.isInteger(bits) || bits < 1 || bits > 7 || bytes.length === 0) {
      throw new RangeError('a Bitstring needs at least one byte, and 1 to 7 bits in the last one')
    }
    const last = bytes.length - 1
    const masked = (bytes[last] as number) & (0xff << (8 - bits)) & 0xff
    this.bytes = masked === bytes[last] ? bytes : Uint8Array.from(bytes)
    this.bytes[last] = masked
    this.bits = bits
  }

  /** The total length in bits. */
  get bitLength(): number {
    return (this.bytes.length - 1) * 8 + this.bits
  }

  override [printed](): string {
    const last = (this.bytes.at(-1) as number) >> (8 - this.bits)
    return `<<${[...this.bytes.subarray(0, -1), `${last}:${this.bits}`].join(',')}>>`
  }
}

/** An OTP 29 native record (RECORD_EXT, tag 67). */
export class NativeRecord extends TermObject {
  static {
    brandClass(NativeRecord, 'NativeRecord')
  }

  readonly module: Atom
  readonly name: Atom
  /** The flags byte. Bit 0 means that the record is exported. */
  readonly flags: number
  readonly fields: ReadonlyMap<Atom, Term>

  constructor(module: Atom, name: Atom, fields: ReadonlyMap<Atom, Term>, flags = 0) {
    super()
    this.module = module
    this.name = name
    this.fields = fields
    this.flags = flags
  }

  get exported(): boolean {
    return (this.flags & 1) === 1
  }

  override [printed](): Shape {
    const open = `#${quoteAtom(this.module.name)}:${quoteAtom(this.name.name)}{`
    return { open, close: '}', parts: paired(this.fields, ' = ') }
  }
}

/** A function identified by module, name and arity: `fun lists:sum/1`. */
export class ExternalFun extends TermObject {
  static {
    brandClass(ExternalFun, 'ExternalFun')
  }

  readonly module: Atom
  readonly function: Atom
  readonly arity: number

  constructor(module: Atom, fn: Atom, arity: number) {
    super()
    this.module = module
    this.function = fn
    this.arity = arity
  }

  override [printed](): string {
    return `fun ${quoteAtom(this.module.name)}:${quoteAtom(this.function.name)}/${this.arity}`
  }
}

/** The contents of a {@link Fun}: the fields of NEW_FUN_EXT. */
export interface FunFields {
  readonly arity: number
  /** 16 bytes: the MD5 of the module's significant parts. */
  readonly uniq: Uint8Array
  readonly index: number
  readonly module: Atom
  readonly oldIndex: Term
  readonly oldUniq: Term
  readonly pid: Pid
  /** The values captured by the function, decoded without loss. */
  readonly free: readonly Term[]
}

/** A local function (closure) of a BEAM module. It can be stored and sent back unchanged, but not called here. */
export class Fun extends TermObject {
  static {
    brandClass(Fun, 'Fun')
  }

  readonly fields: FunFields

  constructor(fields: FunFields) {
    super()
    this.fields = fields
  }

  get module(): Atom {
    return this.fields.module
  }

  get arity(): number {
    return this.fields.arity
  }

  override [printed](): string {
    const { module, index, oldUniq } = this.fields
    return `#Fun<${quoteAtom(module.name)}.${index}.${String(oldUniq)}>`
  }
}
