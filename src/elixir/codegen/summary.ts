// Tells the user what a generated client leaves `unknown`, and which specs to write or correct.
import { getOrAdd } from '../../base/maps.ts'
import { moduleAlias } from '../client/names.ts'
import { compareText, type ModuleApi, type Signature } from './shape.ts'
import { containsUnknown } from './type-printer.ts'

const MAX_SUGGESTIONS = 3

/** The entries of each list in the short report, which must fit on a screen of 24 lines. */
const MAX_ENTRIES = 5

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

/** The lines of the report. It is empty if every function has a result type and no spec is wrong. */
export function summarize(apis: readonly ModuleApi[], { verbose = false } = {}): string[] {
  const section = (heading: string, entries: readonly string[]): string[] => {
    const shown = verbose ? [...entries] : entries.slice(0, MAX_ENTRIES)
    if (shown.length < entries.length) shown.push(`and ${entries.length - shown.length} more (--verbose lists them)`)
    return entries.length === 0 ? [] : [heading, ...shown.map((entry) => `  ${entry}`)]
  }

  const functions = [...signaturesByFunction(apis)]
  const untyped = functions
    .filter(([, all]) => all.some((it) => containsUnknown(it.result, 'result')))
    .map(([id]) => id)
  // A function's last signature is its most general one.
  const parameters = functions.flatMap(([, all]) => all.at(-1)?.parameters ?? [])
  const typedParameters = parameters.filter((it) => !containsUnknown(it.shape, 'argument'))
  const totals =
    `${typedParameters.length} of ${parameters.length} parameters and ` +
    `${functions.length - untyped.length} of ${functions.length} results have a type without unknown.`

  return [
    ...section(
      'These functions seem to return something that their @spec leaves out:',
      apis.flatMap((api) => api.contradictions),
    ),
    ...section('The results of these functions are unknown, in whole or in part:', untyped),
    ...section('A @spec for one of these functions would help the most:', suggestions(apis)),
    ...(untyped.length > 0 ? [totals] : []),
  ]
}
