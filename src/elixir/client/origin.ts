// JavaScript cannot represent everything about a term: atom or string, 1 or 1.0, tuple or list, microseconds, hidden
// struct fields. So each converted object remembers its term, and whatever did not change is sent back from there.
import { inspect } from 'node:util'
import { labelOf, noteLabel, ORIGIN, origins } from '../../erlang/term/labeled-maps.ts'
import type { Term } from '../../erlang/term/term.ts'
import { moduleAlias } from './names.ts'
import { type RecordMeta, readMeta } from './record-meta.ts'
import { structModule } from './terms.ts'
import type { Decode, Type } from './type.ts'

/** The current value of a redacted field. */
export interface Secret {
  /** The field's Elixir name. */
  readonly key: string
  readonly value: unknown
  readonly isAssigned?: boolean
}

/** A struct's redacted fields by property name. A spread skips such properties, so the origin holds their values. */
export type Secrets = ReadonlyMap<string, Secret>

/** Describes a struct's fields for its copies. */
type Outliner = (secrets: Secrets) => string

const NO_SECRETS: Secrets = new Map()

/** The term that a value was made from. Its fields are private, so that logging the value does not reveal them. */
export class ValueOrigin {
  readonly #term: Term
  readonly #type: Type
  readonly #meta: RecordMeta | undefined
  readonly #outliner: Outliner | undefined
  readonly #secrets: Secrets
  /** Computed when the first copy is made. */
  #outline: string | undefined

  constructor(term: Term, type: Type, meta?: RecordMeta, outliner?: Outliner, secrets = NO_SECRETS) {
    this.#outliner = outliner
    this.#secrets = secrets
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
    this.#outline ??= this.#outliner?.(this.#secrets)
    return this.#outline
  }

  /** A method, because `inspect` can be told to call getters. */
  secrets(): Secrets {
    return this.#secrets
  }

  /** Returns a new origin, because earlier spreads of the struct share this one. */
  withSecret(name: string, secret: Secret): ValueOrigin {
    const secrets = new Map(this.#secrets).set(name, secret)
    return new ValueOrigin(this.#term, this.#type, this.#meta, this.#outliner, secrets)
  }

  /** Deep clones, such as lodash's, share an object with an unknown tag. A clone would lack the private fields. */
  get [Symbol.toStringTag](): string {
    return 'Origin'
  }

  [inspect.custom](): string {
    const module = structModule(this.#term)
    return module === undefined ? 'Origin' : `%${moduleAlias(module)}{}`
  }
}

/** Records the origin of a value without changing the value. Of its copies, only a local message has that origin too. */
export function remember<Value extends object>(value: Value, term: Term, type: Type): Value {
  origins.set(value, new ValueOrigin(term, type))
  return value
}

const MAX_SPREAD_MARKS = 1000

/** One symbol for each recent set of keys, so that `{ ...a, ...b }` keeps both marks unless `b` replaces all of `a`. */
const spreadMarks = new Map<number, symbol>()

/** Remembers a map or a keyword list. A client repeats the origin in a symbol property, because a spread copies nothing else. */
export function rememberMap(value: Record<PropertyKey, unknown>, term: Term, type: Type, decode: Decode): object {
  const origin = new ValueOrigin(term, type)
  origins.set(value, origin)
  const keys = decode.marksMaps ? Object.keys(value) : []
  if (keys.length === 0) return value

  const hash = hashKeys(keys)
  let mark = spreadMarks.get(hash)
  if (mark === undefined) {
    if (spreadMarks.size >= MAX_SPREAD_MARKS) spreadMarks.clear()
    mark = Symbol('tsunagi.elixir')
    spreadMarks.set(hash, mark)
  }
  value[mark] = origin
  return value
}

/** FNV-1a. It runs for every row of a result, so it allocates nothing. */
function hashKeys(keys: readonly string[]): number {
  let hash = 0x811c9dc5 | 0
  for (const key of keys) {
    for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
    hash = Math.imul(hash, 0x01000193)
  }
  return hash
}

/** The origins of the maps that were spread into a new object. Empty if the object is itself a map or a struct from Elixir. */
export function spreadOrigins(value: object): ValueOrigin[] {
  if ((findOrigin(value) ?? moduleOf(value)) !== undefined) return []
  return Object.getOwnPropertySymbols(value)
    .map((mark) => Reflect.get(value, mark))
    .filter((it) => it instanceof ValueOrigin)
}

/**
 * Records the origin of a struct in a symbol property, which survives `{ ...struct }` but not `JSON.stringify`.
 *
 * @param outliner describes the fields for copies. Without it, a copy is an ordinary object.
 * @param secrets the properties to hide
 */
export function rememberStruct<Value extends object>(
  value: Value,
  term: Term,
  type: Type,
  outliner?: Outliner,
  secrets = NO_SECRETS,
): Value {
  const meta = outliner && (readMeta(term) ?? ([`%${structModule(term)}`, 'nil', 'nil', 'nil'] as const))
  if (meta !== undefined) noteLabel(meta)
  for (const [name, { key }] of secrets) {
    Object.defineProperty(value, name, {
      enumerable: false,
      get() {
        return secretsOf(this).get(name)?.value
      },
      set(assigned: unknown) {
        const origin = findOrigin(this)
        // `Object.assign(struct, copy)` turns the struct into a copy, which has only ordinary properties.
        if (origin === undefined)
          Object.defineProperty(this, name, { value: assigned, enumerable: true, writable: true })
        else this[ORIGIN] = origin.withSecret(name, { key, value: assigned, isAssigned: true })
      },
    })
  }
  return Object.assign(value, { [ORIGIN]: new ValueOrigin(term, type, meta, outliner, secrets) })
}

export function secretsOf(value: object): Secrets {
  return findOrigin(value)?.secrets() ?? NO_SECRETS
}

export function findOrigin(value: unknown): ValueOrigin | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  const origin = (value as { [ORIGIN]?: unknown })[ORIGIN] ?? origins.get(value)
  return origin instanceof ValueOrigin ? origin : undefined
}

/** Like {@link structName}, as atom text. */
export function moduleOf(value: unknown): string | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  return structModule(findOrigin(value)?.term) ?? labelOf(value)?.[0].replace(/^%/, '')
}

/**
 * The module of a struct or exception that came from Elixir, or of a struct's copy, such as `MyApp.Accounts.User`.
 * Undefined for other values.
 */
export function structName(value: unknown): string | undefined {
  const module = moduleOf(value)
  return module === undefined ? undefined : moduleAlias(module)
}
