import { inspect, types } from 'node:util'
import { describe } from '../../base/errors.ts'
import { defaultLimits } from '../../base/limits.ts'
import { atomName, escapeText, quoteAtom } from './atom.ts'
import { OpaqueValue } from './opaque-value.ts'
import { isBytes, isMap, isPlainObject } from './type-guards.ts'

/** Options of `print`. */
export interface PrintOptions {
  /** How many levels are printed. Deeper ones become `...`. Default and maximum: 2000. */
  readonly depth?: number | undefined
  /** Approximate length limit in characters. The rest becomes `...`. Default: no limit. */
  readonly length?: number | undefined
  /** Spaces of indentation per level, used if the text does not fit on one line. Default 0: always one line. */
  readonly indent?: number | undefined
  /** Characters per line, if `indent` is set. Default 80. */
  readonly width?: number | undefined
}

/** Like `print`, for any value. */
export function printValue(value: unknown, options: PrintOptions = {}): string {
  const pieces = new Printer(options).run(value)
  if (options.indent === undefined || options.indent <= 0) return pieces.map(({ text }) => text).join('')
  return wrapLines(pieces, options.width ?? 80, options.indent)
}

const ELLIPSIS = '...'

/** Prints a container's contents. It yields each nested container, which must be printed before it continues. */
type Container = Generator<Container, undefined>

/** Walks a value without recursion, so that printing works even if little stack is left. */
class Printer {
  readonly #depth: number
  readonly #limit: number
  readonly #pieces: Piece[] = []
  /** The containers that enclose the current value, to detect cycles. */
  readonly #ancestors = new Set<unknown>()
  /** Characters printed so far. */
  #length = 0

  constructor({ depth, length }: PrintOptions) {
    this.#depth = Math.min(depth ?? defaultLimits.termDepth, defaultLimits.termDepth)
    this.#limit = length ?? Number.POSITIVE_INFINITY
  }

  run(term: unknown): readonly Piece[] {
    const root = this.#value(term)
    const stack = root === undefined ? [] : [root]
    for (let container = stack.at(-1); container !== undefined; container = stack.at(-1)) {
      const nested = container.next().value
      if (nested === undefined) stack.pop()
      else stack.push(nested)
    }
    return this.#pieces
  }

