// Chooses TypeScript names for the node's types, functions and parameters.
import { moduleAlias, toCamelCase } from '../client/names.ts'
import type { Declaration } from './shape.ts'

/** The globals and imports that generated code uses, and globals that would be confusing to shadow. */
const RESERVED_TYPES = `Array Boolean Changeset ClientNode ClientOptions ClientTarget Date ElixirError Err Error
  ExternalFun Fun Function Map Number Object Ok Omit Opaque Params Partial Pid Port Promise Range ReadonlyMap ReadonlySet
  Record Reference Result Set Specs String Symbol Type Uint8Array`.split(/\s+/)

const RESERVED_WORDS = new Set(
  `arguments await break case catch class const continue debugger default delete do else enum eval export extends false
  finally for function if implements import in instanceof interface let new null package private protected public return
  static super switch t this throw true try typeof var void while with yield`.split(/\s+/),
)

/** Joins the ASCII words of a name: `MyApp.user_id` becomes `MyAppUserId`. */
export function pascalCase(text: string): string {
  const name = (text.match(/[A-Za-z\d]+/g) ?? []).map((word) => word.charAt(0).toUpperCase() + word.slice(1)).join('')
  return /^[A-Z]/.test(name) ? name : `T${name}`
}

/** `HTTPClient` becomes `httpClient`. */
export function lowerFirstWord(name: string): string {
  return name.replace(/^[A-Z](?:[A-Z]*(?![a-z]))?/, (capitals) => capitals.toLowerCase())
}

/** A name that is not in `taken`, to which it is added. */
export function claim(name: string, taken: Set<string>): string {
  let unique = name
  for (let n = 2; taken.has(unique); n++) unique = `${name}${n}`
  taken.add(unique)
  return unique
}

/** Gives each item the first of its candidate names that no other item wants. */
function assignNames<Item>(candidates: ReadonlyMap<Item, readonly string[]>, taken: Set<string>): Map<Item, string> {
  const remaining = new Map(Array.from(candidates, ([item, names]) => [item, [...names]]))
  for (;;) {
    const wanted = [...remaining.values()].map(([name]) => name)
    const isContested = ([name = '']: string[]): boolean =>
      taken.has(name) || wanted.indexOf(name) !== wanted.lastIndexOf(name)
    const losers = [...remaining.values()].filter((names) => names.length > 1 && isContested(names))
    if (losers.length === 0) break
    for (const names of losers) names.shift()
  }
  return new Map(Array.from(remaining, ([item, [name = '']]) => [item, claim(name, taken)]))
}

/** `User`, `AccountsUser`, `MyAppAccountsUser`. */
function qualifiedNames(module: string, suffix: string): string[] {
  const segments = moduleAlias(module).split('.')
  return segments.map((_, i) => pascalCase(`${segments.slice(-i - 1).join('.')}.${suffix}`))
}

export interface TypeNames {
  /** The name of each module's client interface. */
  readonly clients: ReadonlyMap<string, string>
  readonly declarations: ReadonlyMap<Declaration, string>
  readonly taken: ReadonlySet<string>
}

/** A type's name starts with its module's, unless the client is for that module and the name is unambiguous. */
export function nameTypes(
  modules: readonly string[],
  declarations: readonly Declaration[],
  inputs: ReadonlyMap<Declaration, Declaration>,
): TypeNames {
  const taken = new Set(RESERVED_TYPES)
  const clients = assignNames(new Map(modules.map((module) => [module, qualifiedNames(module, 'client')])), taken)

  const candidates = declarations.map((declaration) => {
    const { module, name, variables } = declaration
    const names = qualifiedNames(module, name === 't' ? '' : name)
    if (name !== 't' && modules.includes(module)) names.unshift(pascalCase(name))
    // Elixir can overload a type by its number of parameters.
    const isOverload = declarations.some(
      (it) => it.module === module && it.name === name && it.variables.length < variables.length,
    )
    return [declaration, isOverload ? names.map((it) => `${it}Of`) : names] as const
  })
  const names = assignNames(new Map(candidates), taken)
  // Input types are named last, so that they never take the name of an application's type.
  for (const [declaration, input] of inputs) names.set(input, claim(`${names.get(declaration)}Input`, taken))
  return { clients, declarations: names, taken }
}

/**
 * Maps Elixir function names to method names. `get_user!` is `getUserOrThrow`, and `valid?` is `valid`, or `isValid` if
 * `valid` exists too. A method called `then` would make the client look like a promise.
 */
export function nameMethods(names: readonly string[]): Map<string, string> {
  const taken = new Set<string>()
  const preferred = (name: string): string => {
    if (name === 'then' || name === 'toJSON') return `${name}_`
    if (name.endsWith('!')) return `${toCamelCase(name.slice(0, -1))}OrThrow`
    if (!name.endsWith('?')) return toCamelCase(name)
    return toCamelCase(names.includes(name.slice(0, -1)) ? `is_${name.slice(0, -1)}` : name.slice(0, -1))
  }
  return new Map(names.map((name) => [name, claim(preferred(name), taken)]))
}

/** A valid identifier that is not in `taken`, to which it is added. */
export function nameParameter(name: string, taken: Set<string>): string {
  const identifier = lowerFirstWord(pascalCase(name))
  return claim(RESERVED_WORDS.has(identifier) ? `${identifier}Value` : identifier, taken)
}
