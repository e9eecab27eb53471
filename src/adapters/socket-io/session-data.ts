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
 * @throws TypeError if the data holds an instance that would lose its class. A recovered socket skips the middleware
 *   that created the instance, so the client must connect anew
 * @throws RangeError if the data is nested so deeply that encoding it again, with other sessions, might fail
 */
export function withExactData(copy: SavedSession, data: unknown): SavedSession {
  const exact = toCloneable(data, new Map(), 0)
  return isDeepStrictEqual(exact, copy.data) ? copy : { ...copy, exactData: serialize(exact).toString('base64') }
}

export function restoredData({ data, exactData }: SavedSession): unknown {
  return exactData === undefined ? data : deserialize(Buffer.from(exactData, 'base64'))
}

function toCloneable(value: unknown, copies: Map<object, unknown>, depth: number): unknown {
  if (typeof value === 'function' || typeof value === 'symbol') return undefined
  if (typeof value !== 'object' || value === null) return value
  if (types.isDate(value) || types.isRegExp(value) || types.isArrayBuffer(value) || ArrayBuffer.isView(value))
    return value
  if (copies.has(value)) return copies.get(value)
  if (depth === MAX_DEPTH) throw new RangeError(`it is nested more than ${MAX_DEPTH} levels deep`)

  const next = (part: unknown): unknown => toCloneable(part, copies, depth + 1)
  // A container is registered before it is filled, because it may contain itself.
  const register = <T>(copy: T): T => copies.set(value, copy).get(value) as T
  if (types.isMap(value))
    return [...value].reduce((map, [key, part]) => map.set(next(key), next(part)), register(new Map()))
  if (types.isSet(value))
    return [...value].reduce<Set<unknown>>((set, part) => set.add(next(part)), register(new Set()))
  if (Array.isArray(value)) return Object.assign(register([]), Array.from(value, next))

  if (!isPlainObject(value)) {
    // A timer belongs to the connection that has ended, and the `connection` handler starts another.
    if ('hasRef' in value && 'refresh' in value) return undefined
    throw new TypeError(`socket.data holds an instance of ${value.constructor?.name}. Store plain data instead`)
  }
  const copy = register({})
  const fields = Object.fromEntries(Object.entries(value).map(([key, part]) => [key, next(part)]))
  // An assignment would treat a `__proto__` key as the prototype.
  return Object.defineProperties(copy, Object.getOwnPropertyDescriptors(fields))
}
