// Prints a shape as the `t` expression that converts its values at runtime.
import { moduleAlias } from '../client/names.ts'
import { type Code, group, literalKey, quote, withoutDuplicates } from './layout.ts'
import { type Declaration, type Field, isLiteral, isScalar, type Shape } from './shape.ts'
import { printAtom } from './type-printer.ts'

export interface ConverterContext {
  /** The name of each declaration's constant. */
  readonly constants: ReadonlyMap<Declaration, string>
  /** The declarations whose constants are initialized at this point in the file. */
  readonly defined: ReadonlySet<Declaration>
  /** The parameters that stand for type variables. Other variables are `t.term`. */
  readonly variables: ReadonlyMap<string, string>
}

/** A single argument stays on the line of the call, so that wrappers such as `t.list` add no indentation. */
export function call(name: string, args: readonly Code[]): Code {
  return args.length === 1 ? [`t.${name}(`, args, ')'] : group(`t.${name}(`, args, ')')
}

function printNames(fields: readonly Field[]): Code {
  const names = fields.map(({ name }) => quote(name))
  return group('[', names, ']')
}

export function printConverter(shape: Shape, context: ConverterContext): Code {
  const printAll = (shapes: readonly Shape[]): Code[] => shapes.map((item) => printConverter(item, context))
  const printFields = (fields: readonly Field[]): Code =>
    group(
      '{',
      fields.map((field) => [literalKey(field.name), ': ', printConverter(field.shape, context)]),
      '}',
    )

  switch (shape.kind) {
    case 'scalar':
      return shape.name === 'never' || shape.name === 'other' ? 't.term' : `t.${shape.name}`
    case 'dateTime':
    case 'naiveDateTime':
    case 'time':
      return `t.${shape.kind}(${shape.precision === undefined ? '' : quote(shape.precision)})`
    case 'literal':
      return `t.literal(${printAtom(shape)})`
    case 'opaque':
      return `t.opaque(${quote(shape.name)})`
    case 'variable':
      return context.variables.get(shape.name) ?? 't.term'
    case 'reference': {
      const name = context.constants.get(shape.target) as string
      const code = shape.items.length === 0 ? name : group(`${name}(`, printAll(shape.items), ')')
      return context.defined.has(shape.target) ? code : ['t.lazy(() => ', code, ')']
    }
    case 'amended':
      return call('unchecked', [...printAll(shape.items), printNames(shape.changes)])
    case 'params':
      return call('params', printAll(shape.items.slice(0, 1)))
    case 'union':
      return printUnion(shape.items, context)
    case 'object':
    case 'keyword': {
      if (shape.fields.length === 0 && shape.rest !== undefined && isScalar(shape.rest, 'term'))
        return `t.${shape.kind}()`
      const code = call(shape.kind, [
        printFields(shape.fields),
        ...printAll(shape.rest === undefined ? [] : [shape.rest]),
      ])
      const required = shape.kind === 'keyword' ? [] : shape.fields.filter((field) => !field.isOptional)
      return required.length === 0 ? code : call('required', [code, printNames(required)])
    }
    case 'struct': {
      const redacted = shape.fields.filter((field) => field.isRedacted).map((field) => quote(field.name))
      const options = redacted.length === 0 ? '' : `, { redact: [${redacted.join(', ')}] }`
      return [`t.struct(${quote(moduleAlias(shape.module))}, `, printFields(shape.fields), options, ')']
    }
    default:
      return call(shape.kind, printAll(shape.items))
  }
}

/**
 * Several Elixir types can be the same JavaScript type, and the first one that accepts a value wins. Types that accept
 * only some strings come first. `atom()` comes last, so that a string never creates an atom if it can be sent as text.
 */
function precedence(shape: Shape): number {
  if (shape.kind === 'reference') return shape.target.shape === undefined ? 1 : precedence(shape.target.shape)
  if (shape.kind === 'union') return Math.max(...shape.items.map(precedence))
  if (shape.kind === 'variable' || shape.kind === 'opaque') return 4
  if (shape.kind !== 'scalar') return 0
  if (shape.name === 'atom') return 3
  if (['charlist', 'uri', 'float'].includes(shape.name)) return 2
  return ['string', 'binary', 'chardata', 'iodata'].includes(shape.name) ? 1 : 0
}

function printUnion(items: readonly Shape[], context: ConverterContext): Code {
  const others = items.filter((item) => !isLiteral(item, 'nil'))
  if (others.length < items.length) return call('nullable', [printUnion(others, context)])

  const [first, second] = items
  if (items.length === 2 && first?.kind === 'ok' && second?.kind === 'error') {
    const contents = [...first.items, ...second.items].map((item) => printConverter(item, context))
    if (first.items.length === 1 && second.items.length === 1) return call('result', contents)
  }

  const atoms = items.flatMap((item) => (item.kind === 'literal' ? [printAtom(item)] : []))
  const rest = items.filter((item) => item.kind !== 'literal').sort((a, b) => precedence(a) - precedence(b))
  const members = [
    ...(atoms.length === 0 ? [] : [call('literal', atoms)]),
    ...rest.map((it) => printConverter(it, context)),
  ]
  const distinct = withoutDuplicates(members)
  return distinct.length === 1 ? distinct : call('union', distinct)
}
