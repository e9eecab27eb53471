// Shorthands for the terms that a JavaScript value alone does not determine. They work in a client's calls, in
// `node.rpc` and in messages.
import { rejectUnknownOptions, string } from '../../base/options.ts'
import type { Term } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { Precision } from './calendar.ts'
import { toElixir, ValueEncoder } from './convert.ts'
import { needsDefaults } from './defaults.ts'
import { moduleAtomText } from './names.ts'
import { moduleOf, spreadOrigins } from './origin.ts'
import { copiedMeta } from './record-meta.ts'
import { structParams } from './struct-params.ts'
import { knownStruct } from './structs.ts'
import * as t from './t.ts'

/** A keyword list: `keyword({ pageSize: 10 })` is `[page_size: 10]`. Properties that are `undefined` are left out. */
export function keyword(options: object): Term {
  return toElixir(options, t.keyword())
}

/**
 * Params with string keys at every level: `params({ bornOn })` is `%{"born_on" => …}`. Dates become ISO 8601 strings. A
 * `Map` keeps its keys, and so does a `:map` field of a struct.
 *
 * @throws EncodeError (`ERR_ENCODE`) for a camelCase key in a struct's field that may be either an embed or a `:map`
 */
export function params(values: object): Term {
  // The spread of a received map would otherwise keep that map's form.
  const data =
    isPlainObject(values) && spreadOrigins(values).length > 0 ? Object.fromEntries(Object.entries(values)) : values
  return toElixir(data, moduleOf(values) === undefined ? t.params() : structParams)
}

/** A float: `float(1)` is `1.0`. */
export function float(value: number): Term {
  return toElixir(value, t.float)
}

/** A `Decimal`: `decimal('10.50')`. */
export function decimal(value: string): Term {
  return toElixir(value, t.decimal)
}

/** An Elixir `Date`: `date('2026-05-17')`. */
export function date(value: string): Term {
  return toElixir(value, t.date)
}

/** A `Time`: `time('09:30:00')`. */
export function time(value: string, precision?: Precision): Term {
  return toElixir(value, t.time(precision))
}

/** A `NaiveDateTime`: `naiveDateTime('2026-05-17T09:30:00')`. */
export function naiveDateTime(value: string, precision?: Precision): Term {
  return toElixir(value, t.naiveDateTime(precision))
}

/** A `DateTime`. Pass `'second'` for an Ecto `:utc_datetime` field. */
export function dateTime(value: Date, precision?: Precision): Term {
  return toElixir(value, t.dateTime(precision))
}

/** A `Range`: `range(1, 10)` is `1..10//1`. */
export function range(first: number, last: number, step = 1): Term {
  return toElixir({ first, last, step }, t.range)
}

/** A `URI`: `uri('/orders?page=2')`. */
export function uri(value: string | URL): Term {
  return toElixir(value, t.uri)
}

/**
 * A struct: `struct('MyApp.Order', { id: 7 })`. A client adds the defaults of missing and `undefined` fields. Anywhere
 * else, you must include every field, and `undefined` is `nil`.
 *
 * @param meta `prefix` makes a client set the prefix of an Ecto struct, like `Ecto.put_meta/2`
 * @throws EncodeError (`ERR_ENCODE`) for a camelCase key inside a field without a type, because it may be data
 */
export function struct(
  module: string,
  fields: object = {},
  meta: { readonly prefix?: string | null | undefined } = {},
): Term {
  rejectUnknownOptions(meta, ['prefix'])
  // A received struct knows the form of its fields.
  const encoder = new ValueEncoder({ rejectsRenaming: moduleOf(fields) === undefined })
  if (meta.prefix === undefined) return encoder.encode('', fields, t.struct(module))

  const prefix = meta.prefix === null ? null : string(meta.prefix, 'prefix')
  const term = encoder.encode('', fields, knownStruct(module)) as Map<Term, Term>
  return needsDefaults(term, { meta: { ...copiedMeta(fields, moduleAtomText(module)), prefix } })
}
