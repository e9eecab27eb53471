/**
 * Validates an untrusted value and returns a sanitized copy, or throws a TypeError that names the invalid field.
 * Overlong strings and lists are truncated, and unknown properties are dropped. Each `time` is converted to the local
 * clock using `ahead`, the number of milliseconds by which the sender's clock is ahead.
 */
export type ReportShape<T> = (value: unknown, path: string, ahead?: number) => T

/** The type that a shape returns. */
export type Shaped<S> = S extends ReportShape<infer T> ? T : never

/** What a sender passes through a shape to get a `T`. It can leave out what is null, and need not truncate anything. */
export type Draft<T> = T extends readonly (infer Item)[]
  ? readonly Draft<Item>[]
  : T extends object
    ? { readonly [K in keyof T as null extends T[K] ? never : K]: Draft<T[K]> } & {
        readonly [K in keyof T as null extends T[K] ? K : never]?: Draft<T[K]> | undefined
      }
    : T

/** A string, truncated to `max` characters. */
export function text(max: number): ReportShape<string> {
  return (value, path) => {
    if (typeof value !== 'string') throw invalidValue(path, 'a string')
    return truncate(value, max)
  }
}

/** A finite number from `min` to `max`. */
export function number(min = -Number.MAX_VALUE, max = Number.MAX_VALUE): ReportShape<number> {
  return (value, path) => {
    if (typeof value !== 'number' || !(value >= min && value <= max))
      throw invalidValue(path, `a number from ${min} to ${max}`)
    return value
  }
}

/** A non-negative number. */
export const count: ReportShape<number> = number(0, Number.MAX_SAFE_INTEGER)

/** Milliseconds since 1970, not corrected for clock skew. */
export const date: ReportShape<number> = number(0, 8.64e15)

/** Milliseconds since 1970 on the sender's clock, converted to the local clock. */
export const time: ReportShape<number> = (value, path, ahead = 0) => date(value, path) - ahead

export const flag: ReportShape<boolean> = (value, path) => {
  if (typeof value !== 'boolean') throw invalidValue(path, 'true or false')
  return value
}

/** One of several strings. */
export function choice<const T extends string>(...values: T[]): ReportShape<T> {
  return (value, path) => {
    if (!values.includes(value as T)) throw invalidValue(path, `one of ${values.join(', ')}`)
    return value as T
  }
}

/** An optional value; null if it is absent. */
export function maybe<T>(shape: ReportShape<T>): ReportShape<T | null> {
  return (value, path, ahead) => (value === undefined || value === null ? null : shape(value, path, ahead))
}

/** An array, truncated to `max` items. */
export function list<T>(max: number, shape: ReportShape<T>): ReportShape<readonly T[]> {
  return (value, path, ahead) => {
    if (!Array.isArray(value)) throw invalidValue(path, 'an array')
    const items: T[] = []
    for (let i = 0; i < value.length && i < max; i++) items.push(shape(value[i], `${path}[${i}]`, ahead))
    return items
  }
}

/** An object with arbitrary keys, of which the first `max` are kept. */
export function byName<T>(
  max: number,
  nameLength: number,
  shape: ReportShape<T>,
): ReportShape<Readonly<Record<string, T>>> {
  return (value, path, ahead) => {
    const found: [string, T][] = []
    for (const [name, item] of Object.entries(object(value, path))) {
      if (found.length === max) break
      found.push([truncate(name, nameLength), shape(item, `${path}.${truncate(name, nameLength)}`, ahead)])
    }
    return Object.fromEntries(found)
  }
}

/** The object type that {@link fields} produces, for use in interface declarations. */
export type Fields<S> = { readonly [K in keyof S]: Shaped<S[K]> }

/** An object with the given properties. */
export function fields<S extends Record<string, ReportShape<unknown>>>(
  shapes: S,
): ReportShape<{ readonly [K in keyof S]: Shaped<S[K]> }> {
  const known = Object.entries(shapes)
  return (value, path, ahead) => {
    const from = object(value, path)
    const read: Record<string, unknown> = {}
    for (const [name, shape] of known) {
      const given = Object.hasOwn(from, name) ? from[name] : undefined
      read[name] = shape(given, path === '' ? name : `${path}.${name}`, ahead)
    }
    return read as Fields<S>
  }
}

/** Truncates a string to `max` UTF-16 code units, without splitting a surrogate pair. */
export function truncate(value: string, max: number): string {
  if (value.length <= max) return value
  const end = value.slice(0, max - 1)
  return `${end.isWellFormed() ? end : end.slice(0, -1)}…`
}

function object(value: unknown, path: string): Record<string, unknown> {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) throw invalidValue(path, 'an object')
  return value as Record<string, unknown>
}

function invalidValue(path: string, expected: string): TypeError {
  return new TypeError(`${path === '' ? 'value' : path}: expected ${expected}`)
}
