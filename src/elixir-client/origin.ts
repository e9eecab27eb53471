// JavaScript cannot represent everything about a term: atom or string, 1 or 1.0, tuple or list, microseconds, hidden
// struct fields. So each converted object remembers its term, and whatever did not change is sent back from there.
import { inspect } from 'node:util'
import type { Term } from '../term/term.ts'
import { moduleAlias } from './names.ts'
import { structModule } from './terms.ts'
import type { Type } from './type.ts'

/** The term that a value was made from. Its fields are private, so that logging the value does not reveal them. */
export class Origin {
  readonly #term: Term
  readonly #type: Type

  constructor(term: Term, type: Type) {
    this.#term = term
    this.#type = type
  }

  get term(): Term {
    return this.#term
  }

  get type(): Type {
    return this.#type
  }

  [inspect.custom](): string {
    return `%${moduleAlias(structModule(this.#term) ?? '')}{}`
  }
}

const ORIGIN = Symbol('elixir')
const origins = new WeakMap<object, Origin>()

/** Records the origin of a value without changing the value. A copy of the value has no origin. */
export function remember<Value extends object>(value: Value, term: Term, type: Type): Value {
  origins.set(value, new Origin(term, type))
  return value
}

/** Records the origin of a struct in a symbol property, which survives `{ ...struct }` but not `JSON.stringify`. */
export function rememberStruct<Value extends object>(value: Value, term: Term, type: Type): Value {
  return Object.assign(value, { [ORIGIN]: new Origin(term, type) })
}

export function findOrigin(value: unknown): Origin | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  return (value as { [ORIGIN]?: Origin })[ORIGIN] ?? origins.get(value)
}

/**
 * The module of a struct or exception that came from Elixir, such as `MyApp.Accounts.User`. Undefined for other values.
 */
export function structName(value: unknown): string | undefined {
  const module = structModule(findOrigin(value)?.term)
  return module === undefined ? undefined : moduleAlias(module)
}
