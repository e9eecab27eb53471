// Elixir's calendar types. Only a DateTime is an instant, so only a DateTime becomes a JavaScript Date. The others are
// ISO 8601 strings, which no time zone can shift.
import { types } from 'node:util'
import { oneOf } from '../../base/options.ts'
import { atom } from '../../erlang/term/atom.ts'
import { isTuple, type Term, tuple } from '../../erlang/term/term.ts'
import { findOrigin, remember } from './origin.ts'
import { field, structModule, structTerm } from './terms.ts'
import { defineType, type Type } from './type.ts'

/**
 * The precision of a time. Ecto requires `'second'` for `:utc_datetime`, `:naive_datetime` and `:time` fields, and
 * `'microsecond'` for their `_usec` variants.
 */
export type Precision = 'second' | 'microsecond'

type Day = { readonly year: number; readonly month: number; readonly day: number }
type Clock = { readonly hour: number; readonly minute: number; readonly second: number; readonly microsecond: Term }

const ISO = atom('Elixir.Calendar.ISO')
const DAY_FIELDS = ['year', 'month', 'day']
const CLOCK_FIELDS = ['hour', 'minute', 'second']
export const UTC = { time_zone: 'Etc/UTC', zone_abbr: 'UTC', utc_offset: 0, std_offset: 0 }

const read = (term: Term, name: string): number => field(term, name) as number
const pad = (value: number, width = 2): string => String(value).padStart(width, '0')

/** The microseconds of a time, and how many of their digits are significant. */
export function fraction(term: Term): readonly [microseconds: number, digits: number] {
  return field(term, 'microsecond') as readonly [number, number]
}

function isCalendarStruct(term: Term, module: string, integers: readonly string[]): boolean {
  if (structModule(term) !== module || field(term, 'calendar') !== ISO) return false
  if (!integers.every((name) => Number.isInteger(field(term, name)))) return false
  const microsecond = field(term, 'microsecond')
  return !integers.includes('hour') || (isTuple(microsecond) && microsecond.every(Number.isInteger))
}

/** The precision of a received time, if it is one that Ecto requires. */
export function detectPrecision(term: Term): Precision | undefined {
  const microsecond = field(term, 'microsecond')
  if (!isTuple(microsecond)) return undefined
  return microsecond[1] === 0 ? 'second' : microsecond[1] === 6 ? 'microsecond' : undefined
}

function checkPrecision(precision: unknown): void {
  if (precision !== undefined) oneOf('second', 'microsecond')(precision, 'precision')
}

function withPrecision(microseconds: number, digits: number, precision: Precision | undefined): Term {
  if (precision === 'second') return tuple(0, 0)
  return tuple(microseconds, precision === 'microsecond' ? 6 : digits)
}

function formatDay(term: Term): string {
  const year = read(term, 'year')
  return `${year < 0 ? '-' : ''}${pad(Math.abs(year), 4)}-${pad(read(term, 'month'))}-${pad(read(term, 'day'))}`
}

function formatClock(term: Term): string {
  const [microseconds, digits] = fraction(term)
  const decimals = digits === 0 ? '' : `.${pad(microseconds, 6).slice(0, digits)}`
  return CLOCK_FIELDS.map((name) => pad(read(term, name))).join(':') + decimals
}

/** Midnight UTC. Unlike `Date.UTC`, this does not treat the years 0 to 99 as 1900 to 1999. */
function startOfDayMs(year: number, month: number, day: number): number {
  return new Date(0).setUTCFullYear(year, month - 1, day)
}

function parseDay(text: string): Day | undefined {
  const match = /^(-?\d{4,5})-(\d\d)-(\d\d)$/.exec(text)
  if (match === null) return undefined
  const [year, month, day] = match.slice(1).map(Number) as [number, number, number]
  // A day that does not exist, such as February 30, overflows into another month.
  return new Date(startOfDayMs(year, month, day)).getUTCMonth() === month - 1 ? { year, month, day } : undefined
}

function parseClock(text: string, precision?: Precision): Clock | undefined {
  const match = /^([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d)(?:\.(\d{1,9}))?)?$/.exec(text)
  if (match === null) return undefined
  const [, hour, minute, second = 0, decimals = ''] = match
  const microseconds = Number(decimals.slice(0, 6).padEnd(6, '0'))
  const microsecond = withPrecision(microseconds, Math.min(decimals.length, 6), precision)
  return { hour: Number(hour), minute: Number(minute), second: Number(second), microsecond }
}

