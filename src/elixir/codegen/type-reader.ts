// Turns the forms of typespecs into shapes, and reads the named types that they use.

import { moduleAlias } from '../client/names.ts'
import { type AbstractForm, isBigInteger, RECORD_TYPE_NAME } from './forms.ts'
import { mapInOrder } from './inference/values.ts'
import type { Introspection } from './introspection.ts'
import { BUILT_IN_TYPES, KNOWN_TYPES } from './known-types.ts'
import { type DeclaredField, keepMapKeys, readSchemaFields } from './schemas.ts'
import {
  compareText,
  type Declaration,
  type Field,
  isLiteral,
  isScalar,
  mapChildren,
  type Shape,
  scalar,
  TERM,
  union,
  unionMembers,
} from './shape.ts'

/** What type variables stand for. A variable without an entry stays a variable. */
export type Scope = ReadonlyMap<string, ScopedForm>

export interface ScopedForm {
  readonly form: AbstractForm
  readonly scope: Scope
}

const NO_VARIABLES: Scope = new Map()
const ANY: AbstractForm = { kind: 'builtin', name: 'term', args: [] }

/** The scope for a `when` guard. A guard can refer to the others, and to itself, which is cut off as `term()`. */
export function guardScope(guards: ReadonlyMap<string, AbstractForm>): Scope {
  const without = (expanding: readonly string[]): Scope =>
    new Map(
      Array.from(guards, ([name, form]): [string, ScopedForm] => [
        name,
        {
          form: expanding.includes(name) ? ANY : form,
          get scope() {
            return without([...expanding, name])
          },
        },
      ]),
    )
  return without([])
}

export function isAny(form: AbstractForm): boolean {
  return form.kind === 'builtin' && (form.name === 'term' || form.name === 'any')
}

function builtinArgs(form: AbstractForm | undefined, name: string): readonly AbstractForm[] | undefined {
  return form?.kind === 'builtin' && form.name === name ? form.args : undefined
}

function atomText(form: AbstractForm | undefined): string | undefined {
  return form?.kind === 'atom' ? form.name : undefined
}

const allowsNil = (form: AbstractForm): boolean =>
  isAny(form) || atomText(form) === 'nil' || builtinArgs(form, 'atom') !== undefined

/** `ok` for `{:ok, value}`. */
function tupleTag(form: AbstractForm): string | undefined {
  const elements = builtinArgs(form, 'tuple') ?? []
  return elements.length > 1 ? atomText(elements[0]) : undefined
}

const isResultTag = (tag: string | undefined): tag is 'ok' | 'error' => tag === 'ok' || tag === 'error'

/** Reads types sequentially, so that the result does not depend on the order of replies. */
export class TypeReader {
  readonly #introspection: Introspection
  readonly #declarations = new Map<string, Declaration>()

  constructor(introspection: Introspection) {
    this.#introspection = introspection
  }

  async read(form: AbstractForm, scope: Scope = NO_VARIABLES): Promise<Shape> {
    switch (form.kind) {
      case 'atom':
        return { kind: 'literal', atom: form.name, ...(form.isAbsent && { isAbsent: true }) }
      case 'labelled':
        return await this.read(form.type, scope)
      case 'variable': {
        const bound = scope.get(form.name)
        return bound === undefined ? { kind: 'variable', name: form.name } : await this.read(bound.form, bound.scope)
      }
      case 'named':
        return await this.#named(form.module, form.name, await this.#readAll(form.args, scope))
      case 'builtin':
        return isBigInteger(form) ? scalar('bigInteger') : await this.#builtin(form.name, form.args, scope)
    }
  }

