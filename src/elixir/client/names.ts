// Converts between Elixir's snake_case names and JavaScript's camelCase names.

/** `insertedAt` becomes `inserted_at`. A key that would not convert back, such as `en-US` or `ETag`, is left alone. */
export function toSnakeCase(name: string): string {
  const converted = name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  return toCamelCase(converted) === name ? converted : name
}

/** `inserted_at` becomes `insertedAt`. An underscore stays where removing it could not be undone, as in `line_1`. */
export function toCamelCase(name: string): string {
  if (!name.includes('_') || /[A-Z]/.test(name)) return name
  return name.replace(/(?<=[a-z\d])_([a-z])/g, (_, letter: string) => letter.toUpperCase())
}

/**
 * Maps JavaScript property names to the Elixir keys that they stand for. If both `user_id` and `userId` are keys, each
 * keeps its spelling.
 */
export function propertyNames(keys: readonly string[]): Map<string, string> {
  const taken = new Set(keys)
  return new Map(
    keys.map((key) => {
      const property = toCamelCase(key)
      return [taken.has(property) ? key : property, key]
    }),
  )
}

/** `addressLine1` for `addressLine_1`. It is only accepted, because results keep the spelling that can be undone. */
export function propertyAlias(property: string): string {
  return property.replace(/_(?=\d)/g, '')
}

/** Maps `includeDeleted` to `includeDeleted?`, unless both are options. */
export function optionAliases(properties: readonly string[]): Map<string, string> {
  const predicates = properties.filter((it) => it.endsWith('?') && !properties.includes(it.slice(0, -1)))
  return new Map(predicates.map((it) => [it.slice(0, -1), it]))
}

/** The Elixir key for a property or its alias. `names` is the result of {@link propertyNames}. */
export function keyFor(property: string, names: ReadonlyMap<string, string>): string {
  return (
    names.get(property) ?? [...names].find(([name]) => propertyAlias(name) === property)?.[1] ?? toSnakeCase(property)
  )
}

/** `Elixir.MyApp.User` becomes `MyApp.User`, and Erlang's `lists` becomes `:lists`, as in Elixir source. */
export function moduleAlias(atomText: string): string {
  return atomText.startsWith('Elixir.') ? atomText.slice('Elixir.'.length) : `:${atomText}`
}

/** The inverse of {@link moduleAlias}. Also accepts the atom's text: `Elixir.MyApp.User` or `lists`. */
export function moduleAtomText(module: string): string {
  if (module.startsWith(':')) return module.slice(1)
  return /^[A-Z]/.test(module) && !module.startsWith('Elixir.') ? `Elixir.${module}` : module
}