function parseNaive(text: string, precision?: Precision): (Day & Clock) | undefined {
  const [, dayText = '', clockText = ''] = /^([^T ]+)[T ](.+)$/.exec(text) ?? []
  const [day, clock] = [parseDay(dayText), parseClock(clockText, precision)]
  return day === undefined || clock === undefined ? undefined : { ...day, ...clock }
}

function isoString(
  module: string,
  integers: readonly string[],
  example: string,
  parse: (text: string) => Day | Clock | undefined,
  format: (term: Term) => string,
): Type {
  return defineType<string, Term>({
    expected: `a string such as '${example}'`,
    accepts: (value) => typeof value === 'string' && parse(value) !== undefined,
    matches: (term) => isCalendarStruct(term, module, integers),
    encode: (value) => structTerm(module, { calendar: ISO, ...parse(value) }),
    decode: format,
  })
}

/** `Date.t()`: a string such as `'2026-05-17'`. */
export const date: Type = isoString('Elixir.Date', DAY_FIELDS, '2026-05-17', parseDay, formatDay)

/** `Time.t()`: a string such as `'09:30:00'`. By default, the string determines the precision. */
export function time(precision?: Precision): Type {
  checkPrecision(precision)
  return isoString('Elixir.Time', CLOCK_FIELDS, '09:30:00', (text) => parseClock(text, precision), formatClock)
}

/** `NaiveDateTime.t()`: a string such as `'2026-05-17T09:30:00'`. By default, the string determines the precision. */
export function naiveDateTime(precision?: Precision): Type {
  checkPrecision(precision)
  return isoString(
    'Elixir.NaiveDateTime',
    [...DAY_FIELDS, ...CLOCK_FIELDS],
    '2026-05-17T09:30:00',
    (text) => parseNaive(text, precision),
    (term) => `${formatDay(term)}T${formatClock(term)}`,
  )
}

const DATE_TIME_FIELDS = [...DAY_FIELDS, ...CLOCK_FIELDS, 'utc_offset', 'std_offset']

function isDateTime(term: Term): boolean {
  return isCalendarStruct(term, 'Elixir.DateTime', DATE_TIME_FIELDS)
}

export function toEpochMs(term: Term): number {
  const midnight = startOfDayMs(read(term, 'year'), read(term, 'month'), read(term, 'day'))
  const seconds = read(term, 'hour') * 3600 + read(term, 'minute') * 60 + read(term, 'second')
  const offset = read(term, 'utc_offset') + read(term, 'std_offset')
  return midnight + (seconds - offset) * 1000 + Math.floor(fraction(term)[0] / 1000)
}

/** The `DateTime` for an instant in a time zone. */
export function dateTimeTerm(epochMs: number, microsecond: Term, zone = UTC): Term {
  const local = new Date(epochMs + (zone.utc_offset + zone.std_offset) * 1000)
  return structTerm('Elixir.DateTime', {
    calendar: ISO,
    year: local.getUTCFullYear(),
    month: local.getUTCMonth() + 1,
    day: local.getUTCDate(),
    hour: local.getUTCHours(),
    minute: local.getUTCMinutes(),
    second: local.getUTCSeconds(),
    microsecond,
    ...zone,
  })
}

/** The microseconds within the second. A received Date has more of them than it shows. */
function microsecondsOf(value: Date, original: Term): number {
  const isUnchanged = isDateTime(original) && toEpochMs(original) === value.getTime()
  return isUnchanged ? fraction(original)[0] : value.getUTCMilliseconds() * 1000
}

/** Like `toISOString`, but keeps the microseconds of a received Date. */
export function formatInstant(value: Date): string {
  const extra = microsecondsOf(value, findOrigin(value)?.term) % 1000
  return extra === 0 ? value.toISOString() : value.toISOString().replace('Z', `${pad(extra, 3)}Z`)
}

/**
 * `DateTime.t()`: a `Date`. By default, a new `Date` is sent in UTC with the precision of `DateTime.utc_now()`, and a
 * received one keeps its time zone and precision.
 */
export function dateTime(precision?: Precision): Type {
  checkPrecision(precision)
  const type: Type = defineType<Date, Term>({
    expected: 'a valid Date',
    accepts: (value) => types.isDate(value) && !Number.isNaN(value.getTime()),
    matches: isDateTime,
    encode(value, _, original) {
      if (precision === undefined && isDateTime(original) && toEpochMs(original) === value.getTime()) return original

      return dateTimeTerm(value.getTime(), withPrecision(microsecondsOf(value, original), 6, precision))
    },
    decode: (term) => remember(new Date(toEpochMs(term)), term, precision === undefined ? type : dateTime()),
  })
  return type
}
