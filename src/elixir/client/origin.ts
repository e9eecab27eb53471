// JavaScript cannot represent everything about a term: atom or string, 1 or 1.0, tuple or list, microseconds, hidden
// struct fields. So each converted object remembers its term, and whatever did not change is sent back from there.
import { inspect } from 'node:util'
import { noteRecord, ORIGIN, type RecordMeta, recordMeta } from '../../erlang/term/ecto-records.ts'
import type { Term } from '../../erlang/term/term.ts'
import { moduleAlias } from './names.ts'
import { readMeta } from './record-meta.ts'
import { structModule } from './terms.ts'
import type { Type } from './type.ts'

/** The term that a value was made from. Its fields are private, so that logging the value does not reveal them. */
export class ValueOrigin {
  readonly #term: Term
  readonly #type: Type
  readonly #meta: RecordMeta | undefined
  /** Computed when the first copy is made. */
  #outline: string | (() => string) | undefined

  constructor(term: Term, type: Type, meta?: RecordMeta, outline?: () => string) {
    this.#outline = outline
    this.#meta = meta
    this.#term = term
    this.#type = type
  }

  get term(): Term {
    return this.#term
  }

  get type(): Type {
    return this.#type
  }

  /** A struct's copies keep this and {@link outline}. */
  get meta(): RecordMeta | undefined {
    return this.#meta
  }

  get outline(): string | undefined {
    if (typeof this.#outline === 'function') this.#outline = this.#outline()
    return this.#outline
  }

  /** Deep clones, such as lodash's, share an object with an unknown tag. A clone would lack the private fields. */
  get [Symbol.toStringTag](): string {
    return 'Origin'
  }

  [inspect.custom](): string {
    return `%${moduleAlias(structModule(this.#term) ?? '')}{}`
  }
}

const origins = new WeakMap<object, ValueOrigin>()

/** Records the origin of a value without changing the value. A copy of the value has no origin. */
export function remember<Value extends object>(value: Value, term: Term, type: Type): Value {
  origins.set(value, new ValueOrigin(term, type))
  return value
}

/**
 * Records the origin of a struct in a symbol property, which survives `{ ...struct }` but not `JSON.stringify`.
 *
 * @param outline describes the fields for copies. Without it, a copy is an ordinary object.
 */
export function rememberStruct<Value extends object>(
  value: Value,
  term: Term,
  type: Type,
  outline?: () => string,
): Value {
  const meta = outline && (readMeta(term) ?? ([`%${structModule(term)}`, 'nil', 'nil', 'nil'] as const))
  if (meta !== undefined) noteRecord(meta)
  return Object.assign(value, { [ORIGIN]: new ValueOrigin(term, type, meta, outline) })
}

export function findOrigin(value: unknown): ValueOrigin | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  const origin = (value as { [ORIGIN]?: unknown })[ORIGIN]
  return origin instanceof ValueOrigin ? origin : origins.get(value)
}

/** Like {@link structName}, as atom text. */
export function moduleOf(value: unknown): string | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  return structModule(findOrigin(value)?.term) ?? recordMeta(value)?.[0].replace(/^%/, '')
}

/**
 * The module of a struct or exception that came from Elixir, or of a struct's copy, such as `MyApp.Accounts.User`.
 * Undefined for other values.
 */
export function structName(value: unknown): string | undefined {
  const module = moduleOf(value)
  return module === undefined ? undefined : moduleAlias(module)
}