  /** A reference to an Ecto schema, or undefined if the module is not one. */
  async schema(module: string): Promise<Shape | undefined> {
    if (!(await this.#introspection.isSchema(module))) return undefined

    return await this.#declareStruct(module, async () => {
      const declared = await this.#declaredFields(module)
      const fields = await readSchemaFields(this.#introspection, module, declared, (it) => this.#named(it, 't', []))
      return keepMapKeys({ kind: 'struct', module, fields })
    })
  }

  /** The type of `%Module{}`. Its fields are unknown unless the module is a schema or has a `@type t`. */
  async struct(module: string): Promise<Shape> {
    const known = KNOWN_TYPES.get(`${moduleAlias(module)}.t`)?.([])
    if (known !== undefined) return known
    const declared = await this.#named(module, 't', [])
    const body = declared.kind === 'reference' ? declared.target.shape : declared
    if (body?.kind === 'opaque' || (body?.kind === 'struct' && body.module === module)) return declared

    const names = await this.#introspection.structFields(module)
    if (names?.includes('__exception__')) return scalar('exception')
    if (names === undefined || (await this.#introspection.type(module, 't', 0))) return TERM
    const fields = names.map((name) => ({ name, shape: TERM, isOptional: false }))
    return await this.#declareStruct(module, async () => ({ kind: 'struct', module, fields }))
  }

  async #declareStruct(module: string, readShape: () => Promise<Shape>): Promise<Shape> {
    const { text: doc } = await this.#introspection.docs(module)
    const target = await this.#declare({ module, name: 't', variables: [], isSchema: true, doc }, readShape)
    return { kind: 'reference', target, items: [] }
  }

  async #declaredFields(module: string): Promise<Map<string, DeclaredField>> {
    const declared = new Map<string, DeclaredField>()
    for (const pair of builtinArgs((await this.#introspection.type(module, 't', 0))?.body, 'map') ?? []) {
      const [key, value = ANY] = builtinArgs(pair, 'map_field_exact') ?? []
      const members = await this.#members(value, NO_VARIABLES)
      if (members.some(({ form }) => isAny(form))) continue
      declared.set(atomText(key) ?? '', {
        isNullable: members.some(({ form }) => allowsNil(form)),
        hasNullableItems: await this.#containsNil(members),
        isBigInteger: members.some(({ form }) => isBigInteger(form)),
        read: () => this.read(value),
      })
    }
    return declared
  }

  /** Whether a list or a map among these types allows nil inside it. */
  async #containsNil(types: readonly ScopedForm[]): Promise<boolean> {
    for (const { form, scope } of types) {
      if (form.kind !== 'builtin' || !/^(list|nonempty_list|map|map_field_\w+)$/.test(form.name)) continue
      for (const part of form.args?.length ? form.args : [ANY]) {
        const members = await this.#members(part, scope)
        if (members.some((it) => allowsNil(it.form))) return true
        if (form.name === 'map' && (await this.#containsNil(members))) return true
      }
    }
    return false
  }

  #readAll(forms: readonly AbstractForm[], scope: Scope): Promise<Shape[]> {
    return mapInOrder(forms, (form) => this.read(form, scope))
  }

  async #builtin(name: string, args: readonly AbstractForm[] | undefined, scope: Scope): Promise<Shape> {
    switch (name) {
      case 'union':
        return await this.#union(args ?? [], scope)
      case 'list':
      case 'nonempty_list':
        return await this.#list(args?.[0] ?? ANY, scope)
      case 'map':
        return args === undefined ? { kind: 'params', items: [] } : await this.#map(args, scope)
      case 'tuple': {
        const items = await this.#readAll(args ?? [], scope)
        const tag = items.length > 1 ? atomText(args?.[0]) : undefined
        return isResultTag(tag) ? { kind: tag, items: items.slice(1) } : { kind: 'tuple', items }
      }
      default:
        return BUILT_IN_TYPES.get(name)?.([]) ?? TERM
    }
  }

  /** A bare `:ok` or `:error` is part of a result if the union also has the opposite outcome. */
  async #union(forms: readonly AbstractForm[], scope: Scope): Promise<Shape> {
    const members = await this.#members({ kind: 'builtin', name: 'union', args: forms }, scope)
    const outcomes = members.map(({ form }) => atomText(form) ?? tupleTag(form))
    const isResult = outcomes.includes('ok') && outcomes.includes('error')

    const shapes = unionMembers(union(await this.#readAll(forms, scope)))
    const asVariant = (shape: Shape): Shape =>
      isResult && shape.kind === 'literal' && isResultTag(shape.atom) ? { kind: shape.atom, items: [] } : shape
    return union(shapes.map(asVariant))
  }

  /** A list is a keyword list if its items are `{:key, value}` pairs, possibly with a catch-all `{atom(), value}`. */
  async #list(item: AbstractForm, scope: Scope): Promise<Shape> {
    const pairs: { readonly key: AbstractForm; readonly value: ScopedForm }[] = []
    const members = await this.#members(item, scope)
    for (const member of members) {
      const [key, value, ...more] = builtinArgs(member.form, 'tuple') ?? []
      if (key === undefined || value === undefined || more.length > 0) break
      for (const { form } of await this.#members(key, member.scope))
        pairs.push({ key: form, value: { ...member, form: value } })
    }

    const keys = pairs.map(({ key }) => atomText(key))
    const isKeyword =
      members.every(({ form }) => builtinArgs(form, 'tuple')?.length === 2) &&
      pairs.every(({ key }) => key.kind === 'atom' || builtinArgs(key, 'atom') !== undefined) &&
      keys.some((key) => key !== undefined && !isResultTag(key))
    if (!isKeyword) return { kind: 'list', items: [await this.read(item, scope)] }

    const values = new Map<string | undefined, Shape>()
    for (const [i, { value }] of pairs.entries()) {
      values.set(keys[i], union([values.get(keys[i]) ?? scalar('never'), await this.read(value.form, value.scope)]))
    }
    const fields = [...values].flatMap(([name, shape]) =>
      name === undefined ? [] : [{ name, shape, isOptional: true }],
    )
    const rest = values.get(undefined)
    return { kind: 'keyword', fields, ...(rest && { rest }) }
  }

  async #map(pairs: readonly AbstractForm[], scope: Scope): Promise<Shape> {
    const forms = pairs.map((pair) => {
      const [key = ANY, value = ANY] = pair.kind === 'builtin' ? (pair.args ?? []) : []
      return { key, value, name: atomText(key), isOptional: builtinArgs(pair, 'map_field_assoc') !== undefined }
    })
    const module = atomText(forms.find(({ name }) => name === '__struct__')?.value)
    if (forms.some(({ name }) => name === '__exception__')) return scalar('exception')
    if (module !== undefined) {
      const known = KNOWN_TYPES.get(`${moduleAlias(module)}.t`)?.([]) ?? (await this.schema(module))
      if (known !== undefined) return known
    }

    const fields: Field[] = []
    const keys: Shape[] = []
    const values: Shape[] = []
    for (const { key, value, name, isOptional } of forms) {
      const shape = await this.read(value, scope)
      if (name === undefined) keys.push(await this.read(key, scope))
      if (name === undefined) values.push(shape)
      // A converted struct hides `__meta__`, which `Ecto.Schema.t()` declares.
      else if (name !== '__struct__' && (name !== '__meta__' || module !== undefined))
        fields.push({ name, shape, isOptional })
    }

    // The order of a struct's fields in its type depends on the OTP version.
    if (module !== undefined)
      return { kind: 'struct', module, fields: fields.sort((a, b) => compareText(a.name, b.name)) }
    if (keys.length === 0) return { kind: 'object', fields }
    if (fields.length > 0 || forms.some(({ name }) => name === '__struct__'))
      return { kind: 'object', fields, rest: union(values) }
    return dictionary(union(keys), union(values))
  }

  async #named(module: string, name: string, args: readonly Shape[]): Promise<Shape> {
    const qualified = `${moduleAlias(module)}.${name}`
    // Oban declares a job's args as `map()`, but they are the contents of a `:map` field, not params.
    if (qualified === 'Oban.Job.args') return keepMapKeys(dictionary(scalar('string'), TERM))
    const known = KNOWN_TYPES.get(qualified)?.(args)
    if (known !== undefined) return known
    const schema = name === 't' && module.startsWith('Elixir.') ? await this.schema(module) : undefined
    if (schema !== undefined) return schema

    const definition = await this.#introspection.type(module, name, args.length)
    if (definition === undefined) return TERM
    if (definition.isOpaque) return { kind: 'opaque', name: qualified }

    const { variables, body } = definition
    const doc = (await this.#introspection.docs(module)).types.get(`${name}/${args.length}`)?.text
    const target = await this.#declare({ module, name, variables, isSchema: false, doc }, () => this.read(body))
    // An alias such as `@type id :: integer()` would only hide what the value is.
    const { shape } = target
    if (shape === undefined || 'items' in shape || 'fields' in shape) {
      const isAlias = shape?.kind === 'reference' && shape.target !== target
      return isAlias ? substitute(shape, variables, args) : { kind: 'reference', target, items: args }
    }
    return substitute(shape, variables, args)
  }

  async #declare(head: Omit<Declaration, 'shape'>, readShape: () => Promise<Shape>): Promise<Declaration> {
    const key = JSON.stringify([head.module, head.name, head.variables.length])
    const existing = this.#declarations.get(key)
    if (existing !== undefined) return existing

    const declaration: Declaration = { ...head, shape: undefined }
    this.#declarations.set(key, declaration)
    const shape = await readShape()
    declaration.shape = keepVariables(cutCycles(shape, declaration), head.variables)
    return declaration
  }

  /** The alternatives that a type allows, looking through unions, labels, variables and aliases. */
  async #members(form: AbstractForm, scope: Scope, expanding: readonly string[] = []): Promise<ScopedForm[]> {
    if (form.kind === 'labelled') return await this.#members(form.type, scope, expanding)
    const bound = form.kind === 'variable' ? scope.get(form.name) : undefined
    if (bound !== undefined) return await this.#members(bound.form, bound.scope, expanding)

    // A record is not expanded, or a list of records with one field would look like a keyword list.
    if (form.kind === 'named' && !RECORD_TYPE_NAME.test(form.name)) {
      const qualified = `${moduleAlias(form.module)}.${form.name}`
      const key = `${qualified}/${form.args.length}`
      if (KNOWN_TYPES.has(qualified) || expanding.includes(key)) return [{ form, scope }]
      const definition = await this.#introspection.type(form.module, form.name, form.args.length)
      if (definition === undefined || definition.isOpaque) return [{ form, scope }]
      const inner = new Map(definition.variables.map((name, i) => [name, { form: form.args[i] ?? ANY, scope }]))
      return await this.#members(definition.body, inner, [...expanding, key])
    }

    const alternatives = builtinArgs(form, 'union')
    if (alternatives === undefined) return [{ form, scope }]
    return (await mapInOrder(alternatives, (it) => this.#members(it, scope, expanding))).flat()
  }
}

/** A map whose keys are data. It is an object if the keys are strings or atoms. */
function dictionary(key: Shape, value: Shape): Shape {
  const isText = (shape: Shape): boolean => {
    if (shape.kind === 'reference') return shape.target.shape !== undefined && isText(shape.target.shape)
    if (shape.kind === 'union') return shape.items.every(isText)
    if (shape.kind === 'literal')
      return !shape.isAbsent && !['nil', 'true', 'false'].some((atom) => isLiteral(shape, atom))
    return isScalar(shape, 'string') || isScalar(shape, 'atom') || isScalar(shape, 'binary')
  }

  if (isScalar(key, 'term') && isScalar(value, 'term')) return { kind: 'params', items: [] }
  if (!isText(key)) return { kind: 'map', items: [key, value] }
  const isJson = isScalar(value, 'term') && !isScalar(key, 'atom')
  return { kind: 'record', items: [key, isJson ? scalar('json') : value] }
}

/** Replaces type variables. */
export function substitute(shape: Shape, variables: readonly string[], args: readonly Shape[]): Shape {
  if (shape.kind === 'variable') return args[variables.indexOf(shape.name)] ?? shape
  return mapChildren(shape, (child) => substitute(child, variables, args))
}

/** Replaces all other type variables with `term()`. */
export function keepVariables(shape: Shape, variables: readonly string[]): Shape {
  if (shape.kind === 'variable') return variables.includes(shape.name) ? shape : TERM
  return mapChildren(shape, (child) => keepVariables(child, variables))
}

/**
 * Erlang allows a type to contain itself with no list, tuple or map in between, as in `a :: b | nil` with `b :: a`.
 * TypeScript rejects that, and the conversion would never finish, so such a reference becomes `term()`. The check runs
 * as each declaration is completed, so the last one in a cycle finds it.
 */
function cutCycles(shape: Shape, declaration: Declaration): Shape {
  const leadsBack = (inner: Shape | undefined): boolean => {
    if (inner?.kind === 'union') return inner.items.some(leadsBack)
    if (inner?.kind !== 'reference') return false
    return inner.target === declaration || inner.items.some(leadsBack) || leadsBack(inner.target.shape)
  }
  return leadsBack(shape) ? TERM : shape
}
