// Every reader of a stored value or a message gets its own copy. Copying from a template is several times faster than
// decoding again, because the strings are shared, and the template knows where the nested objects are.
// `bench/store/copies.mjs` measures it.
import { isAtom } from './atom.ts'
import { Pid, Port, Reference } from './identifiers.ts'
import { copyLabel, labelOf, noteFields, origins } from './labeled-maps.ts'
import { isIterable } from './lost-data.ts'
import { type Term, Tuple } from './term.ts'

/** Deeper values are decoded for each read, so that copying cannot overflow the stack. */
export const MAX_DEPTH = 64
/** V8 may keep an object with more keys as a hash table, which is ten times slower to spread. */
const MAX_COMPACT_KEYS = 16
/** Above this, filling a new hash table is faster than any spread. */
const MAX_SPREAD_KEYS = 64

const NO_KEYS: readonly never[] = []

/** A value that has a `Map`, bytes, an instance of a class or the like, and so has no template. */
export const NO_TEMPLATE = Symbol('no template')

/** An immutable value stands for itself. */
export type Template = Term | ObjectTemplate

/** Returns the template for a part that is not plain data. */
type Fallback = (part: unknown, depth: number) => Template | typeof NO_TEMPLATE

const giveUp: Fallback = () => NO_TEMPLATE

/** Returns a template that shares no mutable part with a value. */
export function toTemplate(value: unknown, depth = 0, other = giveUp): Template | typeof NO_TEMPLATE {
  const template = dataTemplate(value, depth, other)
  if (!(template instanceof ObjectTemplate)) return template
  const origin = origins.get(value as object)
  return origin === undefined ? template : originTemplate(template, origin)
}

function dataTemplate(value: unknown, depth: number, other: Fallback): Template | typeof NO_TEMPLATE {
  if (typeof value === 'function' || typeof value === 'symbol') return other(value, depth)
  if (typeof value !== 'object' || value === null) return value as Term
  if (depth >= MAX_DEPTH) return other(value, depth)

  const prototype = Object.getPrototypeOf(value)
  if (prototype === Object.prototype)
    return isIterable(value) ? other(value, depth) : fieldsTemplate(value, depth, other)
  if (prototype === Array.prototype || prototype === Tuple.prototype)
    return listTemplate(value as unknown[], depth, other)
  if (prototype === Date.prototype) return new DateTemplate((value as Date).getTime())
  return isAtom(value) || value instanceof Pid || value instanceof Reference || value instanceof Port
    ? value
    : other(value, depth)
}

/** Returns a new copy of a template's value. */
export function fromTemplate(template: Template): Term {
  return template instanceof ObjectTemplate ? (template.copy() as Term) : template
}

abstract class ObjectTemplate {
  abstract copy(): object
}

/** A template for a less common kind of value, which a function builds. */
export class BuiltTemplate extends ObjectTemplate {
  readonly copy: () => object

  constructor(copy: () => object) {
    super()
    this.copy = copy
  }
}

/** A value that came from Elixir, such as an array that was a tuple. Its copies go back as the same term. */
function originTemplate(template: ObjectTemplate, origin: object): ObjectTemplate {
  return new BuiltTemplate(() => {
    const copy = template.copy()
    origins.set(copy, origin)
    return copy
  })
}

class DateTemplate extends ObjectTemplate {
  readonly #time: number

  constructor(time: number) {
    super()
    this.#time = time
  }

  copy(): Date {
    return new Date(this.#time)
  }
}

/** An array or a tuple. */
class ListTemplate extends ObjectTemplate {
  readonly #items: readonly unknown[]
  /** The indexes at which `#items` has templates. */
  readonly #nested: readonly number[]

  constructor(items: readonly unknown[], nested: readonly number[]) {
    super()
    this.#items = items
    this.#nested = nested
  }

  copy(): unknown[] {
    const items = shallowCopy(this.#items)
    for (const index of this.#nested) items[index] = (items[index] as ObjectTemplate).copy()
    return items
  }
}

/** V8's `slice` has no fast path for a subclass. */
function shallowCopy(list: readonly unknown[]): unknown[] {
  if (Object.getPrototypeOf(list) !== Tuple.prototype) return list.slice()
  const copy: unknown[] = new Tuple(list.length)
  for (let i = 0; i < list.length; i++) copy[i] = list[i]
  return copy
}

class FieldsTemplate extends ObjectTemplate {
  readonly #fields: object
  /** The keys at which `#fields` has templates. */
  readonly #nested: readonly string[]

  constructor(fields: object, nested: readonly string[]) {
    super()
    this.#fields = fields
    this.#nested = nested
  }

  copy(): object {
    // The spread also carries over the symbol that marks a labeled map.
    const fields: Record<string, unknown> = { ...this.#fields }
    for (const key of this.#nested) fields[key] = (fields[key] as ObjectTemplate).copy()
    return fields
  }
}

/** A labeled map. As in a decoded one, the objects in its fields keep their outlines when they are sent alone. */
class LabeledTemplate extends FieldsTemplate {
  override copy(): object {
    return noteFields(super.copy())
  }
}

/** An object with many keys. */
function tableTemplate(keys: readonly string[], template: ObjectTemplate): ObjectTemplate {
  return new BuiltTemplate(() => {
    const values = template.copy() as unknown[]
    // Without a prototype, an object starts as a hash table, and `__proto__` is an ordinary key.
    const table: Record<string, unknown> = Object.create(null)
    for (let i = 0; i < keys.length; i++) table[keys[i] as string] = values[i]
    return Object.setPrototypeOf(table, Object.prototype)
  })
}

function listTemplate(list: readonly unknown[], depth: number, other: Fallback): Template | typeof NO_TEMPLATE {
  // Checked first, because copying a sparse array visits every hole.
  for (let i = 0; i < list.length; i++) if (list[i] === undefined && !(i in list)) return other(list, depth)

  const items = shallowCopy(list)
  let nested: number[] | undefined
  for (let index = 0; index < items.length; index++) {
    const template = toTemplate(items[index], depth + 1, other)
    if (template === NO_TEMPLATE) return template
    if (!(template instanceof ObjectTemplate)) continue
    items[index] = template
    nested ??= []
    nested.push(index)
  }
  return new ListTemplate(items, nested ?? NO_KEYS)
}

function fieldsTemplate(object: object, depth: number, other: Fallback): ObjectTemplate | typeof NO_TEMPLATE {
  const keys = Object.keys(object)
  const isLabeled = labelOf(object) !== undefined
  if (keys.length > MAX_SPREAD_KEYS && !isLabeled) {
    const values = listTemplate(Object.values(object), depth, other)
    return values === NO_TEMPLATE ? values : tableTemplate(keys, values as ObjectTemplate)
  }

  // A spread of an original struct would share its term, whereas a decoded copy has only an outline.
  const fields: Record<string, unknown> =
    isLabeled || keys.length > MAX_COMPACT_KEYS
      ? copyLabel(object, Object.fromEntries(Object.entries(object)))
      : { ...object }
  let nested: string[] | undefined
  for (const key of keys) {
    // A record's template gives its fields their origins.
    const template = (isLabeled ? dataTemplate : toTemplate)(fields[key], depth + 1, other)
    if (template === NO_TEMPLATE) return template
    if (!(template instanceof ObjectTemplate)) continue
    fields[key] = template
    nested ??= []
    nested.push(key)
  }
  return isLabeled && nested ? new LabeledTemplate(fields, nested) : new FieldsTemplate(fields, nested ?? NO_KEYS)
}
