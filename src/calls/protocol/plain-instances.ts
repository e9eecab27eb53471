// The `instances: 'json'` option. Unlike `jsonTerm`, this leaves alone the values that have a dedicated encoding,
// such as a `Date` or a registered type.
import { types as nodeTypes } from 'node:util'
import { setProperty } from '../../erlang/term/decoder.ts'
import { EncodeError, MAX_ENCODE_DEPTH } from '../../erlang/term/errors.ts'
import type { Term } from '../../erlang/term/index.ts'
import { toStruct } from '../../erlang/term/js-values.ts'
import { copyLabel } from '../../erlang/term/labeled-maps.ts'
import { SharedParts } from '../../erlang/term/shared-parts.ts'
import { isBytes, isMap, isPlainObject, isTermObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'

/**
 * Replaces each unregistered instance with the result of its `toJSON`, or with its own enumerable properties. Its
 * functions are left out, but a plain object has only callbacks, which the encoder rejects.
 *
 * @throws EncodeError if an object contains itself; whatever a `toJSON` or a getter throws
 */
export function toPlainInstances(root: unknown, types: TypeRegistry): unknown {
  const ancestors = new Set<object>()
  const path: string[] = []
  const shared = new SharedParts<unknown>()

  function visit(value: unknown, key: string, step: string): unknown {
    const known = shared.visit(value)
    if (known !== undefined) return known
    if (typeof value !== 'object' || value === null || isSentWhole(value, types)) return value
    // The encoder reports the excess depth.
    if (ancestors.size > MAX_ENCODE_DEPTH) return value
    path.push(step)
    if (ancestors.has(value)) throw new EncodeError('an object contains itself', path.join(''))

    types.checkSentClass(value)
    ancestors.add(value)
    const { toJSON } = value as { toJSON?: unknown }
    const view: unknown = typeof toJSON === 'function' ? toJSON.call(value, key) : value
    const keepsFunctions = typeof toJSON !== 'function' && isPlainObject(value)
    const result =
      typeof view !== 'object' || view === null || isSentWhole(view, types) ? view : copy(view, keepsFunctions)
    ancestors.delete(value)
    path.pop()
    return shared.converted(value, result)
  }

  function copy(value: object, keepsFunctions: boolean): unknown {
    if (nodeTypes.isBoxedPrimitive(value)) return value.valueOf()
    const visitItem = (item: unknown, i: number): unknown => visit(item, String(i), `[${i}]`)
    if (Array.isArray(value)) return Array.from(value, visitItem)
    if (value instanceof Set) return new Set(Array.from(value, visitItem))
    if (isMap(value)) return new Map(Array.from(value, visitItem) as [unknown, unknown][])
    // A promise, a stream or a proxy is a mistake, which must not arrive as a meaningless object.
    if (Symbol.toStringTag in value || Symbol.asyncIterator in value) return value

    // The encoder rejects an iterable literal, whose items a copy would lose.
    if (keepsFunctions && Symbol.iterator in value) return value

    const result: Record<string, Term> = {}
    for (const [key, field] of Object.entries(value)) {
      if (keepsFunctions || typeof field !== 'function') setProperty(result, key, visit(field, key, `.${key}`) as Term)
    }
    return copyLabel(value, result)
  }

  try {
    return visit(root, '', '')
  } catch (error) {
    if (error instanceof RangeError && /call stack/.test(error.message)) return root
    throw error
  }
}

function isSentWhole(value: object, types: TypeRegistry): boolean {
  if (isBytes(value) || isTermObject(value) || types.encode(value) !== undefined) return true
  return !(value instanceof Set) && toStruct(value) !== undefined
}
