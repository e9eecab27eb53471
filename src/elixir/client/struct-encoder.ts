// Converts an object to a struct. The object is one of three things:
//
// - An original, or a spread of one, remembers its term. Unchanged fields are sent from there.
// - A copy that Tsunagi made remembers an outline, from which the same terms are rebuilt. See `outline.ts`.
// - Any other object has only the declared types.
//
// A changed field is converted in the same way for an original and its copy: by its declared type, or else by the
// running schema, or else like the term that it replaces.

import { redactedFields } from '../../erlang/process/redaction.ts'
import { atom, isAtom } from '../../erlang/term/atom.ts'
import { equal } from '../../erlang/term/equal.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { withUndefinedAtoms } from '../../erlang/term/json-values.ts'
import { isList, type Term } from '../../erlang/term/term.ts'
import { isArray } from './collections.ts'
import { describeLostFields, type FieldCheck, needsChecks, needsDefaults } from './defaults.ts'
import { keyFor, moduleAlias } from './names.ts'
import type { FieldConverter } from './objects.ts'
import { findOrigin, moduleOf } from './origin.ts'
import { copiedOutlines, type Outline, RestoredField } from './outline.ts'
import { type CallElixir, copiedMeta } from './record-meta.ts'
import { createsAtoms, fetchColumn } from './running-schema.ts'
import { atomFields, atomMap, dataFields, HIDDEN_FIELDS, isRawTerm, structModule, structTerm } from './terms.ts'
import { term as anyTerm, type Encoding, type Type } from './type.ts'

type Property = [name: string, value: unknown]

/** Converts one object. */
export class StructEncoder {
  readonly #module: string
  readonly #converter: FieldConverter
  readonly #encoding: Encoding
  readonly #checks = new Map<string, FieldCheck>()

  constructor(module: string, converter: FieldConverter, encoding: Encoding) {
    this.#module = module
    this.#converter = converter
    this.#encoding = encoding
  }

