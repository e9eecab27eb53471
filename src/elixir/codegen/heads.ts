// Reads the names and defaults of parameters from a function's head.
import type { Term } from '../../erlang/term/term.ts'
import type { AbstractForm } from './forms.ts'
import { type Expression, parseFunctionClause } from './inference/ast.ts'

/** The source of a parameter's default: `[]` for `opts \\ []`. */
export function defaultOf(head: string | undefined): string | undefined {
  return head?.split(' \\\\ ')[1]
}

/** Where a function's head has a pattern, Elixir makes up a name such as `arg1` or `map`. The spec may know better. */
export function parameterName(head: string, form: AbstractForm | undefined): string | undefined {
  if (form?.kind === 'labelled') return form.label
  const name = /^_?([a-z]\w*)(?=$| \\\\)/.exec(head)?.[1]
  if (name !== undefined && !/^(arg|map|list)\d*$/.test(name)) return name
  if (form?.kind === 'variable' || (form?.kind === 'named' && form.name !== 't')) return form.name
  return name
}

/** The parameters in a function head such as `find(id, opts \\ [a: 1, b: ","])`. */
export function splitHead(head: string): string[] {
  const parameters = ['']
  let depth = 0
  // Strings and character literals are single tokens, because they can contain brackets and commas.
  for (const [token] of head
    .slice(head.indexOf('(') + 1, -1)
    .matchAll(/"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|(?<!\w)\?\\?.|./gs)) {
    if ('([{'.includes(token)) depth++
    if (')]}'.includes(token)) depth--
    if (token === ',' && depth === 0) parameters.push('')
    else parameters[parameters.length - 1] += token
  }
  return parameters.map((parameter) => parameter.trim())
}

/** `user` for `_user`, `%{id: _} = user` or `%User{}`, and `id` for `{:ok, id}`. */
function patternName({ form, name, args }: Expression, looksInside: boolean): string | undefined {
  if (form === 'variable') return /^_?([a-z]\w*)@/.exec(name)?.[1]
  if (form === '=') return args.map((it) => patternName(it, looksInside)).find((it) => it !== undefined)
  if (!looksInside) return undefined
  if (form === '%') return args[0]?.form === 'atom' ? args[0].name.split('.').at(-1) : undefined
  return form === '{}' && args.length === 2 && args[0]?.form === 'atom'
    ? patternName(args[1] as Expression, true)
    : undefined
}

/** A name for a parameter from the patterns of a function's clauses. A variable for the whole value wins. */
export function nameFromPatterns(clauses: readonly Term[], position: number): string | undefined {
  const patterns = clauses.flatMap((clause) => parseFunctionClause(clause).patterns[position] ?? [])
  return [false, true].flatMap((looksInside) => patterns.flatMap((it) => patternName(it, looksInside) ?? []))[0]
}