  #add(piece: Piece): void {
    this.#pieces.push(piece)
    this.#length += piece.text.length
  }

  #text(text: string): void {
    this.#add({ kind: 'text', text })
  }

  /** Prints a simple value, or returns the container to print. */
  #value(value: unknown): Container | undefined {
    const shape = this.#shape(value)
    if (typeof shape === 'string') this.#text(this.#truncate(shape))
    else if (this.#ancestors.has(value)) this.#text('#Circular')
    else if (this.#ancestors.size >= this.#depth) this.#text(ELLIPSIS)
    else return this.#container(value, shape)
    return undefined
  }

  *#container(value: unknown, shape: Shape): Container {
    const start = this.#length
    const open = { kind: 'open' as const, text: shape.open, length: 0, leaves: true }
    this.#ancestors.add(value)
    this.#add(open)

    let isFirst = true
    for (const [separator, part] of shape.parts) {
      const followsKey = separator === ' => ' || separator === ' = '
      if (!isFirst) this.#add({ kind: followsKey ? 'text' : 'break', text: separator })
      isFirst = false
      if (followsKey) open.leaves = false
      if (this.#length >= this.#limit) {
        this.#text(ELLIPSIS)
        break
      }

      const nested = this.#value(part)
      if (nested === undefined) continue
      open.leaves = false
      yield nested
    }

    this.#ancestors.delete(value)
    this.#add({ kind: 'close', text: shape.close })
    open.length = this.#length - start
  }

  #shape(value: unknown): string | Shape {
    const name = atomName(value)
    if (name !== undefined) return quoteAtom(name)
    switch (typeof value) {
      case 'number':
        if (!Number.isFinite(value)) return `#Number<${value}>`
        return Number.isSafeInteger(value) && !Object.is(value, -0) ? String(value) : floatText(value)
      case 'bigint':
        return String(value)
      case 'string':
        return this.#string(value)
      case 'object':
        return this.#object(value as object)
      default:
        return notATerm(value)
    }
  }

  #object(value: object): string | Shape {
    if (isPrintable(value)) return value[printed]()
    if (isBytes(value)) return this.#bytes(value)
    if (Array.isArray(value)) return { open: '[', close: ']', parts: commaSeparated(value) }
    if (isMap(value)) return { open: '#{', close: '}', parts: paired(value, ' => ') }
    if (!isPlainObject(value)) return builtInShape(value) ?? notATerm(value)
    return { open: '#{', close: '}', parts: paired(properties(value), ' => ') }
  }

  /** Characters left until the limit. */
  get #remaining(): number {
    return Math.max(0, this.#limit - this.#length)
  }

  #string(value: string): string {
    // Don't cut a surrogate pair in half.
    const text =
      value.length > this.#remaining ? value.slice(0, this.#remaining).replace(/[\ud800-\udbff]$/, '') : value
    if (!text.isWellFormed()) return notATerm(value)
    const more = text.length < value.length ? ELLIPSIS : ''
    if (text === '') return `<<${more}>>`
    // Erlang's scanner rejects these two code points, even escaped.
    if (/[\uFFFE\uFFFF]/.test(text)) return this.#bytes(Buffer.from(value, 'utf8'))
    const kind = /[^\0-\x7f]/.test(text) ? '/utf8' : ''
    return `<<"${escapeText(text, '"')}"${kind}${more}>>`
  }

  #bytes(bytes: Uint8Array): string {
    // A byte takes at most four characters.
    const shown = bytes.length * 4 > this.#remaining ? Math.floor(this.#remaining / 4) : bytes.length
    if (shown === bytes.length) return `<<${bytes.join(',')}>>`
    return `<<${[...bytes.subarray(0, shown), ELLIPSIS].join(',')}>>`
  }

  /** Shortens text that is far over the limit. Strings and bytes were already cut at a suitable place. */
  #truncate(text: string): string {
    return text.length > this.#remaining + 40 ? `${text.slice(0, this.#remaining).toWellFormed()}${ELLIPSIS}` : text
  }
}

function* properties(value: object): Iterable<[Verbatim, unknown]> {
  for (const name of Object.keys(value)) yield [new Verbatim(quoteAtom(name)), (value as Record<string, unknown>)[name]]
}

/** The JavaScript built-ins that can be sent. Like pids, they have no syntax in Erlang. */
function builtInShape(value: object): string | Shape | undefined {
  if (value instanceof OpaqueValue) {
    return { open: `#${quoteAtom(value.type)}<`, close: '>', parts: commaSeparated([value.value]) }
  }
  if (types.isSet(value)) return { open: '#Set<[', close: ']>', parts: commaSeparated(value) }
  if (types.isDate(value)) return `#Date<${value.toJSON() ?? 'invalid'}>`
  if (types.isRegExp(value)) return `#RegExp<${String(value)}>`
  if (value instanceof URL) return `#URL<${value.href}>`
  if (value instanceof Error) return `#Error<${escapeText(String(value), '>')}>`
  if (!ArrayBuffer.isView(value) && !types.isArrayBuffer(value)) return undefined
  return `#${value.constructor.name}<${value.byteLength} bytes>`
}

/** A placeholder for values that `encode` rejects. It is deliberately not valid Erlang. */
function notATerm(value: unknown): string {
  return `#NotATerm<${describe(value)}>`
}

/**
 * Formats a finite number as an Erlang float: always with a decimal point, and with the fewest digits that read back to
 * the same number. Uses the shorter of `1.0e10` and `10000000000.0`, and always the first form from 2^53 on, like
 * `io_lib:format("~p")`.
 */
export function floatText(value: number): string {
  if (value < 0 || Object.is(value, -0)) return `-${floatText(-value)}`
  if (value === 0) return '0.0'

  const [mantissa, power] = value.toExponential().split('e') as [string, string]
  const digits = mantissa.replace('.', '')
  const exponent = Number(power)
  const scientific = `${digits[0]}.${digits.slice(1) || '0'}e${exponent}`
  if (value >= 2 ** 53) return scientific
  const plain = positional(digits, exponent)
  return plain.length <= scientific.length ? plain : scientific
}

