// Prints a shape as a TypeScript type.
import { optionAliases, propertyAlias, propertyNames } from '../client/names.ts'
import { alternatives, block, type Code, flat, group, propertyKey, quote, withoutDuplicates } from './layout.ts'
import {
  children,
  type Declaration,
  descendants,
  type Field,
  isScalar,
  type ScalarName,
  type Shape,
  scalar,
  TERM,
  unionMembers,
} from './shape.ts'

export interface TypeContext {
  readonly names: Pick<ReadonlyMap<Declaration, string>, 'get'>
  /** The TypeScript names of the type variables. */
  readonly variables: Pick<ReadonlyMap<string, string>, 'get'>
  /** Arguments may be read-only and have `undefined` properties. A declaration is used in both directions. */
  readonly position: 'argument' | 'result' | 'declaration'
  /** Collects the names that the file must import. */
  readonly imports: Set<string>
}

/** The members of the union for each scalar. */
const SCALAR_TYPES: Readonly<Record<ScalarName, string>> = {
  atom: 'string | boolean | null',
  bigInteger: 'number | bigint',
  binary: 'string | Uint8Array',
  boolean: 'boolean',
  bytes: 'Uint8Array',
  changeset: 'Changeset',
  chardata: 'string',
  charlist: 'string',
  data: 'unknown',
  date: 'string',
  decimal: 'string',
  exception: 'ElixirError',
  float: 'number',
  fun: 'Fun | ExternalFun',
  integer: 'number',
  iodata: 'string | Uint8Array',
  json: 'unknown',
  never: 'never',
  number: 'number',
  other: '{} | null',
  pid: 'Pid',
  port: 'Port',
  range: 'Range',
  reference: 'Reference',
  string: 'string',
  term: 'unknown',
  uri: 'string',
}

/** `nil`, `true` and `false` are keywords in JavaScript, as is Erlang's absent value. Other atoms are strings. */
export function printAtom({ atom, isAbsent }: Extract<Shape, { kind: 'literal' }>): string {
  if (atom === 'nil') return 'null'
  return isAbsent || atom === 'true' || atom === 'false' ? atom : quote(atom)
}

export function printType(shape: Shape, context: TypeContext): Code {
  return alternatives(printMembers(shape, context))
}

/**
 * Whether a result contains `unknown`, itself or in a named type. The columns of an Ecto schema do not count, because a
 * function's spec cannot change them, and a `:map` column is within reach of nearly every record.
 */
export function containsUnknown(root: Shape): boolean {
  const reached = new Set([root])
  for (const shape of reached) {
    const parts = descendants(shape)
    const targets = parts.flatMap((it) => (it.kind === 'reference' ? [it.target] : []))
    const context: TypeContext = {
      names: { get: () => 'Name' },
      variables: { get: () => 'Name' },
      position: shape === root ? 'result' : 'declaration',
      imports: new Set(),
    }
    // An atom or a property can be called `unknown` too.
    if (/(?<!['\w])unknown(?!['\w?:])/.test(flat(printType(shape, context)))) return true

    for (const { isSchema, shape: body = TERM } of targets)
      if (!isSchema || children(body).every((it) => isScalar(it, 'term'))) reached.add(body)
  }
  return false
}

/** The distinct members of the TypeScript union for a shape, with `null` last. */
function printMembers(shape: Shape, context: TypeContext): Code[] {
  return simplify(printAlternatives(shape, context))
}

function simplify(members: readonly Code[]): Code[] {
  if (members.includes('unknown') || (members.includes('{}') && members.includes('undefined'))) return ['unknown']
  return withoutDuplicates(members).sort((a, b) => Number(a === 'null') - Number(b === 'null'))
}

function printAlternatives(shape: Shape, context: TypeContext): Code[] {
  const isArgument = context.position === 'argument'
  const generic = (name: string, items: readonly Shape[]): Code => {
    context.imports.add(name)
    const args = items.map((item) => printType(item, context))
    return items.length === 0 ? name : group(`${name}<`, args, '>')
  }

  switch (shape.kind) {
    case 'scalar':
      if (shape.name === 'exception' && isArgument) return ['Error']
      if (shape.form === 'name') return ['string']
      if (shape.form === 'bitstring' && !isArgument) return ['unknown']
      return SCALAR_TYPES[shape.name].split(' | ').map((name) => generic(name, []))
    case 'dateTime':
      return ['Date']
    case 'naiveDateTime':
    case 'time':
      return ['string']
    case 'literal':
      return [printAtom(shape)]
    case 'opaque':
      return [generic('Opaque', [{ kind: 'literal', atom: shape.name }])]
    case 'variable':
      return [context.variables.get(shape.name) ?? 'unknown']
    case 'reference':
      return [generic(context.names.get(shape.target) as string, shape.items)]
    case 'amended':
      return [printAmended(shape, context)]
    case 'list':
      return [printArray(shape.items[0] as Shape, context)]
    case 'tuple': {
      const items = shape.items.map((item) => printType(item, context))
      return [[isArgument ? 'readonly ' : '', items.length === 0 ? 'unknown[]' : group('[', items, ']')]]
    }
    case 'set':
      return [generic(isArgument ? 'ReadonlySet' : 'Set', shape.items)]
    case 'map':
      return [generic(isArgument ? 'ReadonlyMap' : 'Map', shape.items)]
    case 'record': {
      const [key, value] = shape.items as [Shape, Shape]
      // Unlike `Record`, these forms can be part of a recursive type.
      const head = isEnum(key) ? ['[key in ', printType(key, context), ']?: '] : '[key: string]: '
      const missing = isEnum(key) && isArgument ? ' | undefined' : ''
      return [group('{', [[head, printType(value, context), missing]], '}', ';')]
    }
    case 'params':
      // A map is converted by its form, which can give a `Map`, or a string for a struct such as `Date`.
      return [shape.items.length > 0 ? printParams(shape.items, context) : isArgument ? 'object' : 'unknown']
    case 'ok':
    case 'error':
      return [generic(shape.kind === 'ok' ? 'Ok' : 'Err', shape.items.length === 0 ? [] : [content(shape.items)])]
    case 'union':
      return printUnion(shape.items, context)
    case 'object':
    case 'keyword':
    case 'struct': {
      // This is `struct()`, which is converted by its form too.
      if (shape.kind === 'object' && shape.fields.length === 0 && shape.rest && !isArgument) return ['unknown']
      const members = printFields(shape, context)
      return [members.length === 0 ? 'Record<string, never>' : group('{', members, '}', ';')]
    }
  }
}

