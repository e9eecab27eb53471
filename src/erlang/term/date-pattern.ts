// A `Date` is sent as an Elixir `%DateTime{}`, a map of 13 pairs; see `js-values.ts`. Database rows are full of dates, and
// building and parsing such maps would take most of a call's time. But in one message, all dates have the same bytes
// except for seven integers, so the codec copies and compares a prepared pattern:
//
//   __struct__ Elixir.DateTime calendar Elixir.Calendar.ISO year _ month _ day _ hour _ minute _ second _
//   microsecond {_, 3} time_zone "Etc/UTC" zone_abbr "UTC" utc_offset 0 std_offset 0
//
// This is only a shortcut. Whatever does not fit the pattern takes the general path, which defines the format.
import { type Atom, atom } from './atom.ts'
import * as tag from './tags.ts'
import type { Writer } from './writer.ts'

export const DATE_PAIRS = 13

/** An atom, and the bytes up to the next one. */
interface Part {
  readonly atom: Atom
  readonly isKey: boolean
  readonly following: readonly number[]
  /** Where a variable integer starts in `following`. */
  readonly integerAt: number | undefined
}

function key(name: string, following: readonly number[] = [], integerAt?: number): Part {
  return { atom: atom(name), isKey: true, following, integerAt }
}

const BYTE = [tag.SMALL_INTEGER, 0]
const WORD = [tag.INTEGER, 0, 0, 0, 0]

const PARTS: readonly Part[] = [
  key('__struct__'),
  { ...key('Elixir.DateTime'), isKey: false },
  key('calendar'),
  { ...key('Elixir.Calendar.ISO'), isKey: false },
  key('year', WORD, 0),
  ...['month', 'day', 'hour', 'minute', 'second'].map((name) => key(name, BYTE, 0)),
  key('microsecond', [tag.SMALL_TUPLE, 2, ...WORD, tag.SMALL_INTEGER, 3], 2),
  key('time_zone', [tag.BINARY, 0, 0, 0, 7, ...Buffer.from('Etc/UTC')]),
  key('zone_abbr', [tag.BINARY, 0, 0, 0, 3, ...Buffer.from('UTC')]),
  key('utc_offset', BYTE),
  key('std_offset', BYTE),
]

const MAX_PATTERN_BYTES = PARTS.reduce((sum, part) => sum + 2 + part.atom.utf8.length + part.following.length, 0)

/** Zero microseconds are a small integer, which makes a date shorter by this much. */
const WHOLE_SECOND_SAVING = WORD.length - BYTE.length

/** The pattern covers these years. An earlier one may be encoded in a single byte. */
const MIN_YEAR = 256
const MAX_YEAR = 9999
const MIN_TIME_MS = Date.UTC(MIN_YEAR, 0)
const END_TIME_MS = Date.UTC(MAX_YEAR + 1, 0)

/** Whether {@link DatePattern.write} accepts a time. False for `NaN`. */
export function fitsDatePattern(timeMs: number): boolean {
  return timeMs >= MIN_TIME_MS && timeMs < END_TIME_MS
}

/** Year, month, day, hour, minute, second and microsecond, in UTC. */
type Fields = [number, number, number, number, number, number, number]

const fields: Fields = [0, 0, 0, 0, 0, 0, 0]

/** What a decoder has left to read. */
interface Input {
  readonly view: DataView
  position: number
  readonly end: number
}

/** The bytes of a date's pairs, for one assignment of atom references. */
export class DatePattern {
  readonly #bytes = new Uint8Array(MAX_PATTERN_BYTES)
  readonly #view = new DataView(this.#bytes.buffer)
  #length = 0
  /** Where the tag of each variable integer is. */
  readonly #offsets: Fields = [0, 0, 0, 0, 0, 0, 0]
  /** The reference index of each part's atom. Consecutive messages often have the same ones. */
  readonly #indexes = PARTS.map(() => -1)

  /** @param indexOf returns an atom's index among the references of a message, or -1 if it is written as text */
  prepare(indexOf: (atom: Atom, isKey: boolean) => number): this {
    for (let i = 0; i < PARTS.length; i++) {
      const { atom, isKey } = PARTS[i] as Part
      const index = indexOf(atom, isKey)
      if (index !== this.#indexes[i]) this.#length = 0
      this.#indexes[i] = index
    }
    if (this.#length === 0) this.#build()
    return this
  }

  #build(): void {
    const bytes = this.#bytes
    let at = 0
    let field = 0
    for (let i = 0; i < PARTS.length; i++) {
      const { atom, following, integerAt } = PARTS[i] as Part
      const index = this.#indexes[i] as number
      bytes[at++] = index < 0 ? tag.SMALL_ATOM_UTF8 : tag.ATOM_CACHE_REF
      bytes[at++] = index < 0 ? atom.utf8.length : index
      if (index < 0) for (const byte of atom.utf8) bytes[at++] = byte
      if (integerAt !== undefined) this.#offsets[field++] = at + integerAt
      for (const byte of following) bytes[at++] = byte
    }
    this.#length = at
  }

  /** Puts `fields` into the pattern. */
  #fill(): void {
    const view = this.#view
    const offsets = this.#offsets
    view.setInt32(offsets[0] + 1, fields[0])
    for (let i = 1; i < 6; i++) view.setUint8((offsets[i] as number) + 1, fields[i] as number)
    view.setInt32(offsets[6] + 1, fields[6])
  }

