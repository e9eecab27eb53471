// Compares the params of a call with its structs. The client cannot know what the function does with either, so a match
// never rejects the call.
import { getOrAdd } from '../../base/maps.ts'
import { warnOnce } from '../../base/options.ts'
import { atomName } from '../../erlang/term/atom.ts'
import { entries, isTuple, type Term } from '../../erlang/term/term.ts'
import { toSnakeCase } from './names.ts'
import { dataFields, isBareMap, structModule } from './terms.ts'

/** The values in maps and keyword lists by their keys, at any depth, but not inside structs. */
export function paramsIn(term: Term, found = new Map<string, Term[]>()): Map<string, Term[]> {
  const pairs = isBareMap(term) ? entries(term) : isTuple(term) && term.length === 2 ? [term] : undefined
  if (pairs === undefined && Array.isArray(term)) for (const item of term) paramsIn(item, found)
  for (const [key, value] of pairs ?? []) {
    const name = typeof key === 'string' ? key : atomName(key)
    if (name !== undefined) getOrAdd(found, name, () => []).push(value)
    paramsIn(value, found)
  }
  return found
}

function* fieldsOfStructs(term: Term): Generator<Map<string, Term>> {
  const fields = structModule(term) === undefined ? undefined : dataFields(term)
  if (fields !== undefined) yield fields
  for (const item of fields?.values() ?? (Array.isArray(term) ? term : [])) yield* fieldsOfStructs(item)
}

/** Whether a key in a struct's data, such as `darkMode`, is sent back as `dark_mode` in another argument. */
function renamesStoredKey(args: readonly Term[]): boolean {
  const given = args.length > 1 ? paramsIn(args) : undefined
  if (!given?.size) return false

  return [...fieldsOfStructs(args)].some((fields) => {
    const stored = paramsIn([...fields.values()])
    const renamed = [...stored.keys()].filter((key) => !given.has(key)).map(toSnakeCase)
    return renamed.some((key) => given.has(key) && !stored.has(key) && !fields.has(key))
  })
}

/** Warns once per function if keys that may be data were renamed. The keys are not shown, because they may be secrets. */
export function warnOfRenamedKeys(called: string, args: readonly Term[], hasRenamedKeys: boolean): void {
  if (!hasRenamedKeys && !renamesStoredKey(args)) return
  warnOnce(
    `an argument of ${called} has no schema, and its camelCase keys were sent in snake_case. Pass a Map to keep ` +
      'their spelling. If the function expects snake_case, write the keys that way',
    'TSUNAGI_RENAMED_KEY',
  )
}
