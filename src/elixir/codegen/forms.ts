// Erlang's abstract format for types, which Elixir's typespecs compile to. Source: ERTS, "The Abstract Format".
//
//     {type, Anno, Name, Args | any}       {user_type, Anno, Name, Args}      {var, Anno, Name}
//     {remote_type, Anno, [Mod, Name, Args]}      {ann_type, Anno, [Var, Type]}      {atom, Anno, Atom}
import { atomName } from '../../erlang/term/atom.ts'
import { isList, isTuple, type Term } from '../../erlang/term/term.ts'

export type AbstractForm =
  | { readonly kind: 'atom' | 'variable'; readonly name: string }
  /** `args` is undefined for `map()` and `tuple()`. */
  | { readonly kind: 'builtin'; readonly name: string; readonly args: readonly AbstractForm[] | undefined }
  | { readonly kind: 'named'; readonly module: string; readonly name: string; readonly args: readonly AbstractForm[] }
  /** `label :: type`. */
  | { readonly kind: 'labelled'; readonly label: string; readonly type: AbstractForm }

/** One clause of a spec. */
export interface ClauseForm {
  readonly parameters: readonly AbstractForm[]
  readonly result: AbstractForm
  /** The types of the variables in the `when` guard. */
  readonly guards: ReadonlyMap<string, AbstractForm>
}

/** The elements of a list or a tuple, and nothing for other terms. */
export function items(term: Term): readonly Term[] {
  return isList(term) || isTuple(term) ? Array.from(term) : []
}

/** The text of an atom, and '' for other terms. */
export function text(term: Term): string {
  return atomName(term) ?? ''
}

const builtin = (name: string): AbstractForm => ({ kind: 'builtin', name, args: [] })

/** Whether a form is an integer or a range that goes beyond JavaScript's safe integers. */
export function isBigInteger(form: AbstractForm): boolean {
  if (form.kind !== 'builtin') return false
  return form.name === 'big_integer' || (form.name === 'range' && (form.args ?? []).some(isBigInteger))
}

/** @param module the module that contains the form, which local type names refer to */
export function parseForm(term: Term, module: string): AbstractForm {
  const [tag, , first, second] = items(term)
  const parseAll = (list: Term): AbstractForm[] => items(list).map((item) => parseForm(item, module))

  switch (text(tag)) {
    case 'atom':
      return { kind: 'atom', name: text(first) }
    case 'var':
      return text(first) === '_' ? builtin('term') : { kind: 'variable', name: text(first) }
    case 'integer':
    case 'char':
      return builtin(typeof first === 'bigint' ? 'big_integer' : 'integer')
    case 'op':
      return builtin(isBigInteger(parseForm(second, module)) ? 'big_integer' : 'integer')
    case 'type':
      return { kind: 'builtin', name: text(first), args: isList(second) ? parseAll(second) : undefined }
    case 'user_type':
      return { kind: 'named', module, name: text(first), args: parseAll(second) }
    case 'remote_type': {
      const [remote, name, args] = items(first)
      return { kind: 'named', module: text(items(remote)[2]), name: text(items(name)[2]), args: parseAll(args) }
    }
    case 'ann_type': {
      const [label, type] = items(first)
      return { kind: 'labelled', label: text(items(label)[2]), type: parseForm(type, module) }
    }
    case 'paren_type':
      return parseForm(items(first)[0], module)
    default:
      return builtin('term')
  }
}

/**
 *     {type, Anno, 'fun', [{type, Anno, product, Parameters}, Result]}
 *     {type, Anno, bounded_fun, [Fun, [{type, Anno, constraint, [IsSubtype, [Var, Type]]}]]}
 */
export function parseClause(term: Term, module: string): ClauseForm {
  const [, , name, parts] = items(term)
  const [first, second] = items(parts)
  if (text(name) !== 'bounded_fun') {
    const parameters = items(items(first)[3]).map((parameter) => parseForm(parameter, module))
    return { parameters, result: parseForm(second, module), guards: new Map() }
  }

  const guards = items(second).map((constraint) => {
    const [variable, type] = items(items(items(constraint)[3])[1])
    return [text(items(variable)[2]), parseForm(type, module)] as const
  })
  return { ...parseClause(first, module), guards: new Map(guards) }
}