  write(out: Writer, timeMs: number): void {
    out.ensure(MAX_PATTERN_BYTES)
    splitTime(timeMs)
    this.#fill()
    const { bytes, position } = out
    bytes.set(this.#bytes, position)
    out.position += this.#length
    if (fields[6] > 0) return

    const at = position + this.#offsets[6]
    bytes[at] = tag.SMALL_INTEGER
    bytes.copyWithin(at + BYTE.length, at + WORD.length, out.position)
    out.position -= WHOLE_SECOND_SAVING
  }

  /** Consumes the pairs of a date. Returns undefined and consumes nothing if they are not a valid date of this pattern. */
  read(input: Input): Date | undefined {
    const { view, position, end } = input
    const offsets = this.#offsets
    const split = offsets[6]
    if (position + split + BYTE.length > end) return undefined
    const saved = view.getUint16(position + split) === tag.SMALL_INTEGER << 8 ? WHOLE_SECOND_SAVING : 0
    if (position + this.#length - saved > end) return undefined

    // The input matches if it equals the pattern once that has been filled with the input's own integers.
    fields[0] = view.getInt32(position + offsets[0] + 1)
    for (let i = 1; i < 6; i++) fields[i] = view.getUint8(position + (offsets[i] as number) + 1)
    fields[6] = saved > 0 ? 0 : view.getInt32(position + split + 1)
    const timeMs = joinTime()
    if (timeMs === undefined) return undefined

    this.#fill()
    const rest = saved > 0 ? split + WORD.length : split
    if (!this.#equals(view, position, 0, split) || !this.#equals(view, position - saved, rest, this.#length))
      return undefined
    input.position = position + this.#length - saved
    return new Date(timeMs)
  }

  /** Compares the pattern's bytes `[from, to)`, at least four, with those that are `offset` further on in `view`. */
  #equals(view: DataView, offset: number, from: number, to: number): boolean {
    const own = this.#view
    const last = to - 4
    for (let i = from; i < last; i += 4) if (own.getInt32(i, true) !== view.getInt32(offset + i, true)) return false
    return own.getInt32(last, true) === view.getInt32(offset + last, true)
  }
}

/** The pattern with all atoms as text, as in stored values. */
export const INLINE_DATE: DatePattern = new DatePattern().prepare(() => -1)

// The calendar arithmetic below is several times faster than `Date.UTC` and the getters. It counts years from March,
// so that the leap day comes last, and every five months have 153 days.

const DAY_MS = 86_400_000
const DAYS_IN_400_YEARS = 146_097
/** From 1 March of the year 0 to 1 January 1970. */
const DAYS_TO_EPOCH = 719_468

function daysBeforeYear(year: number): number {
  return year * 365 + (year >> 2) - ((year / 100) | 0) + ((year / 400) | 0)
}

function daysBeforeMonth(sinceMarch: number): number {
  return ((153 * sinceMarch + 2) / 5) | 0
}

/** The days from 1970 to the first of a month. Month 13 is the next January. */
function monthStart(year: number, month: number): number {
  const isEarly = month < 3
  return daysBeforeYear(isEarly ? year - 1 : year) + daysBeforeMonth(isEarly ? month + 9 : month - 3) - DAYS_TO_EPOCH
}

/** Sets `fields` to a time. */
function splitTime(timeMs: number): void {
  const sinceEpoch = Math.floor(timeMs / DAY_MS)
  const ms = (timeMs - sinceEpoch * DAY_MS) | 0
  const days = (sinceEpoch + DAYS_TO_EPOCH) | 0
  // This estimate is the right year or the next one.
  let year = (((days + 2) * 400) / DAYS_IN_400_YEARS) | 0
  if (daysBeforeYear(year) > days) year--
  const dayOfYear = days - daysBeforeYear(year)
  const sinceMarch = ((5 * dayOfYear + 2) / 153) | 0

  fields[0] = sinceMarch < 10 ? year : year + 1
  fields[1] = sinceMarch < 10 ? sinceMarch + 3 : sinceMarch - 9
  fields[2] = dayOfYear - daysBeforeMonth(sinceMarch) + 1
  fields[3] = (ms / 3_600_000) | 0
  fields[4] = ((ms / 60_000) | 0) % 60
  fields[5] = ((ms / 1000) | 0) % 60
  fields[6] = (ms % 1000) * 1000
}

/** Returns the time in `fields`, or undefined if one is out of range. */
function joinTime(): number | undefined {
  const { 0: year, 1: month, 2: day, 3: hour, 4: minute, 5: second, 6: microsecond } = fields
  if (year < MIN_YEAR || year > MAX_YEAR || month < 1 || month > 12 || day < 1) return undefined
  if (hour > 23 || minute > 59 || second > 59 || microsecond < 0 || microsecond > 999_999) return undefined

  const days = monthStart(year, month) + day - 1
  if (day > 28 && days >= monthStart(year, month + 1)) return undefined
  return days * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000 + ((microsecond / 1000) | 0)
}
