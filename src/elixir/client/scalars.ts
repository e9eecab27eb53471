// Numbers, atoms, text and the terms that JavaScript only passes along.

import { isUtf8 } from 'node:buffer'
import { inspect } from 'node:util'
import { atomName, atom as toAtom } from '../../erlang/term/atom.ts'
import { Pid, Port, Reference } from '../../erlang/term/identifiers.ts'
import { withUndefinedAtoms } from '../../erlang/term/json-values.ts'
import {
  ExternalFun,
  Float,
  Fun,
  ImproperList,
  isList,
  type Term,
  charlist as toCharlist,
} from '../../erlang/term/term.ts'
import { isBytes } from '../../erlang/term/type-guards.ts'
import { isInteger } from './terms.ts'
import { defineType, type Type } from './type.ts'

/** A type whose values are the same on both sides. */
function unchanged(expected: string, test: (value: unknown) => boolean): Type {
  return { expected, accepts: test, matches: test, encode: (value) => value as Term, decode: (term) => term }
}

const isString = (value: unknown): value is string => typeof value === 'string'
const isBinary = (value: unknown): value is string | Uint8Array => isString(value) || isBytes(value)
const isFloat = (term: Term): boolean => term instanceof Float || (typeof term === 'number' && !Number.isInteger(term))

/** `boolean()`. */
export const boolean: Type = unchanged('a boolean', (value) => typeof value === 'boolean')

/** `String.t()`. */
export const string: Type = unchanged('a string', isString)

/** `binary()`: a string if the bytes are valid UTF-8, otherwise a `Uint8Array`. */
export const binary: Type = unchanged('a string or a Uint8Array', isBinary)

/** `pid()`. */
export const pid: Type = unchanged('a Pid', (value) => value instanceof Pid)

/** `port()`. */
export const port: Type = unchanged('a Port', (value) => value instanceof Port)

/** `reference()`. */
export const reference: Type = unchanged('a Reference', (value) => value instanceof Reference)

/** An Elixir function. A JavaScript function cannot be sent. */
export const fun: Type = unchanged('a Fun or an ExternalFun', (it) => it instanceof Fun || it instanceof ExternalFun)

/** An integer that can exceed 2^53: a number, or a `bigint` beyond `Number.MAX_SAFE_INTEGER`. */
export const bigInteger: Type = defineType<number | bigint, number | bigint>({
  expected: 'an integer',
  accepts: isInteger,
  matches: isInteger,
  // -0 would be encoded as a float.
  encode: (value) => (value === 0 ? 0 : value),
  decode: (term) => term,
})

/** Makes a type report a `bigint`, which it still converts, as a mismatch. */
function withoutBigints(type: Type): Type {
  return {
    ...type,
    fits: (term) => typeof term !== 'bigint',
    decode(term, decode) {
      if (typeof term === 'bigint') decode.onSuspect?.()
      return type.decode(term, decode)
    },
  }
}

/** `integer()`: a number. A result beyond `Number.MAX_SAFE_INTEGER` is a `bigint`, and causes a warning. */
export const integer: Type = withoutBigints(bigInteger)

/** `float()`: `1` is sent as `1.0`. */
export const float: Type = defineType<number, number | Float>({
  expected: 'a finite number',
  accepts: Number.isFinite,
  matches: (term) => term instanceof Float || typeof term === 'number',
  encode: (value) => new Float(value),
  decode: Number,
})

/** `number()`: a whole number is sent as an integer. */
export const number: Type = withoutBigints(
  defineType<number | bigint, number | bigint | Float>({
    expected: 'a finite number',
    accepts: (value) => Number.isFinite(value) || typeof value === 'bigint',
    matches: (term) => isInteger(term) || float.matches(term),
    encode: (value, _, original) => (isFloat(original) && typeof value === 'number' ? new Float(value) : value),
    decode: (term) => (term instanceof Float ? term.value : term),
  }),
)

