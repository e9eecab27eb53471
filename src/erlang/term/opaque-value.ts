// A decoder never throws because of a registered type, since that would lose the rest of the message. It leaves an
// `OpaqueValue` in place, and the code that hands a value to the application fails only that call, key or broadcast.
import { DecodeError } from './errors.ts'
import { isPlainObject } from './type-guards.ts'

/** Until a value has failed to decode, there is nothing to search for. */
let hasAnyFailed = false

/** A value of a registered type in its encoded form. It can be sent and stored again without loss. */
export class OpaqueValue {
  /** The name under which the type is registered. */
  readonly type: string
  /** What the type's `encode` returned. */
  readonly value: unknown
  readonly #failure: string | undefined

  /** @param failure why the value could not be restored, if that was attempted */
  constructor(type: string, value: unknown, failure?: string) {
    this.type = type
    this.value = value
    this.#failure = failure
    hasAnyFailed ||= failure !== undefined
  }

  get error(): DecodeError | undefined {
    return this.#failure === undefined ? undefined : new DecodeError(this.#failure)
  }
}

/** Returns the error for a part of a received value that this node could not restore. */
export function findTypeFailure(value: unknown): DecodeError | undefined {
  return hasAnyFailed ? findFailed(value)?.error : undefined
}

/** Returns a received value if this node has restored all its parts. @throws DecodeError */
export function checkRestored<Value>(value: Value): Value {
  const failure = findTypeFailure(value)
  if (failure !== undefined) throw failure
  return value
}

/** Searches a decoded value for an {@link OpaqueValue} that could not be restored. */
function findFailed(root: unknown): OpaqueValue | undefined {
  // A `Set` visits the members that are added during the loop, once each. A local message can contain itself.
  const values = new Set([root])
  for (const value of values) {
    if (value instanceof OpaqueValue && value.error !== undefined) return value
    for (const part of partsOf(value)) if (typeof part === 'object') values.add(part)
  }
  return undefined
}

function partsOf(value: unknown): Iterable<unknown> {
  if (Array.isArray(value) || value instanceof Map || value instanceof Set) return value
  if (value instanceof AggregateError) return [value.cause, value.errors]
  if (value instanceof Error) return [value.cause]
  return isPlainObject(value) ? Object.values(value) : []
}
