// What a client returns, it accepts. A result can be a wider form of a struct, such as a record that has no id yet, so
// parameters use a second type that covers every such form in the file. It exists only in TypeScript: a received value
// goes back as it came, whatever its converter declares.
import { getOrAdd } from '../../base/maps.ts'
import {
  children,
  type Declaration,
  descendants,
  type Field,
  mapChildren,
  type Shape,
  type Signature,
  TERM,
  union,
} from './shape.ts'

/** The named types in a parameter. Params only borrow the names of a schema's fields. */
function targetsIn(shape: Shape): Declaration[] {
  if (shape.kind === 'params') return []
  return [...(shape.kind === 'reference' ? [shape.target] : []), ...children(shape).flatMap(targetsIn)]
}

/** A signature as TypeScript declares it. */
export interface Overload extends Signature {
  /** The constraints of its type variables. */
  readonly bounds?: ReadonlyMap<string, Shape>
}

export class InputTypes {
  /** The input type of each declaration that has needed one so far. */
  readonly declarations = new Map<Declaration, Declaration>()
  /** The wider fields that each struct has in any result. */
  readonly #changes = new Map<Declaration, Field[]>()

  constructor(results: readonly Shape[]) {
    for (const shape of results.flatMap(descendants)) {
      if (shape.kind === 'amended' && shape.items[0]?.kind === 'reference')
        getOrAdd(this.#changes, shape.items[0].target, () => []).push(...shape.changes)
    }
  }

  /**
   * The overloads that let a function take wider forms. If it returns a struct that it also takes, it may return the
   * form that it was given, so it gets a second overload: `<Given extends UserInput>(user: Given): User | Given`.
   */
  overloads(signature: Signature, isLast: boolean): Overload[] {
    const returned = targetsIn(signature.result).map((it) => this.declarations.get(it))
    const bounds = new Map<string, Extract<Shape, { kind: 'reference' }>>()
    const generalize = (shape: Shape): Shape => {
      if (shape.kind !== 'reference' || !returned.includes(shape.target)) return mapChildren(shape, generalize)
      // The space keeps the name apart from the variables of a spec.
      const name = `given ${bounds.size > 0 ? bounds.size + 1 : ''}`
      bounds.set(name, shape)
      return { kind: 'variable', name }
    }
    const addGiven = (shape: Shape): Shape => {
      const input = shape.kind === 'reference' && this.declarations.get(shape.target)
      const given = [...bounds].filter(([, it]) => it.target === input)
      return union([mapChildren(shape, addGiven), ...given.map(([name]): Shape => ({ kind: 'variable', name }))])
    }

    const parameters = signature.parameters.map((it) => ({ ...it, shape: generalize(this.widen(it.shape)) }))
    if (bounds.size === 0) return [{ ...signature, parameters }]
    const doc = 'Takes any form of the struct, and keeps that form in the result.'
    const wider = { ...signature, parameters, result: addGiven(signature.result), bounds, doc, isInferred: false }
    const repeated = {
      ...signature,
      doc: 'Repeated, because `ReturnType` and callbacks use the last overload.',
      isInferred: false,
    }
    return [signature, wider, ...(isLast ? [repeated] : [])]
  }

  /** A parameter's type, with input types in place of the declarations that have wider forms. */
  widen(shape: Shape): Shape {
    if (!this.#hasWiderForm(shape)) return shape
    const widened = mapChildren(shape, (child) => this.widen(child))
    if (widened.kind !== 'reference' || !this.#hasWiderForm({ ...widened, items: [] })) return widened
    return { ...widened, target: this.#inputOf(widened.target) }
  }

  /** A wider record inside a schema makes the whole field `unknown`, so schemas need not be searched. */
  #hasWiderForm(shape: Shape): boolean {
    const reached = new Set(targetsIn(shape))
    for (const target of reached) {
      if (this.#changes.has(target)) return true
      if (!target.isSchema) for (const inner of targetsIn(target.shape ?? TERM)) reached.add(inner)
    }
    return false
  }

  #inputOf(target: Declaration): Declaration {
    const existing = this.declarations.get(target)
    if (existing !== undefined) return existing

    const input: Declaration = { ...target, name: `${target.name} input`, shape: undefined }
    this.declarations.set(target, input)
    input.shape =
      target.shape?.kind === 'struct' ? this.#struct(target, target.shape.fields) : this.widen(target.shape ?? TERM)
    return input
  }

  #struct(target: Declaration, fields: readonly Field[]): Shape {
    const changes = fields.flatMap((field) => {
      const own = target.isSchema ? field.shape : this.widen(field.shape)
      const forms = (this.#changes.get(target) ?? []).filter((it) => it.name === field.name).map((it) => it.shape)
      return own === field.shape && forms.length === 0 ? [] : [{ ...field, shape: union([own, ...forms]) }]
    })
    const items = target.variables.map((name): Shape => ({ kind: 'variable', name }))
    return { kind: 'amended', items: [{ kind: 'reference', target, items }], changes }
  }
}