/** A binary that is always a `Uint8Array`, even if it is valid UTF-8. */
export const bytes: Type = defineType<Uint8Array, string | Uint8Array>({
  expected: 'a Uint8Array',
  accepts: isBytes,
  matches: isBinary,
  encode: (value) => value,
  decode: (term) => (isString(term) ? new TextEncoder().encode(term) : term),
})

/** `nil`, `true` and `false` have their own JavaScript values. Other atoms are strings. */
function decodeAtom(term: Term): unknown {
  return term === null || typeof term === 'boolean' ? term : atomName(term)
}

/** `atom()`: a string, or `null`, `true` or `false`. The BEAM never frees atoms, so do not send user input as one. */
export const atom: Type = defineType<string | boolean | null, Term>({
  expected: 'a string',
  accepts: (value) => isString(value) || typeof value === 'boolean' || value === null,
  matches: (term) => atomName(term) !== undefined,
  encode: (value) => (isString(value) ? toAtom(value) : value),
  decode: decodeAtom,
})

/** One of these atoms: `t.literal('admin', 'member')` is `:admin | :member`. `undefined` is Erlang's absent value. */
export function literal(...values: readonly (string | boolean | null | undefined)[]): Type {
  const allowed = new Set<unknown>(values)
  const decode = (term: Term): unknown =>
    allowed.has(undefined) && atomName(term) === 'undefined' ? undefined : decodeAtom(term)
  return {
    ...atom,
    expected: values.map((value) => inspect(value)).join(' or '),
    accepts: (value) => allowed.has(value),
    matches: (term) => atom.matches(term) && allowed.has(decode(term)),
    decode,
  }
}

/** Concatenates nested lists of binaries and numbers. Returns undefined if the term contains anything else. */
function flatten(term: Term, numbers: 'bytes' | 'code points'): Buffer | undefined {
  const chunks: Uint8Array[] = []
  const add = (part: Term): boolean => {
    if (isList(part)) return part.every(add)
    if (part instanceof ImproperList) return part.elements.every(add) && add(part.tail)
    if (isBinary(part)) chunks.push(isString(part) ? Buffer.from(part) : part)
    else if (typeof part !== 'number' || !Number.isInteger(part) || part < 0) return false
    else if (numbers === 'bytes' && part <= 0xff) chunks.push(Uint8Array.of(part))
    else if (numbers === 'code points' && part <= 0x10ffff) chunks.push(Buffer.from(String.fromCodePoint(part)))
    else return false
    return true
  }
  return typeof term !== 'number' && add(term) ? Buffer.concat(chunks) : undefined
}

/** `IO.chardata()`: a string. It is sent as a binary. */
export const chardata: Type = {
  ...string,
  matches: (term) => flatten(term, 'code points') !== undefined,
  decode: (term) => flatten(term, 'code points')?.toString(),
}

/** `charlist()`, or `string()` in Erlang: a string. It is sent as a list of code points. */
export const charlist: Type = {
  ...chardata,
  encode: (value) => toCharlist(value as string),
}

/** `iodata()`: it is flattened, and then treated as `binary()`. */
export const iodata: Type = {
  ...binary,
  matches: (term) => flatten(term, 'bytes') !== undefined,
  decode(term) {
    const flat = flatten(term, 'bytes') as Buffer
    return isUtf8(flat) ? flat.toString() : new Uint8Array(flat)
  },
}

/** A value of an `@opaque` type. You can only pass it back to Elixir. `Name` keeps different opaque types apart. */
export class Opaque<Name extends string = string> {
  /** The Elixir type, such as `:queue.queue`. */
  readonly type: Name
  readonly #term: Term

  constructor(type: Name, term: Term) {
    this.type = type
    this.#term = term
  }

  /** The raw term. */
  get term(): Term {
    return this.#term
  }
}

/** An `@opaque` type, whose values are not converted. */
export function opaque(name: string): Type {
  return defineType<Opaque, Term>({
    expected: `a ${name} from Elixir`,
    accepts: (value) => value instanceof Opaque && value.type === name,
    matches: () => true,
    encode: (value) => withUndefinedAtoms(value.term),
    decode: (term) => new Opaque(name, term),
  })
}
