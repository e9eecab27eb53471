// Rejects the values that resemble one that can be sent, but would arrive without a part of their data.

import { isDeepStrictEqual, types } from 'node:util'
import { EncodeError } from './errors.ts'
import { isTermObject } from './type-guards.ts'

export function isIterable(object: object): boolean {
  // Reading the properties instead is much slower for objects that were built with a spread.
  return Symbol.iterator in object || Symbol.asyncIterator in object
}

/** An object literal's items are behind a symbol key, which is not sent. @throws EncodeError */
export function rejectIterable(object: object): void {
  if (Symbol.asyncIterator in object) throw new EncodeError('an async iterable object would lose its items')
  if (Symbol.iterator in object)
    throw new EncodeError('an iterable object would lose its items (convert it to an array)')
}

/** A built-in has no place for fields, and an instance of a subclass is sent as its built-in. @throws EncodeError */
export function rejectSubclassFields(value: object): void {
  const prototype = Object.getPrototypeOf(value)
  if (prototype === Map.prototype || prototype === Set.prototype) return rejectNamedProperty(value)
  if (prototype === Buffer.prototype || prototype === null || isTermObject(value)) return

  // Comparing names also recognizes the built-ins of another realm.
  const name = prototype.constructor?.name
  const builtIn = builtInName(value)
  if (builtIn === undefined || name === builtIn || name === 'Buffer' || !hasFields(value, builtIn)) return
  throw new EncodeError(
    `a subclass of ${builtIn} (${name || 'anonymous'}) would lose its fields (convert it to plain data, or register its class in \`types\`)`,
  )
}

/** Such a property is usually meant as an entry, as in `scores[name] = 1`. */
function rejectNamedProperty(collection: object): void {
  // Unlike `Object.keys`, the loop allocates nothing.
  for (const name in collection) {
    if (!Object.hasOwn(collection, name)) continue
    throw new EncodeError(
      `a Map or a Set would lose its property ${JSON.stringify(name)} (call set() or add() instead)`,
    )
  }
}

/** Errors are not listed, because they leave out their fields on purpose. */
function builtInName(value: object): string | undefined {
  if (Array.isArray(value)) return 'Array'
  if (ArrayBuffer.isView(value)) return (value as Uint8Array)[Symbol.toStringTag]
  if (value instanceof URL) return 'URL'
  if (types.isMap(value)) return 'Map'
  if (types.isSet(value)) return 'Set'
  if (types.isDate(value)) return 'Date'
  if (types.isRegExp(value)) return 'RegExp'
  return types.isArrayBuffer(value) ? 'ArrayBuffer' : undefined
}

function hasFields(value: object, builtIn: string): boolean {
  if (types.isTypedArray(value)) {
    // Listing the keys would create a string for each byte.
    const bare = Reflect.construct(Reflect.get(globalThis, builtIn), [value.buffer, value.byteOffset, value.length])
    return !isDeepStrictEqual(value, Object.setPrototypeOf(bare, Object.getPrototypeOf(value)))
  }
  // An array lists its indexes first.
  const last = Object.keys(value).at(-1)
  return last !== undefined && !(Array.isArray(value) && /^\d+$/.test(last))
}
