// The types that have a JavaScript counterpart, whatever their definition is.
import { NIL, type ScalarName, type Shape, scalar, TERM, union } from './shape.ts'

type Build = (args: readonly Shape[]) => Shape

function scalars(names: Partial<Record<ScalarName, string>>): [string, Build][] {
  return Object.entries(names).flatMap(([name, types]) =>
    types.split(' ').map((type): [string, Build] => [type, () => scalar(name as ScalarName)]),
  )
}

const BITSTRING: Shape = { kind: 'scalar', name: 'binary', form: 'bitstring' }
const NAME: Shape = { kind: 'scalar', name: 'atom', form: 'name' }

const keyword: Build = ([value = TERM]) => ({ kind: 'keyword', fields: [], rest: value })

/** Built-in types without parts. Those that are missing are treated as `term()`. */
export const BUILT_IN_TYPES: ReadonlyMap<string, Build> = new Map([
  ...scalars({
    atom: 'atom',
    binary: 'binary nonempty_binary',
    boolean: 'boolean bool',
    charlist: 'string nonempty_string',
    float: 'float',
    fun: 'fun function',
    integer: 'integer pos_integer neg_integer non_neg_integer range arity byte char',
    iodata: 'iodata',
    never: 'none no_return',
    number: 'number',
    pid: 'pid',
    port: 'port',
    reference: 'reference',
  }),
  ['bitstring', () => BITSTRING],
  ['nonempty_bitstring', () => BITSTRING],
  ['module', () => NAME],
  ['node', () => NAME],
  ['identifier', () => union([scalar('pid'), scalar('port'), scalar('reference')])],
  ['mfa', () => ({ kind: 'tuple', items: [NAME, NAME, scalar('integer')] })],
  ['nil', () => ({ kind: 'list', items: [scalar('never')] })],
  ['timeout', () => union([scalar('integer'), { kind: 'literal', atom: 'infinity' }])],
])

/** Named types, as Elixir writes them. */
export const KNOWN_TYPES: ReadonlyMap<string, Build> = new Map([
  ...scalars({
    changeset: 'Ecto.Changeset.t',
    chardata: 'IO.chardata :unicode.chardata',
    charlist: ':elixir.charlist :elixir.nonempty_charlist',
    date: 'Date.t Calendar.date',
    decimal: 'Decimal.t',
    exception: 'Exception.t',
    range: 'Range.t',
    string: 'String.t Ecto.UUID.t :unicode.unicode_binary',
    uri: 'URI.t',
  }),
  [':elixir.as_boolean', ([value = TERM]) => union([value, scalar('boolean'), NIL])],
  [':elixir.keyword', keyword],
  ['Calendar.datetime', () => ({ kind: 'dateTime' })],
  ['Calendar.naive_datetime', () => ({ kind: 'naiveDateTime' })],
  ['Calendar.time', () => ({ kind: 'time' })],
  ['DateTime.t', () => ({ kind: 'dateTime' })],
  ['Keyword.t', keyword],
  ['MapSet.t', ([item = TERM]) => ({ kind: 'set', items: [item] })],
  ['NaiveDateTime.t', () => ({ kind: 'naiveDateTime' })],
  ['Time.t', () => ({ kind: 'time' })],
])
