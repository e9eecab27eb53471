// Tells the user what a generated client leaves `unknown`, and which specs to write.
import { getOrAdd } from '../../base/maps.ts'
import { moduleAlias } from '../client/names.ts'
import { compareText, isScalar, type ModuleApi, type Shape, type Signature } from './shape.ts'
import { containsUnknown } from './type-printer.ts'

const MAX_SUGGESTIONS = 3

/** The entries of each list in the short report, which must fit on a screen of 24 lines. */
const MAX_ENTRIES = 5
const MAX_SCHEMALESS_ENTRIES = 2

/** The signatures of each function, by `Module.name/arity`. */
function signaturesByFunction(apis: readonly ModuleApi[]): Map<string, Signature[]> {
  const found = new Map<string, Signature[]>()
  for (const { module, functions } of apis) {
    for (const [name, signatures] of functions)
      for (const it of signatures) getOrAdd(found, `${moduleAlias(module)}.${name}/${it.arity}`, () => []).push(it)
  }
  return found
}

/** The functions without a spec whose unknown results reach the most functions that have no result type. */
function suggestions(apis: readonly ModuleApi[]): string[] {
  const counts = new Map<string, number>()
  for (const callee of apis.flatMap((api) => api.untypedCallees)) counts.set(callee, (counts.get(callee) ?? 0) + 1)
  return [...counts]
    .filter(([, count]) => count > 1)
    .sort(([a, first], [b, second]) => second - first || compareText(a, b))
    .slice(0, MAX_SUGGESTIONS)
    .map(([callee, count]) => `${callee} (called by ${count} of them)`)
}

/** Whether a parameter takes an object whose keys no type describes, so that the client rejects camelCase ones. */
function lacksSchema(shape: Shape, seen = new Set<Shape>()): boolean {
  if (seen.has(shape)) return false
  seen.add(shape)
  if (shape.kind === 'params') return shape.items.length === 0
  if (shape.kind === 'object')
    return shape.fields.length === 0 && shape.rest !== undefined && isScalar(shape.rest, 'term')
  if (shape.kind === 'reference') return shape.target.shape !== undefined && lacksSchema(shape.target.shape, seen)
  if (shape.kind === 'union' || shape.kind === 'list') return shape.items.some((item) => lacksSchema(item, seen))
  return shape.kind === 'variable' || isScalar(shape, 'term') || isScalar(shape, 'other')
}

/** The lines of the report. It is empty if every function is fully typed. */
export function summarize(apis: readonly ModuleApi[], { verbose = false } = {}): string[] {
  const section = (heading: string, entries: readonly string[], limit = MAX_ENTRIES): string[] => {
    const shown = verbose ? [...entries] : entries.slice(0, limit)
    if (shown.length < entries.length) shown.push(`and ${entries.length - shown.length} more (--verbose lists them)`)
    return entries.length === 0 ? [] : [heading, ...shown.map((entry) => `  ${entry}`)]
  }

  const functions = [...signaturesByFunction(apis)]
  const untyped = functions
    .filter(([, all]) => all.some((it) => containsUnknown(it.result, 'result')))
    .map(([id]) => id)
  // A function's last signature is its most general one.
  const parameters = functions.flatMap(([, all]) => all.at(-1)?.parameters ?? [])
  const schemaless = functions.flatMap(([id, all]) => {
    const names = (all.at(-1)?.parameters ?? []).filter((it) => lacksSchema(it.shape)).map((it) => it.name)
    return names.length === 0 ? [] : [`${id}: ${names.join(', ')}`]
  })
  const typedParameters = parameters.filter((it) => !containsUnknown(it.shape, 'argument'))
  const totals =
    `${typedParameters.length} of ${parameters.length} parameters and ` +
    `${functions.length - untyped.length} of ${functions.length} results have a type without unknown.`

  return [
    ...section('The results of these functions are unknown, in whole or in part:', untyped),
    ...section(
      'These parameters have no schema, so an object with camelCase keys needs params() or a Map:',
      schemaless,
      MAX_SCHEMALESS_ENTRIES,
    ),
    ...section('A @spec for one of these functions would help the most:', suggestions(apis)),
    ...(untyped.length > 0 ? [totals] : []),
  ]
}
