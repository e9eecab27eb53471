// The arguments, results and stream items of typed calls. They often come from a request's body, so whatever they hold,
// they either arrive or fail their own call on the sender.
import { encodeTerm } from '../../erlang/term/encode.ts'
import { EncodedTerm, ExactValue } from '../../erlang/term/encoder.ts'
import { TOO_DEEP } from '../../erlang/term/errors.ts'
import { EncodeError, type Term } from '../../erlang/term/index.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { toPlainInstances } from './plain-instances.ts'

/**
 * The levels of nesting that are reserved for whatever encloses a value: a message, a chain of errors or an actor's
 * record. A snapshot is copied into those without being checked again.
 */
const ENVELOPE_DEPTH = 32

const ATOM_KEYS = { forTsunagi: true }
const ANY_KEYS = { forTsunagi: true, anyKeys: true }

/** A snapshot with an object key that cannot be an atom. Errors and stored replies carry it as a binary. */
export class AnyKeysTerm extends EncodedTerm {}

/** Wraps a value that is sent without a snapshot. If that fails, {@link encodeCallValue} sends it or says why it cannot. */
export function callValue(value: unknown): Term {
  return (value instanceof EncodedTerm ? value : new ExactValue(value, ENVELOPE_DEPTH, true)) as unknown as Term
}

/** Takes a snapshot of a value, whose objects can have any keys. @throws EncodeError */
export function encodeAnyKeys(value: unknown, types: TypeRegistry | undefined): EncodedTerm {
  try {
    return encodeTerm(callValue(value), ATOM_KEYS, types)
  } catch (error) {
    if (!(error instanceof EncodeError) || error.message === TOO_DEEP) throw error
    const exact = new ExactValue(value, ENVELOPE_DEPTH) as unknown as Term
    const { bytes, parts } = encodeTerm(exact, ANY_KEYS, types)
    return new AnyKeysTerm(bytes, [], [], parts)
  }
}

/** Like {@link encodeAnyKeys}, with the `instances` option. @throws EncodeError */
export function encodeCallValue(value: unknown, types: TypeRegistry | undefined): EncodedTerm {
  if (value instanceof EncodedTerm) return value
  try {
    return encodeAnyKeys(withPlainInstances(value, types), types)
  } catch (error) {
    const advice = error instanceof EncodeError ? adviceFor(error, value, types) : undefined
    if (advice === undefined) throw error
    const { message, path } = error as EncodeError
    throw Object.assign(new EncodeError(`${message}. ${advice}`), { path })
  }
}

function adviceFor(error: EncodeError, value: unknown, types: TypeRegistry | undefined): string | undefined {
  if (Symbol.asyncIterator in new Object(valueAt(value, error.path))) {
    return "A stream must be the whole result or its own argument, and so must an uploaded file. Send the other fields separately, or as the stream's first item."
  }
  if (!error.message.startsWith('an instance of ')) return undefined
  if (error.message.startsWith('an instance of Promise ')) return 'Is an `await` missing?'
  const advice = 'Convert it to plain data, or register its class in `types`.'
  if (types?.sendsInstances !== false) return advice
  return `${advice} To send entities and DTOs as plain objects, use startNode({ instances: 'json' }).`
}

/** Follows the path of an `EncodeError`. Returns undefined if it leads through a `Map` or an unusual key. */
function valueAt(value: unknown, path: string): unknown {
  return (path.match(/[^.[\]]+/g) ?? []).reduce((outer, key) => (outer as Record<string, unknown>)?.[key], value)
}

/** Applies the `instances` option. Even a value that could be sent is converted, since its `toJSON` may hide a secret. */
export function withPlainInstances(value: unknown, types: TypeRegistry | undefined): unknown {
  return types?.sendsInstances === true ? toPlainInstances(value, types) : value
}

const OUTCOMES = {
  arguments: 'was not called, because an argument cannot be sent',
  result: 'has run, but its result cannot be sent',
  item: 'has run, but an item of its stream cannot be sent',
}

/**
 * Adds the method, and whether it has run, to an encoder's error. Other errors are returned unchanged.
 *
 * @param method such as `orders.place`
 */
export function explainUnsendable(error: unknown, method: string, part: keyof typeof OUTCOMES): unknown {
  if (!(error instanceof EncodeError)) return error
  return Object.assign(new EncodeError(`${method} ${OUTCOMES[part]}: ${error.message}`), { path: error.path })
}

/** Like {@link explainUnsendable}, for a provider. It also logs the error, because the caller cannot fix the method. */
export function reportUnsendable(
  error: unknown,
  method: string,
  part: 'result' | 'item',
  types: TypeRegistry | undefined,
): unknown {
  const explained = explainUnsendable(error, method, part)
  if (explained instanceof EncodeError) types?.warnOnce(explained.message, `the result of ${method}`)
  return explained
}

/** Takes a snapshot of an actor's result, which is stored in case the call is repeated. @throws EncodeError */
export function encodeStoredResult(result: unknown, method: string, types: TypeRegistry | undefined): EncodedTerm {
  try {
    return encodeCallValue(result, types)
  } catch (error) {
    throw reportUnsendable(error, method, 'result', types)
  }
}