/** Formats 0.d₁d₂d₃ × 10^(exponent + 1) without an exponent. */
function positional(digits: string, exponent: number): string {
  if (exponent < 0) return `0.${'0'.repeat(-exponent - 1)}${digits}`
  const whole = digits.slice(0, exponent + 1).padEnd(exponent + 1, '0')
  return `${whole}.${digits.slice(exponent + 1) || '0'}`
}

/**
 * A piece of output. An opening bracket records the length of its container on one line, and whether the container
 * holds only simple values (`leaves`).
 */
type Piece =
  | { readonly kind: 'open'; readonly text: string; length: number; leaves: boolean }
  /** A `break` is a comma or a bar, after which a line may break. */
  | { readonly kind: 'text' | 'break' | 'close'; readonly text: string }

interface Level {
  readonly indent: number
  /** Whether this level is broken into lines. */
  readonly broken: boolean
  /** Whether it contains only simple values. These share lines. */
  readonly packed: boolean
}

/**
 * Breaks the output into lines of at most `width` characters where possible, indenting each level by `step` more
 * spaces. A single pass, following Oppen ("Prettyprinting", 1980): brackets that do not fit on the rest of the line are
 * broken, outer ones first.
 */
function wrapLines(pieces: readonly Piece[], width: number, step: number): string {
  const levels: Level[] = []
  let level: Level = { indent: 0, broken: false, packed: false }
  let out = ''
  let column = 0

  const newLine = (indent: number) => {
    out += `\n${' '.repeat(indent)}`
    column = indent
  }

  for (const [i, piece] of pieces.entries()) {
    if (piece.kind === 'close') {
      const { broken } = level
      level = levels.pop() as Level
      if (broken) newLine(level.indent)
    }

    out += piece.text
    column += piece.text.length

    if (piece.kind === 'open') {
      // Leave one column for a trailing comma.
      const fits = column - piece.text.length + piece.length < width
      const whole = (levels.length > 0 && !level.broken) || fits || pieces[i + 1]?.kind === 'close'
      levels.push(level)
      level = { indent: level.indent + (whole ? 0 : step), broken: !whole, packed: piece.leaves }
      if (level.broken) newLine(level.indent)
    } else if (piece.kind === 'break' && level.broken) {
      const next = pieces[i + 1]?.text.length ?? 0
      if (level.packed && column + 1 + next < width) {
        out += ' '
        column++
      } else {
        newLine(level.indent)
      }
    }
  }
  return out
}

/** Describes a container for the printer: its brackets and its parts. */
export interface Shape {
  readonly open: string
  readonly close: string
  /** Each part with the separator before it. The first separator is not printed. */
  readonly parts: Iterable<readonly [separator: Separator, value: unknown]>
}

/** A line may break after a comma or before a bar, but not between a key and its value. */
export type Separator = ',' | '|' | ' => ' | ' = '

/** The method by which a term's class defines its printed form: text, or parts. */
export const printed = Symbol('tsunagi.printed')

/** A value with its own printed form. */
export interface Printable {
  [printed](): string | Shape
}

/** Base class for term objects. `toString` and `inspect` format them as `print` does. */
export abstract class TermObject implements Printable {
  abstract [printed](): string | Shape

  toString(): string {
    return printValue(this)
  }

  [inspect.custom](): string {
    return this.toString()
  }
}

function isPrintable(value: object): value is Printable {
  return typeof (value as Partial<Printable>)[printed] === 'function'
}

/** Text that is printed as it is, such as a field name. */
export class Verbatim implements Printable {
  readonly #text: string

  constructor(text: string) {
    this.#text = text
  }

  [printed](): string {
    return this.#text
  }
}

/** The parts of a list or tuple. */
export function* commaSeparated(elements: Iterable<unknown>): Iterable<[Separator, unknown]> {
  for (const element of elements) yield [',', element]
}

/** The parts of a map or record. */
export function* paired(
  pairs: Iterable<readonly [unknown, unknown]>,
  between: ' => ' | ' = ',
): Iterable<[Separator, unknown]> {
  for (const [key, value] of pairs) {
    yield [',', key]
    yield [between, value]
  }
}
