// Decides whether the fields of a struct keep their declared types. They do only if every possible value provably fits.
import { moduleAlias } from '../../client/names.ts'
import { KNOWN_TYPES } from '../known-types.ts'
import { type Field, isLiteral, isScalar, NIL, type Shape, TERM, union } from '../shape.ts'
import { substitute } from '../type-reader.ts'
import { ANY_FIELD, isNotLoaded, join, type Value, type Variant } from './values.ts'

type MapVariant = Extract<Variant, { kind: 'map' }>

/** Replaces arguments with what is known about them. */
type Resolve = (value: Value) => Value

/** The scalars whose values also fit other scalars once they are converted. */
const WIDER_SCALARS = new Map([
  ['binary', ['bytes', 'iodata']],
  ['float', ['decimal', 'number']],
  ['integer', ['bigInteger', 'decimal', 'float', 'number']],
  ['number', ['decimal', 'float']],
  ['string', ['binary', 'bytes', 'chardata', 'iodata']],
])

function leafFits(given: Shape, declared: Shape): boolean {
  if (given.kind === 'scalar' && declared.kind === 'scalar')
    return given.name === declared.name || (WIDER_SCALARS.get(given.name) ?? []).some((it) => it === declared.name)
  return ['dateTime', 'naiveDateTime', 'time'].includes(given.kind) ? given.kind === declared.kind : given === declared
}

function variantFits(variant: Variant, shape: Shape, resolve: Resolve): boolean {
  if (shape.kind === 'union') return shape.items.some((it) => variantFits(variant, it, resolve))
  if (shape.kind === 'scalar' && ['term', 'json', 'data'].includes(shape.name)) return true
  if (shape.kind === 'reference') {
    const { shape: body, variables } = shape.target
    return (
      body !== undefined &&
      variantFits(variant, shape.items.length === 0 ? body : substitute(body, variables, shape.items), resolve)
    )
  }

  switch (variant.kind) {
    case 'atom': {
      const isBoolean = variant.name === 'true' || variant.name === 'false'
      return (
        isLiteral(shape, variant.name) || (variant.name !== 'nil' && isScalar(shape, isBoolean ? 'boolean' : 'atom'))
      )
    }
    case 'leaf':
      return leafFits(variant.shape, shape)
    case 'list':
      return shape.kind === 'list' && fits(variant.item, shape.items[0] ?? TERM, resolve)
    case 'tuple':
      if (shape.kind !== 'tuple' || shape.items.length !== variant.items.length) return false
      return variant.items.every((item, i) => fits(item, shape.items[i] ?? TERM, resolve))
    case 'map':
      return mapFits(variant, shape, resolve)
    default:
      return false
  }
}

function mapFits(variant: MapVariant, shape: Shape, resolve: Resolve): boolean {
  if (variant.module === undefined) {
    if (shape.kind === 'params') return true
    return (
      shape.kind === 'record' && Object.values(variant.fields).every((it) => fits(it, shape.items[1] ?? TERM, resolve))
    )
  }
  const known = KNOWN_TYPES.get(`${moduleAlias(variant.module)}.t`)?.([])
  if (known !== undefined) return leafFits(known, shape)
  if (shape.kind !== 'struct' || shape.module !== variant.module) return false
  return changedFields(variant, shape.fields, resolve).length === 0
}

export function fits(value: Value, shape: Shape, resolve: Resolve): boolean {
  return resolve(value).every((variant) => variantFits(variant, shape, resolve))
}

/** What a field may hold besides the values of its type. */
export function possibleValues({ fields, deviations = {} }: MapVariant, name: string): Value {
  if (Object.hasOwn(fields, name)) return fields[name] as Value
  return join(Object.hasOwn(deviations, name) ? (deviations[name] as Value) : [], deviations[ANY_FIELD] ?? [])
}

/** The fields that may not have their declared type, each with a type that it does have: nullable, or unknown. */
export function changedFields(struct: MapVariant, declared: readonly Field[], resolve: Resolve): Field[] {
  return declared.flatMap((field) => {
    const isAssociation = field.isOptional && !field.isRedacted
    // An association that is not loaded is left out, and Ecto never sets a `has_many` to nil.
    const given = possibleValues(struct, field.name).filter((it) => {
      if (!isAssociation) return true
      if (it.kind === 'atom' && it.name === 'nil') return Object.hasOwn(struct.fields, field.name)
      return !isNotLoaded(it)
    })
    if (fits(given, field.shape, resolve)) return []
    const nullable = union([field.shape, NIL])
    return [{ ...field, shape: fits(given, nullable, resolve) ? nullable : TERM }]
  })
}
