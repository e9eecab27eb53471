// A saved session holds `socket.data` as JSON, the form that servers exchange. If JSON changes the data, as it does a Date
// or a Set, the session also holds a structured clone.
import { isDeepStrictEqual, types } from 'node:util'
import { deserialize, serialize } from 'node:v8'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { MAX_DEPTH } from './messages.ts'
import type { SavedSession } from './missed-events.ts'

/**
 * Adds the exact data to a session's JSON copy, if they differ.
 *
 * @param onInstance called with the class name of each object that loses its class
 * @throws RangeError if the data is nested so deeply that encoding it again, with other sessions, might fail
 */
export function withExactData(copy: SavedSession, data: unknown, onInstance: (name: string) => void): SavedSession {
  const exact = toCloneable(data, new Map(), onInstance, 0)
  return isDeepStrictEqual(exact, copy.data) ? copy : { ...copy, exactData: serialize(exact).toString('base64') }
}

export function restoredData({ data, exactData }: SavedSession): unknown {
  return exactData === undefined ? data : deserialize(Buffer.from(exactData, 'base64'))
}

function toCloneable(
  value: unknown,
  copies: Map<object, unknown>,
  onInstance: (name: string) => void,
  depth: number,
): unknown {
  if (typeof value === 'function' || typeof value === 'symbol') return undefined
  if (typeof value !== 'object' || value === null) return value
  if (types.isDate(value) || types.isRegExp(value) || types.isArrayBuffer(value) || ArrayBuffer.isView(value))
    return value
  if (copies.has(value)) return copies.get(value)
  if (depth === MAX_DEPTH) throw new RangeError(`it is nested more than ${MAX_DEPTH} levels deep`)

  const next = (part: unknown): unknown => toCloneable(part, copies, onInstance, depth + 1)
  // A container is registered before it is filled, because it may contain itself.
  const register = <T>(copy: T): T => copies.set(value, copy).get(value) as T
  if (types.isMap(value))
    return [...value].reduce((map, [key, part]) => map.set(next(key), next(part)), register(new Map()))
  if (types.isSet(value))
    return [...value].reduce<Set<unknown>>((set, part) => set.add(next(part)), register(new Set()))
  if (Array.isArray(value)) return Object.assign(register([]), Array.from(value, next))

  const { toJSON, unref, emit } = value as Record<string, unknown>
  if (!isPlainObject(value)) {
    onInstance(value.constructor?.name)
    if (typeof toJSON === 'function') return next(toJSON.call(value))
    // Timers, sockets and database clients belong to this process, and reference much of it.
    if (typeof unref === 'function' || (typeof emit === 'function' && !isSerializable(value))) return undefined
  }
  const copy = register({})
  const fields = Object.fromEntries(Object.entries(value).map(([key, part]) => [key, next(part)]))
  // An assignment would treat a `__proto__` key as the prototype.
  return Object.defineProperties(copy, Object.getOwnPropertyDescriptors(fields))
}

function isSerializable(value: object): boolean {
  try {
    return JSON.stringify(value) !== undefined
  } catch {
    return false
  }
}