/** @param items a schema, and an object with further keys */
function printParams(items: readonly Shape[], context: TypeContext): Code {
  const [schema] = items
  const struct = schema?.kind === 'reference' ? schema.target.shape : undefined
  const casts = (struct?.kind === 'struct' ? struct.fields : []).flatMap(({ name, shape, isCustom }): Field[] => {
    if (!isCustom && !unionMembers(shape).some((it) => isScalar(it, 'decimal'))) return []
    return [{ name, shape: isCustom ? TERM : scalar('number'), isOptional: false }]
  })

  context.imports.add('Params')
  const fields = items.map((item, i) => [i > 0 ? ' & ' : '', printType(item, context)])
  return group(
    'Params<',
    casts.length === 0 ? [fields] : [fields, printType({ kind: 'object', fields: casts }, context)],
    '>',
  )
}

function printAmended({ items, changes }: Extract<Shape, { kind: 'amended' }>, context: TypeContext): Code {
  const keys = [...propertyNames(changes.map(({ name }) => name)).keys()].map(quote).join(' | ')
  const fields = printType({ kind: 'object', fields: changes }, context)
  return ['Omit<', printType(items[0] as Shape, context), `, ${keys}> & `, fields]
}

/** What `{:ok, …}` carries: one value, or an array of several. */
function content(items: readonly Shape[]): Shape {
  return items.length === 1 ? (items[0] as Shape) : { kind: 'tuple', items }
}

function printArray(item: Shape, context: TypeContext): Code {
  const prefix = context.position === 'argument' ? 'readonly ' : ''
  if (isScalar(item, 'never')) return `${prefix}[]`
  const members = printMembers(item, context)
  const needsParentheses = members.length > 1 || item.kind === 'amended' || flat(members).startsWith('readonly ')
  return [prefix, needsParentheses ? ['(', printType(item, context), ')'] : members, '[]']
}

/** Prints the `{:ok, _}` and `{:error, _}` members of a union as one `Result`. */
function printUnion(items: readonly Shape[], context: TypeContext): Code[] {
  const contents = (kind: 'ok' | 'error'): Code[] =>
    items.flatMap((item) => {
      if (item.kind !== kind) return []
      return item.items.length === 0 ? ['undefined'] : printMembers(content(item.items), context)
    })

  // TypeScript does not allow a recursive type to pass itself to an alias such as `Result`.
  const isResult =
    context.position !== 'declaration' && ['ok', 'error'].every((kind) => items.some((it) => it.kind === kind))
  if (!isResult) return items.flatMap((item) => printAlternatives(item, context))

  context.imports.add('Result')
  const args = [contents('ok'), contents('error')].map(simplify).map(alternatives)
  const others = items.filter((item) => item.kind !== 'ok' && item.kind !== 'error')
  return [group('Result<', args, '>'), ...others.flatMap((item) => printAlternatives(item, context))]
}

type ObjectShape = Extract<Shape, { readonly fields: readonly Field[] }>

function printFields(shape: ObjectShape, context: TypeContext): Code[] {
  const names = [...propertyNames(shape.fields.map(({ name }) => name)).keys()]
  const aliases = shape.kind === 'keyword' && context.position === 'argument' ? [...optionAliases(names)] : []
  const members = shape.fields.flatMap(({ shape: value, isOptional }, i): Code[] => {
    const codes = printMembers(value, context)
    // An option or a key that is `undefined` is left out, which `exactOptionalPropertyTypes` only allows if the type says so.
    const hasUndefined = flat(codes) === 'unknown' || codes.includes('undefined')
    if (isOptional && shape.kind !== 'struct' && context.position !== 'result' && !hasUndefined) codes.push('undefined')
    const name = names[i] as string
    const hasAlias = isOptional && context.position === 'argument' && !names.includes(propertyAlias(name))
    const type = [isOptional ? '?: ' : ': ', alternatives(codes)]
    const others = aliases.flatMap(([alias, declared]) => (isOptional && declared === name ? [alias] : []))
    return [name, ...(hasAlias ? [propertyAlias(name)] : []), ...others].map((it) => [propertyKey(it), type])
  })

  if (shape.kind === 'struct' || shape.rest === undefined) return members
  return [...members, ['[key: string]: ', members.length === 0 ? printType(shape.rest, context) : 'unknown']]
}

/** The body of an interface, or undefined if the shape needs a type alias. */
export function printInterfaceBody(shape: Shape, context: TypeContext): Code | undefined {
  return 'fields' in shape && shape.fields.length > 0 ? block(printFields(shape, context), ';') : undefined
}

function isEnum(shape: Shape | undefined): boolean {
  if (shape?.kind === 'reference') return isEnum(shape.target.shape)
  return shape?.kind === 'union' ? shape.items.every(isEnum) : shape?.kind === 'literal'
}
