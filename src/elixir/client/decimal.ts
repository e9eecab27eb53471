import { atom } from '../../erlang/term/atom.ts'
import { Float, type Term } from '../../erlang/term/term.ts'
import { field, isInteger, structModule, structTerm } from './terms.ts'
import { defineType, type Type } from './type.ts'

const NAN = atom('NaN')
const INFINITY = atom('inf')

/** With more decimal places than this, a number is formatted with an exponent instead of leading zeros. */
const MAX_PLAIN_SCALE = 100

/** The value is `sign * coef * 10 ** exp`. */
type Parts = { readonly sign: number; readonly coef: Term; readonly exp: number }

function parse(text: string): Parts | undefined {
  const sign = text.startsWith('-') ? -1 : 1
  const unsigned = text.replace(/^[+-]/, '')
  if (unsigned === 'NaN') return { sign, coef: NAN, exp: 0 }
  if (unsigned === 'Infinity') return { sign, coef: INFINITY, exp: 0 }

  const [, whole = '', decimals = '', exponent = 0] = /^(\d*)(?:\.(\d*))?(?:e([+-]?\d{1,9}))?$/i.exec(unsigned) ?? []
  if (whole === '' && decimals === '') return undefined
  // Adding 0 turns -0, which would be encoded as a float, into 0.
  return { sign, coef: BigInt(whole + decimals), exp: Number(exponent) - decimals.length + 0 }
}

function formatUnsigned(coef: Term, exp: number): string {
  if (coef === NAN) return 'NaN'
  if (coef === INFINITY) return 'Infinity'
  if (exp === 0) return String(coef)
  if (exp > 0 || exp < -MAX_PLAIN_SCALE) return `${coef}E${exp > 0 ? '+' : ''}${exp}`

  const digits = String(coef).padStart(1 - exp, '0')
  return `${digits.slice(0, exp)}.${digits.slice(exp)}`
}

const isNumber = (term: Term): boolean => typeof term === 'bigint' || Number.isFinite(term) || term instanceof Float

/** `Decimal.t()`: a string such as `'10.50'`, which keeps every digit. */
export const decimal: Type = defineType<string, Term>({
  expected: "a string such as '10.50'",
  accepts: (value) => typeof value === 'string' && parse(value) !== undefined,
  matches(term) {
    if (structModule(term) !== 'Elixir.Decimal') return false
    const coef = field(term, 'coef')
    return (isInteger(coef) || coef === NAN || coef === INFINITY) && Number.isInteger(field(term, 'exp'))
  },
  // Ecto accepts a number for a decimal column, as in `default: 0`, and returns it from a write unchanged.
  tolerates: isNumber,
  encode: (value) => structTerm('Elixir.Decimal', { ...parse(value) }),
  decode(term) {
    const { sign, coef, exp } = isNumber(term)
      ? (parse(String(term instanceof Float ? term.value : term)) as Parts)
      : { sign: field(term, 'sign'), coef: field(term, 'coef'), exp: field(term, 'exp') as number }
    return (sign === -1 ? '-' : '') + formatUnsigned(coef, exp)
  },
})
