// A generated client can be older than the application, and a client without specs knows no schema at all. Where
// neither a declared type nor the received term vouches for a field's value, the running node decides. Its questions
// contain no atom that came from the value, because the BEAM would create that atom on arrival.
import { types } from 'node:util'
import { atom, atomName, isAtom } from '../../erlang/term/atom.ts'
import { entries, isMapLike, isTuple, type Term } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { date, dateTime, naiveDateTime, time } from './calendar.ts'
import { list, record } from './collections.ts'
import { decimal } from './decimal.ts'
import { isCopy } from './defaults.ts'
import { json } from './params.ts'
import { type CallElixir, hasAtoms, isColumn } from './record-meta.ts'
import { float, literal, string } from './scalars.ts'
import { field, isRawTerm, tuplesIn } from './terms.ts'
import type { Type } from './type.ts'
import { nullable } from './unions.ts'

/** The Ecto types whose JavaScript values could also stand for another term. */
const COLUMN_TYPES = new Map<string | undefined, Type>([
  ['date', date],
  ['decimal', decimal],
  ['float', float],
  ['map', record(string, json)],
  ['naive_datetime', naiveDateTime('second')],
  ['naive_datetime_usec', naiveDateTime('microsecond')],
  ['string', string],
  ['time', time('second')],
  ['time_usec', time('microsecond')],
  ['utc_datetime', dateTime('second')],
  ['utc_datetime_usec', dateTime('microsecond')],
])

interface Column {
  readonly type: Type
  /** Whether the column holds one or more values of an `Ecto.Enum`. */
  readonly isEnum: boolean
}

function toColumn(reflection: Term): Column | undefined {
  if (!isTuple(reflection)) {
    const type = COLUMN_TYPES.get(atomName(reflection))
    return type && { type, isEnum: false }
  }

  const [tag, inner] = reflection
  if (atomName(tag) === 'parameterized') {
    // `{:parameterized, {module, params}}` since Ecto 3.12, and `{:parameterized, module, params}` before.
    const [module, params] = isTuple(inner) ? inner : [inner, reflection[2]]
    if (atomName(module) !== 'Elixir.Ecto.Enum') return undefined
    return { type: literal(...tuplesIn(field(params, 'mappings')).map(([name]) => String(name))), isEnum: true }
  }

  const { type = json, isEnum = false } = toColumn(inner) ?? {}
  if (atomName(tag) === 'map') return { type: record(string, nullable(type)), isEnum }
  return type === json ? undefined : { type: list(nullable(type)), isEnum }
}

/** Undefined unless the module is an Ecto schema, and the field is a column that needs a conversion. */
export async function fetchColumn(module: string, key: string, call: CallElixir): Promise<Column | undefined> {
  if (!(await isColumn(module, key, call))) return undefined
  return toColumn(await call(module, '__schema__', [atom('type'), atom(key)]))
}

/** Nested copies are skipped, because their fields are checked separately. */
function atomsIn(term: Term, found = new Set<string>()): Set<string> {
  if (isAtom(term)) found.add(term.name)
  else if (Array.isArray(term)) for (const item of term) atomsIn(item, found)
  else if (isMapLike(term) && !isCopy(term)) for (const pair of entries(term)) atomsIn(pair, found)
  return found
}

/** The atoms that the program has spelled out in a value, with `atom()` or a helper. */
function explicitAtoms(value: unknown, found: Set<string>): Set<string> {
  if (isRawTerm(value)) return atomsIn(value as Term, found)
  const isCollection = Array.isArray(value) || types.isMap(value) || types.isSet(value)
  const items = isCollection ? (value as Iterable<unknown>) : isPlainObject(value) ? Object.values(value) : []
  for (const item of items) explicitAtoms(item, found)
  return found
}

/** Whether converting `value` to `term`, in place of `received`, has turned a string or a key into an atom that the node lacks. */
export async function createsAtoms(value: unknown, term: Term, received: Term, call: CallElixir): Promise<boolean> {
  const known = explicitAtoms(value, atomsIn(received))
  const added = [...atomsIn(term)].filter((name) => !known.has(name))
  return !(await hasAtoms(added, call))
}
