import { instance } from '../../base/options.ts'
import type { Term } from '../../erlang/term/term.ts'

/**
 * How one Elixir type is converted to and from JavaScript. Build one with `t`, as in `t.list(t.decimal)`. Its members
 * are internal.
 */
export interface Type {
  /** The JavaScript values that this type takes, for error messages: `an integer`. */
  readonly expected: string
  /**
   * @internal Whether a JavaScript value is of the right kind. The contents of collections are checked by `encode`.
   * Only a type that has Erlang's `undefined` accepts `undefined`. For any other type, it is converted like `null`.
   */
  accepts(value: unknown): boolean
  /** @internal Whether a term is of the right kind. */
  matches(term: Term): boolean
  /** @internal Whether `decode` can convert a term that does not match. In a union, a member that matches wins. */
  tolerates?(term: Term): boolean
  /** @internal Whether a term that matches also fits the TypeScript type. Default: it does. */
  fits?(term: Term): boolean
  /** @internal The contents of a collection with their types. Undefined if the term is not this kind of collection. */
  parts?(term: Term): readonly Part[] | undefined
  /** @internal The types that a union or a lazy type stands for. */
  members?(): readonly Type[]
  /**
   * @internal Converts a value that this type accepts.
   * @param original the term that was received in this position, if any; parts that did not change are copied from it
   */
  encode(value: unknown, encoding: Encoding, original: Term): Term
  /** @internal Converts a term that this type matches. */
  decode(term: Term, decode: Decode): unknown
  /** @internal The declared fields of this struct, or of the struct in this list or union. */
  fields?(): Fields | undefined
}

/**
 * A term inside a collection. `step` extends a JavaScript path, and never contains data such as a key.
 * The term of a missing key is undefined.
 */
export type Part = readonly [step: string, term: Term, type: Type]

/** The types of fields by their Elixir names, such as `inserted_at`. */
export type Fields = Readonly<Record<string, Type>>

/** Converts a nested term. Without a type, or if the type does not match, the term's own form decides. */
export interface Decode {
  (term: Term, type?: Type): unknown
  /** Called when a term may not fit its type. */
  readonly onSuspect?: (() => void) | undefined
  /** Whether the spreads of converted maps go back like them. */
  readonly marksMaps?: boolean
}

/** One conversion to Elixir, as the types of collections see it. */
export interface Encoding {
  readonly decode: Decode
  /** Whether a client will check the structs against the running node before it sends them. */
  readonly canAskNode?: boolean
  /** Called before a key of an object that has no schema is sent in another spelling. @throws EncodeError in a client's call, and in `struct()` */
  checkRenamed(name: string, key: string): void
  /** Converts a nested value. `step` extends the path in error messages: an index, a property, or '' for neither. */
  encode(step: string | number, value: unknown, type?: Type, original?: Term): Term
  /**
   * Converts an untyped item of a collection that the program has changed, so that its position no longer tells its type.
   *
   * @param received the items that the collection arrived with
   * @throws EncodeError if they suggest different terms for the value
   */
  encodeMoved(index: number, value: unknown, original: Term, received: readonly Term[]): Term
  /** Converts a value with the first type that fits. Throws the first type's error if none does. */
  encodeFirst(value: unknown, types: readonly Type[], original: Term): Term
  /** Creates an `EncodeError` with the current path. */
  error(message: string): Error
}

/** A type with a narrower value and term. `encode` and `decode` only see what passed `accepts` and `matches`. */
export function defineType<Value, Form extends Term>(
  type: Omit<Type, 'encode' | 'decode'> & {
    encode(value: Value, encoding: Encoding, original: Term): Term
    decode(term: Form, decode: Decode): unknown
  },
): Type {
  return type
}

/** Refuses anything else in place of a type, such as options, or `t.dateTime` without its parentheses. */
export function checkType(value: unknown, option: string): Type {
  return instance(value, option, 'a type, such as t.string', (it) => typeof (it as Type).accepts === 'function')
}

/** Whether a type's `decode` can convert a term. */
export function canDecode(type: Type, term: Term): boolean {
  return type.matches(term) || (type.tolerates?.(term) ?? false)
}

/** Any term. It is converted according to its own form. */
export const term: Type = {
  expected: 'any value',
  accepts: (value) => value !== undefined,
  matches: () => true,
  encode: (value, encoding, original) => encoding.encode('', value, undefined, original),
  decode: (received, decode) => decode(received),
}