  /** @param received the object's own term, or the term that the object replaces */
  encode(value: object, properties: Property[], received: Term): Term {
    const before = structModule(received) === this.#module ? dataFields(received) : new Map<string, Term>()
    if (moduleOf(value) === undefined) return this.#new(value, properties, before)
    if (findOrigin(value) === undefined) return needsChecks(this.#copy(value, properties), this.#checks)

    const names = this.#converter.names(before)
    const given = properties.map(([name, item]) => {
      const key = keyFor(name, names)
      if (!before.has(key)) throw this.#unknownField(key)
      return [key, this.#convert(key, [name, item], before.get(key))] as const
    })
    const fields = new Map(given)
    for (const [key, term] of atomFields(received) ?? [])
      if (!fields.has(key)) fields.set(key, withUndefinedAtoms(term))
    return needsChecks(atomMap(fields), this.#checks)
  }

  /** A new object must not inherit the fields of the struct that it replaces. */
  #new(value: object, properties: Property[], before: ReadonlyMap<string, Term>): Map<Term, Term> {
    const given = this.#converter.encode(properties, this.#encoding, before)

    // A field that is `undefined` gets its default from a client. Anywhere else it is nil, so that the struct is whole.
    const names = this.#converter.names(before)
    const placeholders = Object.keys(value)
      .map((name) => keyFor(name, names))
      .filter((key) => !given.has(key) && !HIDDEN_FIELDS.includes(key))
      .filter((key) => !this.#converter.isClosed || this.#converter.typeOf(key) !== undefined)
    for (const key of placeholders) given.set(key, null)
    return needsDefaults(atomMap([...given, ['__struct__', atom(this.#module)]]), { placeholders })
  }

  #copy(value: object, properties: readonly Property[]): Map<Term, Term> {
    const outlines = copiedOutlines(value)
    const names = this.#converter.names(outlines ?? new Map())
    const given = new Map(
      properties.map((property) => {
        const key = keyFor(property[0], names)
        const outline = outlines?.get(key)
        if (HIDDEN_FIELDS.includes(key)) throw this.#unknownField(key)
        if (outline !== undefined) return [key, this.#restore(key, property, outline)]
        if (this.#encoding.canAskNode) return [key, this.#withoutOutline(key, property)]

        const isKnown = this.#converter.typeOf(key) !== undefined || (!outlines && !this.#converter.isClosed)
        if (!isKnown) throw this.#unknownField(key)
        return [key, this.#convert(key, property, undefined)]
      }),
    )

    const missing = [...(outlines ?? [])].filter(([key]) => !given.has(key))
    const lost = missing.flatMap(([key, outline]) => (outline === 'redacted' ? [key] : []))
    if (lost.length > 0) throw this.#encoding.error(describeLostFields(this.#module, lost))

    // In an original, a field that is `undefined` keeps its value. A copy knows that value only if it was nil.
    const shown = new Map(Object.keys(value).map((name) => [keyFor(name, names), name]))
    for (const [key, outline] of missing) {
      if (outline === 'n') {
        if (shown.has(key) || redactedFields.get(this.#module)?.has(key)) given.set(key, null)
      } else if (shown.has(key) && outline !== 'one' && outline !== 'many') {
        throw this.#encoding.error(
          `${shown.get(key)} is undefined in a copy of a %${moduleAlias(this.#module)}{}, so its value is lost. ` +
            'Keep the value, write null for nil, or remove the property to get its default',
        )
      }
    }

    const meta = copiedMeta(value, this.#module)
    const placeholders = outlines ? this.#placeholders(outlines, meta).filter(([key]) => !given.has(key)) : []
    return needsDefaults(atomMap([...given, ...placeholders, ['__struct__', atom(this.#module)]]), {
      ...(meta && { meta }),
      copy: { received: outlines },
      placeholders: placeholders.map(([key]) => key),
    })
  }

  /** The fields that a copy does not show. They make it a whole struct even where no client adds the defaults. */
  #placeholders(outlines: ReadonlyMap<string, Outline>, meta: object | undefined): [string, Term][] {
    const schema = atom(this.#module)
    const fields = Array.from(outlines, ([key, outline]): [string, Term] => {
      if (outline !== 'one' && outline !== 'many') return [key, null]
      const association = { __field__: atom(key), __owner__: schema, __cardinality__: atom(outline) }
      return [key, structTerm('Elixir.Ecto.Association.NotLoaded', association)]
    })
    if (meta === undefined) return fields
    return [...fields, ['__meta__', structTerm('Elixir.Ecto.Schema.Metadata', { ...meta, schema, context: null })]]
  }

  #restore(key: string, property: Property, outline: Outline): Term {
    const { term, fits, hasMovedEntries } = new RestoredField(...property, outline, this.#encoding)
    if (hasMovedEntries && this.#declared(key) === undefined) {
      throw this.#encoding.error(
        `the Map in ${property[0]} has entries of different Elixir types, and has changed in a copy. Load the record again`,
      )
    }
    if (!fits) return this.#convert(key, property, term)

    // A stored copy can outlive a deploy that removes an enum value, or turns a string column into an enum. The client
    // may be the outdated one instead, so the running schema decides where the two disagree.
    const declared = this.#declared(key)
    const isForeign = (it: Term): boolean => (declared ? !declared.matches(isArray(term) ? [it] : it) : isAtom(it))
    const isText = [property[1]].flat().every((it) => typeof it === 'string')
    if (isText && (isList(term) ? term : [term]).some(isForeign)) {
      this.#checks.set(key, async (call) => (await this.#byColumn(key, property, undefined, call)) ?? term)
    }
    return term
  }

  /**
   * Converts a property that the program has added, or any field of a copy that version 0.6.0 has stored. The client may
   * be outdated, so the running schema decides about a value that contradicts its declared type.
   */
  #withoutOutline(key: string, property: Property): Term {
    if (property[1] === null) return null
    try {
      return this.#convert(key, property, undefined)
    } catch (error) {
      return this.#askSchema(key, property, undefined, error)
    }
  }

  /** Lets the running schema convert a value that has failed with `error`. Returns a placeholder until then. */
  #askSchema(key: string, property: Property, received: Term, error: unknown): Term {
    if (!(error instanceof EncodeError) || !this.#encoding.canAskNode) throw error
    this.#checks.set(key, async (call) => {
      const term = await this.#byColumn(key, property, received, call)
      if (term === undefined) throw error
      return term
    })
    return null
  }

  #convert(key: string, [name, value]: Property, received: Term): Term {
    const declared = this.#declared(key)
    let term: Term
    try {
      term = this.#encoding.encode(name, value, declared, received)
    } catch (error) {
      if (declared !== undefined) throw error
      return this.#askSchema(key, [name, value], received, error)
    }

    const keepsKind = term === received || (typeof term !== 'object' && typeof term === typeof received)
    const isCertain = declared !== undefined || keepsKind || value === null || typeof value === 'boolean'
    if (isCertain || isRawTerm(value) || moduleOf(value) !== undefined) return term
    if (findOrigin(value) !== undefined && equal(term, received)) return term

    this.#checks.set(key, async (call) => {
      const column = await this.#byColumn(key, [name, value], received, call)
      if (column !== undefined) return column
      if (!(await createsAtoms(value, term, received, call))) return term
      const place = `the ${key} field of a %${moduleAlias(this.#module)}{}`
      throw new EncodeError(`${place} would create an atom. Wrap user input in params(), or a new atom in atom()`)
    })
    return term
  }

  /** Converts a value by the running schema. Undefined if the schema says nothing about such a value. */
  async #byColumn(key: string, [name, value]: Property, received: Term, call: CallElixir): Promise<Term> {
    const column = await fetchColumn(this.#module, key, call)
    const applies = column !== undefined && (column.isEnum || column.type.accepts(value))
    return applies ? this.#encoding.encode(name, value, column.type, received) : undefined
  }

  #declared(key: string): Type | undefined {
    const type = this.#converter.typeOf(key)
    return type === anyTerm ? undefined : type
  }

  #unknownField(key: string): Error {
    return this.#encoding.error(`%${moduleAlias(this.#module)}{} has no field ${key}`)
  }
}
