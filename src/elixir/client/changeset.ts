import { atomName } from '../../erlang/term/atom.ts'
import { withUndefinedAtoms } from '../../erlang/term/json-values.ts'
import { isList, isTuple, print, type Term } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { toCamelCase } from './names.ts'
import { rememberStruct, structName } from './origin.ts'
import { atomFields, field, keywordGet, structModule, tuplesIn } from './terms.ts'
import { type Decode, defineType, type Type } from './type.ts'

/**
 * The outcome of an `Ecto.Changeset`. Its params and changes can contain passwords, so they are not exposed. They are
 * still there when you send the changeset back.
 */
export interface Changeset {
  readonly valid: boolean
  /** The operation that was attempted, such as `insert`. */
  readonly action: string | null
  /** Messages by field. The key is a path for errors in embeds and associations: `address.zipCode`, `items.0.name`. */
  readonly errors: { readonly [field: string]: readonly string[] | undefined }
}

function isChangeset(term: Term): boolean {
  return structModule(term) === 'Elixir.Ecto.Changeset'
}

/** Fills in placeholders such as `%{count}` from `{message, options}`. */
function formatMessage(error: Term, decode: Decode): string {
  const [message, options] = isTuple(error) ? error : [error]
  if (typeof message !== 'string') return print(message)
  return message.replace(/%\{(\w+)\}/g, (placeholder, name: string) => {
    const option = keywordGet(options, name)
    return option === undefined ? placeholder : String(decode(option))
  })
}

function collectErrors(term: Term, prefix: string, errors: Map<string, string[]>, decode: Decode): void {
  if (!isChangeset(term)) return
  for (const [key, error] of tuplesIn(field(term, 'errors'))) {
    const path = prefix + toCamelCase(String(key))
    errors.set(path, [...(errors.get(path) ?? []), formatMessage(error, decode)])
  }

  for (const [key, change] of atomFields(field(term, 'changes')) ?? []) {
    const path = `${prefix}${toCamelCase(key)}.`
    if (!isList(change)) collectErrors(change, path, errors, decode)
    else {
      // Ecto prepends a changeset for each child that is replaced. Skip those, so that indexes match the params.
      const children = change.filter((child) => atomName(field(child, 'action')) !== 'replace')
      for (const [i, child] of children.entries()) collectErrors(child, `${path}${i}.`, errors, decode)
    }
  }
}

/** `Ecto.Changeset.t()`: a {@link Changeset}. */
export const changeset: Type = defineType({
  expected: 'a changeset from Elixir',
  accepts: (value) => isPlainObject(value) && structName(value) === 'Ecto.Changeset',
  matches: isChangeset,
  encode: (_value, _encoding, original) => withUndefinedAtoms(original),
  decode(term, decode) {
    const errors = new Map<string, string[]>()
    collectErrors(term, '', errors, decode)
    const value: Changeset = {
      valid: field(term, 'valid?') === true,
      action: decode(field(term, 'action')) as string | null,
      errors: Object.fromEntries(errors),
    }
    return rememberStruct(value, term, changeset)
  },
})
