// Tells the user what a generated client leaves `unknown`, and which specs to write.
import { moduleAlias } from '../client/names.ts'
import { compareText, type ModuleApi } from './shape.ts'
import { containsUnknown } from './type-printer.ts'

const MAX_SUGGESTIONS = 3

/** The entries of each list in the short report, which must fit on a screen of 24 lines. */
const MAX_ENTRIES = 5

/** The functions of a module that have `unknown` in a result, as `Module.name/arity`. */
function untypedFunctions({ module, functions }: ModuleApi): string[] {
  const ids = [...functions].flatMap(([name, signatures]) =>
    signatures.filter((it) => containsUnknown(it.result)).map((it) => `${moduleAlias(module)}.${name}/${it.arity}`),
  )
  return [...new Set(ids)]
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

/** The lines of the report. It is empty if every result is fully typed. */
export function summarize(apis: readonly ModuleApi[], { verbose = false } = {}): string[] {
  const section = (heading: string, entries: readonly string[]): string[] => {
    const shown = verbose ? [...entries] : entries.slice(0, MAX_ENTRIES)
    if (shown.length < entries.length) shown.push(`and ${entries.length - shown.length} more (--verbose lists them)`)
    return entries.length === 0 ? [] : [heading, ...shown.map((entry) => `  ${entry}`)]
  }

  return [
    ...section('The results of these functions are unknown, in whole or in part:', apis.flatMap(untypedFunctions)),
    ...section('A @spec for one of these functions would help the most:', suggestions(apis)),
  ]
}
