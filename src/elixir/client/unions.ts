// Unions, including `{:ok, value} | {:error, reason}`, and recursive types.
import { atom } from '../../erlang/term/atom.ts'
import { isTuple, type Term, tuple as toTuple } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { definedEntries, tuple } from './collections.ts'
import { findOrigin, remember } from './origin.ts'
import { literal } from './scalars.ts'
import { present } from './terms.ts'
import { canDecode, defineType, type Type, term } from './type.ts'

/** `{:ok, value}`. For a bare `:ok`, the value is `undefined`. */
export interface Ok<Value = undefined> {
  readonly ok: true
  readonly value: Value
}

/** `{:error, reason}`. For a bare `:error`, the error is `undefined`. */
export interface Err<Reason = undefined> {
  readonly ok: false
  readonly error: Reason
}

/** `{:ok, value} | {:error, reason}`. Check `ok` to narrow the type. */
export type Result<Value = unknown, Reason = unknown> = Ok<Value> | Err<Reason>

/** Whether a type takes a result without content as a bare `:ok` or `:error`, which then wins over `{:ok, nil}`. */
export function takesBareTag(type: Type, value: unknown): boolean {
  if (!isPlainObject(value) || typeof value.ok !== 'boolean') return false
  return value[value.ok ? 'value' : 'error'] === undefined && type.matches(atom(value.ok ? 'ok' : 'error'))
}

/** Any of these types. If several of them fit a value, the first one wins. */
export function union(...members: readonly Type[]): Type {
  return {
    get expected() {
      return [...new Set(members.map((member) => member.expected))].join(' or ')
    },
    accepts: (value) => members.some((member) => member.accepts(value)),
    fields: () => members.map((member) => member.fields?.()).find((fields) => fields !== undefined),
    matches: (received) => members.some((member) => member.matches(received)),
    tolerates: (received) => members.some((member) => member.tolerates?.(received)),
    members: () => members,
    encode(value, encoding, original) {
      const candidates = members.filter((member) => member.accepts(value))
      candidates.sort((a, b) => Number(takesBareTag(b, value)) - Number(takesBareTag(a, value)))
      // An array can be a list or a tuple, and an object a map or a keyword list. A received value stays what it was.
      const same = findOrigin(value) === undefined ? [] : candidates.filter((member) => member.matches(original))
      return encoding.encodeFirst(value, same.length > 0 ? same : candidates, original)
    },
    decode: (received, decode) =>
      decode(
        received,
        members.find((member) => member.matches(received)) ?? members.find((member) => member.tolerates?.(received)),
      ),
  }
}

/** `type | nil`. */
export function nullable(type: Type): Type {
  return union(literal(null), type)
}

/** Refers to a type that is defined later, which a recursive type needs. */
export function lazy(define: () => Type): Type {
  let defined: Type | undefined
  const type = (): Type => {
    defined ??= define()
    return defined
  }
  return {
    get expected() {
      return type().expected
    },
    accepts: (value) => type().accepts(value),
    fields: () => type().fields?.(),
    matches: (received) => type().matches(received),
    tolerates: (received) => type().tolerates?.(received) ?? false,
    members: () => [type()],
    encode: (value, encoding, original) => type().encode(value, encoding, original),
    decode: (received, decode) => type().decode(received, decode),
  }
}

function variant(name: 'ok' | 'error', property: 'value' | 'error', items: readonly Type[]): Type {
  const tag = atom(name)
  const isOk = name === 'ok'
  const content = items.length === 1 ? (items[0] as Type) : tuple(...items)
  const unwrap = (received: Term): Term => {
    if (items.length === 0 || !isTuple(received) || received[0] !== tag || received.length !== items.length + 1)
      return undefined
    return items.length === 1 ? present(received[1]) : toTuple(...Array.from(received).slice(1))
  }

  const type: Type = defineType<Readonly<Record<string, unknown>>, Term>({
    expected: `{ ok: ${isOk}, ${property} }`,
    accepts: (value) =>
      isPlainObject(value) &&
      value.ok === isOk &&
      (items.length === 0 ? value[property] === undefined : Object.hasOwn(value, property)) &&
      definedEntries(value).every(([key]) => key === 'ok' || key === property),
    matches(received) {
      if (items.length === 0) return received === tag
      const inner = unwrap(received)
      return inner !== undefined && content.matches(inner)
    },
    tolerates(received) {
      const inner = unwrap(received)
      return inner !== undefined && canDecode(content, inner)
    },
    parts(received) {
      const inner = unwrap(received)
      return inner === undefined ? undefined : [[`.${property}`, inner, content]]
    },
    encode(value, encoding, original) {
      if (items.length === 0) return tag
      const inner = encoding.encode(property, value[property], content, unwrap(original))
      return items.length === 1 ? toTuple(tag, inner) : toTuple(tag, ...(inner as readonly Term[]))
    },
    decode(received, decode) {
      const inner = items.length === 0 ? undefined : decode(unwrap(received), content)
      return remember({ ok: isOk, [property]: inner }, received, type)
    },
  })
  return type
}

/** `{:ok, value}` as an {@link Ok}. Without arguments, a bare `:ok`. With several, the value is an array. */
export function ok(...items: readonly Type[]): Type {
  return variant('ok', 'value', items)
}

/** `{:error, reason}` as an {@link Err}. Without arguments, a bare `:error`. With several, the error is an array. */
export function error(...items: readonly Type[]): Type {
  return variant('error', 'error', items)
}

/** `{:ok, value} | {:error, reason}` as a {@link Result}. */
export function result(value: Type = term, reason: Type = term): Type {
  return union(ok(value), error(reason))
}
