// Reads, compares and replaces what one object holds, as a flat list. Nested objects are items of that list.
import { isDeepStrictEqual, types as nodeTypes } from 'node:util'
import { encodeValue } from '../../calls/protocol/wire.ts'
import { isAtom } from '../../erlang/term/atom.ts'
import { setProperty } from '../../erlang/term/decoder.ts'
import { Pid, Port, Reference } from '../../erlang/term/identifiers.ts'
import { isTuple, type Term } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'

/**
 * | Kind | Contents |
 * |---|---|
 * | `object`, `map` | Each key, followed by its value |
 * | `list`, `set` | The elements |
 * | `date` | The time |
 * | `bytes` | The bytes of a `Buffer` or a typed array, as a string |
 * | `instance` | The encoding of anything else, as a string, because only its codec can see inside |
 */
export type Kind = 'object' | 'list' | 'map' | 'set' | 'date' | 'bytes' | 'instance'

/** Stands for a getter's value, so that the getter is refused without being run. */
export const GETTER: unique symbol = Symbol('getter')

const NO_NAMES: readonly string[] = []

/** Whether a value is an object that can change. */
export function isMutable(value: unknown): value is object {
  if (typeof value !== 'object' || value === null) return false
  if (Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype) return true
  return !(isAtom(value) || value instanceof Pid || value instanceof Reference || value instanceof Port)
}

/** A subclass of a built-in class can be registered and have other fields, so it counts as an instance. */
export function kindOf(object: object): Kind {
  if (isPlainObject(object)) return 'object'
  if (Buffer.isBuffer(object)) return object.constructor === Buffer ? 'bytes' : 'instance'
  if (isTuple(object)) return 'list'

  // Built-in classes of any realm extend `Object` directly, apart from the typed arrays.
  const prototype: object = Object.getPrototypeOf(object)
  if (ArrayBuffer.isView(object)) return Object.hasOwn(prototype, 'BYTES_PER_ELEMENT') ? 'bytes' : 'instance'
  if (!isPlainObject(prototype)) return 'instance'
  if (Array.isArray(object)) return 'list'
  if (nodeTypes.isDate(object)) return 'date'
  if (nodeTypes.isMap(object)) return 'map'
  return nodeTypes.isSet(object) ? 'set' : 'instance'
}

export function contentsOf(object: object, kind: Kind, types: TypeRegistry | undefined): unknown[] {
  switch (kind) {
    case 'object': {
      const keys = Object.keys(object)
      const contents = new Array(2 * keys.length)
      for (let i = 0; i < keys.length; i++) {
        const { get, value } = Object.getOwnPropertyDescriptor(object, keys[i] as string) as PropertyDescriptor
        contents[2 * i] = keys[i]
        contents[2 * i + 1] = get === undefined ? value : GETTER
      }
      return contents
    }
    case 'list':
      return Array.prototype.slice.call(object, 0, lengthBeforeHole(object as unknown[]))
    case 'map':
      return [...(object as Map<unknown, unknown>)].flat()
    case 'set':
      return [...(object as Set<unknown>)]
    case 'date':
      return [(object as Date).getTime()]
    case 'bytes':
      return [bytesOf(object).toString('latin1')]
    case 'instance':
      try {
        return [encodeValue(object, types).bytes.toString('latin1')]
      } catch {
        // Encoding the whole value reports this, with the path.
        return [undefined]
      }
  }
}

/** A sparse array cannot be stored, and may have billions of holes. */
export function lengthBeforeHole(list: readonly unknown[]): number {
  let length = 0
  while (length < list.length && (list[length] !== undefined || length in list)) length++
  return length
}

/** Returns the properties that are no part of an object's contents, as after `list[name] = value`. */
export function extraProperties(object: object, kind: Kind): readonly string[] {
  if (kind === 'object' || kind === 'instance') return NO_NAMES
  if (kind !== 'list' && kind !== 'bytes') return Object.keys(object)

  // `Object.keys` makes a string of each index, which is too slow for every turn.
  const { length } = object as unknown[]
  const hasNone =
    kind === 'list' ? Object.values(object).length <= length : isDeepStrictEqual(object, (object as Buffer).subarray())
  return hasNone ? NO_NAMES : Object.keys(object).slice(length)
}

/**
 * Compares with the result of {@link contentsOf}, which never matches an object with {@link extraProperties}. Every turn
 * does this for every object.
 */
export function hasContents(
  object: object,
  kind: Kind,
  contents: readonly unknown[],
  types: TypeRegistry | undefined,
): boolean {
  if (extraProperties(object, kind).length > 0) return false

  let i = 0
  switch (kind) {
    case 'object':
      for (const key in object) {
        // V8 removes this form of the check from a `for in` loop.
        if (!hasOwn.call(object, key)) continue
        if (contents[i++] !== key) return false
        const value = contents[i++]
        if (value !== GETTER && !Object.is(value, (object as Record<string, unknown>)[key])) return false
      }
      return i === contents.length
    case 'list':
      return isSameList(object as unknown[], contents)
    case 'map':
      for (const [key, value] of object as Map<unknown, unknown>) {
        if (!Object.is(key, contents[i++]) || !Object.is(value, contents[i++])) return false
      }
      return i === contents.length
    default:
      return isSameList(contentsOf(object, kind, types), contents)
  }
}

/** The reverse of {@link contentsOf}, for every kind but `instance`. */
export function setContents(object: object, kind: Kind, contents: readonly unknown[]): void {
  if (kind === 'object') setProperties(object as Record<string, Term>, contents)
  else if (kind === 'date') (object as Date).setTime(contents[0] as number)
  else if (kind === 'bytes') bytesOf(object).write(contents[0] as string, 'latin1')
  else if (kind === 'list') {
    const list = object as unknown[]
    list.length = 0
    for (const element of contents) list.push(element)
  } else if (kind === 'set') {
    const set = object as Set<unknown>
    set.clear()
    for (const member of contents) set.add(member)
  } else if (kind === 'map') {
    const map = object as Map<unknown, unknown>
    map.clear()
    for (let i = 0; i < contents.length; i += 2) map.set(contents[i], contents[i + 1])
  }
}

function setProperties(object: Record<string, Term>, contents: readonly unknown[]): void {
  // The order of the keys is a part of the value, so all keys from the first difference on are added again.
  const keys = Object.keys(object)
  const firstDifferent = keys.findIndex((key, i) => key !== contents[2 * i])
  if (firstDifferent >= 0) for (const key of keys.slice(firstDifferent)) delete object[key]

  for (let i = 0; i < contents.length; i += 2) setProperty(object, contents[i] as string, contents[i + 1] as Term)
}

const hasOwn = Object.prototype.hasOwnProperty

function bytesOf(view: object): Buffer {
  const { buffer, byteOffset, byteLength } = view as ArrayBufferView
  return Buffer.from(buffer, byteOffset, byteLength)
}

function isSameList(a: readonly unknown[], b: readonly unknown[]): boolean {
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (!Object.is(a[i], b[i])) return false
  return true
}
