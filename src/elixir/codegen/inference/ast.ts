// The expanded Elixir AST in a module's debug info. Macros such as `if`, `|>` and `from` are gone; special forms remain.
//
//     {Name, Meta, Context}   a variable        {Name, Meta, Args}                        a special form or local call
//     {Left, Right}           a pair            {{'.', Meta, [Subject, Name]}, Meta, Args}   a remote call or a field

import { atomName } from '../../../erlang/term/atom.ts'
import { Float, isList, isTuple, type Term } from '../../../erlang/term/term.ts'
import { keywordGet } from '../../client/terms.ts'
import { items, text } from '../forms.ts'

export interface Expression {
  /** A special form such as `case`, a literal's kind, or one of `variable`, `local`, `remote` and `other`. */
  readonly form: string
  /** Identifies a variable, a called function, an atom or an integer. */
  readonly name: string
  /** The first argument of a `remote` is what precedes the dot. */
  readonly args: readonly Expression[]
  /** A `remote` without parentheses, such as `user.name`. */
  readonly isBare?: boolean
}

export interface Clause {
  readonly patterns: readonly Expression[]
  /** Alternatives, as in `when a when b`. */
  readonly guards: readonly Expression[]
  readonly body: Expression
}

const SPECIAL_FORMS = new Set(
  '__block__ {} % %{} <<>> :: = ^ | & -> <- when case cond fn for receive try with'.split(' '),
)

export const expression = (form: string, args: readonly Expression[] = [], name = ''): Expression => ({
  form,
  name,
  args,
})

export const OTHER = expression('other')

function parse(term: Term): Expression {
  if (atomName(term) !== undefined) return expression('atom', [], text(term))
  if (term instanceof Float) return expression('float')
  if (typeof term === 'number') return expression(Number.isInteger(term) ? 'integer' : 'float', [], String(term))
  if (typeof term === 'string') return expression('string')
  if (isList(term)) return expression('list', term.map(parse))
  if (!isTuple(term)) return OTHER
  if (term.length === 2) return expression('{}', items(term).map(parse))

  const [head, meta, rest] = term
  const name = text(head)
  if (!isList(rest)) return expression('variable', [], name === '_' ? name : `${name}@${keywordGet(meta, 'version')}`)
  const args = rest.map(parse)
  if (SPECIAL_FORMS.has(name)) return expression(name, args)
  // The functions that supply default arguments call `super`.
  if (!isTuple(head))
    return expression('local', args, name === 'super' ? text(items(keywordGet(meta, 'super'))[1]) : name)

  const dot = items(head[2])
  const call = expression(dot.length === 2 ? 'remote' : 'other', [parse(dot[0]), ...args], text(dot[1]))
  return { ...call, isBare: keywordGet(meta, 'no_parens') === true }
}

/** `{Meta, Patterns, Guards, Body}` */
export function parseFunctionClause(term: Term): Clause {
  const [, patterns, guards, body] = items(term)
  return { patterns: items(patterns).map(parse), guards: items(guards).map(parse), body: parse(body) }
}

/** A clause whose head may be wrapped in `when`. */
export function toClause(head: readonly Expression[], body: Expression): Clause {
  const guarded = head[0]?.form === 'when' ? head[0].args : undefined
  return { patterns: guarded?.slice(0, -1) ?? head, guards: guarded?.slice(-1) ?? [], body }
}

/** The `head -> body` clauses of a block or an anonymous function. */
export function arms(block: Expression | undefined): Clause[] {
  return block?.args.map(({ args: [head = OTHER, body = OTHER] }) => toClause(head.args, body)) ?? []
}

/** A block such as `do` or `else` of a special form. */
export function blockOf({ args }: Expression, name: string): Expression | undefined {
  return args.at(-1)?.args.find((pair) => pair.args[0]?.name === name)?.args[1]
}

/** The pairs of a map by key. Undefined unless every key is an atom. */
export function atomPairs(pairs: readonly Expression[]): [string, Expression][] | undefined {
  if (!pairs.every(({ form, args }) => form === '{}' && args[0]?.form === 'atom')) return undefined
  return pairs.map(({ args: [key = OTHER, value = OTHER] }) => [key.name, value])
}

export function variablesIn({ form, name, args }: Expression): string[] {
  return form === 'variable' ? [name] : args.flatMap(variablesIn)
}
