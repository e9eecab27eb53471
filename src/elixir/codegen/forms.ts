// Erlang's abstract format for types, which Elixir's typespecs compile to. Source: ERTS, "The Abstract Format".
//
//     {type, Anno, Name, Args | any}       {user_type, Anno, Name, Args}      {var, Anno, Name}
//     {remote_type, Anno, [Mod, Name, Args]}      {ann_type, Anno, [Var, Type]}      {atom, Anno, Atom}
import { atomName } from '../../erlang/term/atom.ts'
import { isList, isTuple, type Term } from '../../erlang/term/term.ts'

export type AbstractForm =
  /** `isAbsent` marks `undefined` in an Erlang module, where it has the role of Elixir's nil. */
  | { readonly kind: 'atom'; readonly name: string; readonly isAbsent?: boolean }
  | { readonly kind: 'variable'; readonly name: string }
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

const ABSENT: AbstractForm = { kind: 'atom', name: 'undefined', isAbsent: true }

/**
 * A record is read as a named type, because it can be recursive. The fields that a spec refines are that type's
 * parameters: `#user{id :: 1..9}` has the name `#user{id}`.
 */
export const RECORD_TYPE_NAME = /^#(.*)\{(.*)\}$/s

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
      return text(first) === 'undefined' && !module.startsWith('Elixir.') ? ABSENT : { kind: 'atom', name: text(first) }
    case 'var':
      return text(first) === '_' ? builtin('term') : { kind: 'variable', name: text(first) }
    case 'integer':
    case 'char':
      return builtin(typeof first === 'bigint' ? 'big_integer' : 'integer')
    case 'op':
      return builtin(isBigInteger(parseForm(second, module)) ? 'big_integer' : 'integer')
    case 'type':
      if (text(first) === 'record') return parseRecordType(second, module)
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

/** `[{atom, Anno, Name}, {type, Anno, field_type, [{atom, Anno, Field}, Type]}...]` */
function parseRecordType(args: Term, module: string): AbstractForm {
  const [name, ...refined] = items(args).map(items)
  const fields = refined.map(([, , , pair]) => items(pair))
  return {
    kind: 'named',
    module,
    name: `#${text(name?.[2])}{${fields.map(([field]) => text(items(field)[2]))}}`,
    args: fields.map(([, type]) => parseForm(type, module)),
  }
}

/**
 * The tuple type of a record. A field without a default can be `undefined`, whatever its type says.
 *
 *     {Name, [Field | {typed_record_field, Field, Type}]}      Field = {record_field, Anno, {atom, Anno, Name}[, Default]}
 *
 * @param variables the fields whose types are parameters
 */
export function parseRecord(definition: Term, module: string, variables: readonly string[]): AbstractForm {
  const [name, fields] = items(definition)
  const types = items(fields).map((field): AbstractForm => {
    const [tag, untyped, declared] = items(field)
    const isTyped = text(tag) === 'typed_record_field'
    const [, , key, initial] = items(isTyped ? untyped : field)
    if (variables.includes(text(items(key)[2]))) return { kind: 'variable', name: text(items(key)[2]) }
    const type = isTyped ? parseForm(declared, module) : builtin('term')
    const hasDefault = initial !== undefined && parseForm(initial, module) !== ABSENT
    return hasDefault && isTyped ? type : { kind: 'builtin', name: 'union', args: [type, ABSENT] }
  })
  return { kind: 'builtin', name: 'tuple', args: [{ kind: 'atom', name: text(name) }, ...types] }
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
