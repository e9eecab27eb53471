import { decode } from './decode.ts'
import { encodeMarked } from './encode.ts'
import { ExactValue } from './encoder.ts'
import type { Term } from './term.ts'

/**
 * Wraps a value so that a Tsunagi node decodes exactly the types that were sent: a small `bigint` stays a `bigint`, a
 * `Buffer` a `Buffer`, a `Map` with atom keys a `Map`, and an object an object even with `keys: 'strings'`. Other
 * nodes see the usual term.
 *
 * The encoder removes the wrapper, so a local receiver must be sent {@link copyExact} instead.
 */
export function exact(value: unknown): Term {
  return new ExactValue(value) as unknown as Term
}

/**
 * Returns the deep copy that another node would receive for `exact(value)`.
 *
 * @throws EncodeError with the path to the value that cannot be encoded
 */
export function copyExact<T>(value: T): T {
  if (typeof value === 'string') return value.toWellFormed() as T
  const isPrimitive = typeof value !== 'object' && typeof value !== 'function' && typeof value !== 'symbol'
  return isPrimitive ? value : (decode(encodeMarked(exact(value))) as T)
}
