// The arguments, results and stream items of typed calls. They often come from a request's body, so whatever they hold,
// they either arrive or fail their own call on the sender.
import { encodeTerm } from '../erlang/term/encode.ts'
import { EncodedTerm, ExactValue } from '../erlang/term/encoder.ts'
import { EncodeError, type Term } from '../erlang/term/index.ts'
import type { TypeRegistry } from '../erlang/term/type-registry.ts'
import { toPlainInstances } from './plain-instances.ts'

/**
 * The levels of nesting that are reserved for whatever encloses a value: a message, a chain of errors or an actor's
 * record. A snapshot is copied into those without being checked again.
 */
const ENVELOPE_DEPTH = 32

const ATOM_KEYS = { forTsunagi: true }
const ANY_KEYS = { forTsunagi: true, anyKeys: true }

/** A snapshot with an object key that cannot be an atom. Only nodes with the feature `any-keys` can read it. */
export class AnyKeysTerm extends EncodedTerm {}

/** Wraps a value that is sent without a snapshot. */
export function callValue(value: unknown): Term {
  return new ExactValue(value, ENVELOPE_DEPTH) as unknown as Term
}

/** Takes a snapshot of a value that every node can read, and that may be stored. @throws EncodeError */
export function encodePortable(value: unknown, types: TypeRegistry | undefined): EncodedTerm {
  return encodeTerm(callValue(value), ATOM_KEYS, types)
}

/** Takes a snapshot of a value, whose objects can have any keys. @throws EncodeError */
export function encodeCallValue(value: unknown, types: TypeRegistry | undefined): EncodedTerm {
  if (value instanceof EncodedTerm) return value
  const plain = withPlainInstances(value, types)
  try {
    return encodePortable(plain, types)
  } catch (error) {
    if (!(error instanceof EncodeError)) throw error
    return new AnyKeysTerm(encodeTerm(callValue(plain), ANY_KEYS, types).bytes, [], [])
  }
}

/** Applies the `instances` option. Even a value that could be sent is converted, since its `toJSON` may hide a secret. */
function withPlainInstances(value: unknown, types: TypeRegistry | undefined): unknown {
  return types?.sendsInstances === true ? toPlainInstances(value, types) : value
}

const OUTCOMES = {
  arguments: 'was not called, because an argument cannot be sent',
  result: 'has run, but its result cannot be sent',
  item: 'has run, but an item of its stream cannot be sent',
}

const INSTANCE_FIX =
  "To send instances as plain objects, use startNode({ instances: 'json' }). To keep the class, register it in `types`."

/**
 * Adds the method, and whether it has run, to an encoder's error. Other errors are returned unchanged.
 *
 * @param method such as `orders.place`
 */
export function explainUnsendable(error: unknown, method: string, part: keyof typeof OUTCOMES): unknown {
  if (!(error instanceof EncodeError)) return error
  const fix = error.message.startsWith('an instance of ') ? `. ${INSTANCE_FIX}` : ''
  return Object.assign(new EncodeError(`${method} ${OUTCOMES[part]}: ${error.message}${fix}`), { path: error.path })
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
    return encodePortable(withPlainInstances(result, types), types)
  } catch (error) {
    throw reportUnsendable(error, method, 'result', types)
  }
}
