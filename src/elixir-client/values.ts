// Shorthands for the terms that a JavaScript value alone does not determine. They work in a client's calls, in
// `node.rpc` and in messages.
import { oneOf } from '../base/options.ts'
import type { Term } from '../term/term.ts'
import type { Precision } from './calendar.ts'
import { toElixir } from './convert.ts'
import * as t from './t.ts'

const checkPrecision = (precision: Precision | undefined): Precision | undefined =>
  precision === undefined ? undefined : oneOf('second', 'microsecond')(precision, 'precision')

/** A keyword list: `keyword({ pageSize: 10 })` is `[page_size: 10]`. Properties that are `undefined` are left out. */
export function keyword(options: object): Term {
  return toElixir(options, t.keyword())
}

/** Params with string keys at every level: `params({ bornOn })` is `%{"born_on" => …}`. Dates become ISO 8601 strings. */
export function params(values: object): Term {
  return toElixir(values, t.params())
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
  return toElixir(value, t.time(checkPrecision(precision)))
}

/** A `NaiveDateTime`: `naiveDateTime('2026-05-17T09:30:00')`. */
export function naiveDateTime(value: string, precision?: Precision): Term {
  return toElixir(value, t.naiveDateTime(checkPrecision(precision)))
}

/** A `DateTime`. Pass `'second'` for an Ecto `:utc_datetime` field. */
export function dateTime(value: Date, precision?: Precision): Term {
  return toElixir(value, t.dateTime(checkPrecision(precision)))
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
 * A struct: `struct('MyApp.Order', { id: 7 })`. A client adds the defaults of missing fields. Anywhere else, you must
 * include every field.
 */
export function struct(module: string, fields: object = {}): Term {
  return toElixir(fields, t.struct(module))
}
