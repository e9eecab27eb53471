// Tells the user what a generated client leaves `unknown`, and which specs to write or correct.
import { moduleAlias } from '../client/names.ts'
import { compareText, isScalar, type ModuleApi, type Shape } from './shape.ts'

const MAX_SUGGESTIONS = 3

function countTyped(shapes: readonly Shape[]): string {
  return `${shapes.filter((shape) => !isScalar(shape, 'term')).length} of ${shapes.length}`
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
export function summarize(apis: readonly ModuleApi[], infer: boolean): string[] {
  const section = (heading: string, entries: readonly string[]): string[] =>
    entries.length === 0 ? [] : [heading, ...entries.map((entry) => `  ${entry}`)]
  const unspecified = apis.flatMap((api) => api.unspecified.map((name) => `${moduleAlias(api.module)}.${name}`))
  const outcome = infer ? 'and their results could not be inferred' : 'so their types are unknown'
  // A function's last signature is its most general one.
  const signatures = apis.flatMap((api) => [...api.functions.values()].flatMap((all) => all.slice(-1)))
  const parameters = countTyped(signatures.flatMap((it) => it.parameters.map(({ shape }) => shape)))
  const results = countTyped(signatures.map((it) => it.result))

  return [
    ...section(
      'These functions seem to return something that their @spec leaves out:',
      apis.flatMap((api) => api.contradictions),
    ),
    ...section(`These functions have no @spec, ${outcome}:`, unspecified),
    ...section('A @spec for one of these functions would help the most:', suggestions(apis)),
    ...(infer && unspecified.length > 0 ? [`${parameters} parameters and ${results} results have a type.`] : []),
  ]
}
