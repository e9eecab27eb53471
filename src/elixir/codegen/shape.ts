// What the generator knows about types and functions, independently of how Elixir and TypeScript write them.
import type { Precision, Type, t } from '../client/index.ts'

/** The members of `t` that are types themselves, rather than functions that build one. */
type ConverterName = { [Name in keyof typeof t]: (typeof t)[Name] extends Type ? Name : never }[keyof typeof t]

/**
 * The types without parts. `other` is any value, but unlike `term`, it does not absorb the atoms in its union, which are
 * converted as atoms.
 */
export type ScalarName = ConverterName | 'never' | 'other'

export interface Field {
  /** The Elixir name. */
  readonly name: string
  readonly shape: Shape
  readonly isOptional: boolean
  readonly isRedacted?: boolean
  /** Whether the schema's `@type t` says more about the field than `term()`. */
  readonly isDeclared?: boolean
  /** Whether the field has a custom Ecto type, whose `cast/1` may accept anything. */
  readonly isCustom?: boolean
}

export type Shape =
  /** `form` changes only the TypeScript type: a `name` is an atom other than nil or a boolean, such as a module. */
  | { readonly kind: 'scalar'; readonly name: ScalarName; readonly form?: 'name' | 'bitstring' }
  | { readonly kind: 'dateTime' | 'naiveDateTime' | 'time'; readonly precision?: Precision }
  /** An atom, by its text. `isAbsent` marks Erlang's `undefined`, which is `undefined` in JavaScript too. */
  | { readonly kind: 'literal'; readonly atom: string; readonly isAbsent?: boolean }
  | { readonly kind: 'opaque' | 'variable'; readonly name: string }
  /**
   * `items` of a `record` or `map` are the key and the value. A `tuple` without items has any size. `params` may have a
   * schema, and then an object with further keys.
   */
  | {
      readonly kind: 'list' | 'set' | 'tuple' | 'record' | 'map' | 'ok' | 'error' | 'union' | 'params'
      readonly items: readonly Shape[]
    }
  | { readonly kind: 'object' | 'keyword'; readonly fields: readonly Field[]; readonly rest?: Shape }
  | { readonly kind: 'struct'; readonly module: string; readonly fields: readonly Field[] }
  /** The struct in `items`, with wider types for some fields. It is converted like the struct. */
  | { readonly kind: 'amended'; readonly items: readonly Shape[]; readonly changes: readonly Field[] }
  /** A use of a named type. `items` are its type arguments. */
  | { readonly kind: 'reference'; readonly target: Declaration; readonly items: readonly Shape[] }

/** A `@type` or an Ecto schema. */
export interface Declaration {
  /** Atom text, such as `Elixir.MyApp.User`. */
  readonly module: string
  readonly name: string
  readonly variables: readonly string[]
  /** Whether the fields come from the struct itself, rather than from a `@type`. */
  readonly isSchema: boolean
  readonly doc: string | undefined
  /** Undefined while the type is being read, which a recursive type can observe. */
  shape: Shape | undefined
}

export interface Parameter {
  readonly name: string
  readonly shape: Shape
  readonly isOptional: boolean
  /** Set if the parameter has a default, but precedes one that has none, so that TypeScript cannot make it optional. */
  readonly hasLeadingDefault?: boolean
}

/** The types of the parameters and the result in one clause of a spec. */
export interface ClauseShapes {
  readonly shapes: readonly Shape[]
  readonly result: Shape
}

/** One way to call a function: a clause of its spec, with some of its default arguments left out. */
export interface Signature {
  /** The function's arity with all of its default arguments. */
  readonly arity: number
  readonly parameters: readonly Parameter[]
  readonly result: Shape
  readonly doc: string | undefined
  readonly deprecation: string | undefined
  readonly isInferred: boolean
}

export interface ModuleApi {
  /** Atom text. */
  readonly module: string
  readonly doc: string | undefined
  /** Signatures by the function's Elixir name, sorted by name. */
  readonly functions: ReadonlyMap<string, readonly Signature[]>
  /** The functions without a spec or an inferred result, such as `delete_user/1`. */
  readonly unspecified: readonly string[]
  /** For each of those, the functions that it calls and that have no result type either. */
  readonly untypedCallees: readonly string[]
  /** The Ecto schemas in the module's namespace, which functions without a spec may return. */
  readonly schemas: readonly Shape[]
  /** The redacted fields of each schema that a result or an exception may contain. */
  readonly redacted: ReadonlyMap<string, readonly string[]>
}

export function scalar(name: ScalarName): Shape {
  return { kind: 'scalar', name }
}

export const TERM = scalar('term')
export const NIL: Shape = { kind: 'literal', atom: 'nil' }

export function isScalar(shape: Shape, name: ScalarName): boolean {
  return shape.kind === 'scalar' && shape.name === name
}

export function isLiteral(shape: Shape, atom: string): boolean {
  return shape.kind === 'literal' && shape.atom === atom
}

/** The members of a union, or the shape itself. */
export function unionMembers(shape: Shape): readonly Shape[] {
  return shape.kind === 'union' ? shape.items : [shape]
}

/** A string that is equal for equal shapes, or for equal data that contains shapes. */
export function identify(data: object): string {
  return JSON.stringify(data, (key, value) =>
    key === 'target' && !Array.isArray(value) ? [value.module, value.name] : value,
  )
}

/** A flat union without duplicates. */
export function union(shapes: readonly Shape[]): Shape {
  const flat = shapes.flatMap(unionMembers).filter((shape) => !isScalar(shape, 'never'))
  const items = [...new Map(flat.map((shape) => [identify(shape), shape])).values()]

  if (items.some((shape) => isScalar(shape, 'term'))) {
    const absent = items.find((shape) => shape.kind === 'literal' && shape.isAbsent)
    return absent === undefined ? TERM : { kind: 'union', items: [scalar('other'), absent] }
  }
  return items.length > 1 ? { kind: 'union', items } : (items[0] ?? scalar('never'))
}

/** The shapes directly inside a shape. References are not followed. */
export function children(shape: Shape): readonly Shape[] {
  if ('items' in shape) return shape.items
  if (!('fields' in shape)) return []
  return [...shape.fields.map((field) => field.shape), ...('rest' in shape && shape.rest ? [shape.rest] : [])]
}

/** Replaces the shapes directly inside a shape. */
export function mapChildren(shape: Shape, change: (child: Shape) => Shape): Shape {
  if (shape.kind === 'union') return union(shape.items.map(change))
  if ('items' in shape) return { ...shape, items: shape.items.map(change) }
  if (!('fields' in shape)) return shape
  const fields = shape.fields.map((field) => ({ ...field, shape: change(field.shape) }))
  return { ...shape, fields, ...('rest' in shape && shape.rest && { rest: change(shape.rest) }) }
}

/** A shape and everything inside it. */
export function descendants(shape: Shape): Shape[] {
  return [shape, ...children(shape).flatMap(descendants)]
}

/** The names of the type variables in some shapes, in the order of their first use. */
export function usedVariables(shapes: readonly Shape[]): string[] {
  return [...new Set(shapes.flatMap(descendants).flatMap((shape) => (shape.kind === 'variable' ? [shape.name] : [])))]
}

/** Orders by code unit, which does not depend on the locale. */
export function compareText(a: string, b: string): number {
  return a < b ? -1 : Number(a > b)
}
