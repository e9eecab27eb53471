// Rebuilds errors from what a peer has sent, whether they were thrown or are part of a value.
import { types } from 'node:util'
import { isPlainObject } from './type-guards.ts'

/** A class of errors. */
export type ErrorClass = abstract new (...args: never[]) => Error

/** The built-in errors that keep their class without a registration. */
export const STANDARD_ERRORS: readonly ErrorClass[] = [
  AggregateError,
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError,
]

/** Properties that are sent separately, or that would change how the restored error behaves. */
export const RESERVED_FIELDS = new Set(['name', 'message', 'code', 'cause', 'stack', '__proto__', 'constructor'])

/** The parts of an error. They come from a peer, so invalid ones are ignored. */
export type ErrorParts = Readonly<Partial<Record<'name' | 'message' | 'code' | 'cause' | 'errors' | 'fields', unknown>>>

/** The names of the selected fields that an error has. `true` selects all own enumerable fields. */
export function fieldNames(error: object, selected: boolean | readonly string[] = false): string[] {
  const names = selected === true ? Object.keys(error) : selected || []
  return names.filter((name) => name in error && !RESERVED_FIELDS.has(name))
}

/** The `errors` of an `AggregateError`. Undefined for any other error. */
export function aggregatedErrors(error: object): readonly unknown[] | undefined {
  const { name, errors } = error as Partial<AggregateError>
  return (error instanceof AggregateError || name === 'AggregateError') && Array.isArray(errors) ? errors : undefined
}

/** Creates an instance of a class without running its constructor, whose parameters are unknown. */
export function createError(Class: ErrorClass, parts: ErrorParts): Error {
  const { code, cause, errors, fields } = parts
  const name = typeof parts.name === 'string' ? parts.name : 'Error'
  const message = typeof parts.message === 'string' ? parts.message : ''

  // The decoder's stack frames would be misleading, and capturing them is slow.
  const { stackTraceLimit } = Error
  Reflect.set(Error, 'stackTraceLimit', undefined)
  const error: Error =
    Class === DOMException ? new DOMException(message, name) : Reflect.construct(Error, [message], Class)
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)

  const define = (key: string, value: unknown, enumerable: boolean): void => {
    Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true })
  }
  define('name', name, false)
  define('stack', message === '' ? name : `${name}: ${message}`, false)
  if (typeof code === 'string' || typeof code === 'number') define('code', code, true)
  if (cause !== undefined) define('cause', cause, false)
  if (error instanceof AggregateError) define('errors', Array.isArray(errors) ? errors : [], false)

  for (const [key, field] of Object.entries(isPlainObject(fields) ? fields : {})) {
    if (!RESERVED_FIELDS.has(key) && !hasMethod(Class, key)) define(key, removeProtoKeys(field), true)
  }
  return error
}

function hasMethod(Class: ErrorClass, key: string): boolean {
  for (let level = Class.prototype; level !== null; level = Object.getPrototypeOf(level)) {
    if (typeof Object.getOwnPropertyDescriptor(level, key)?.value === 'function') return true
  }
  return false
}

/** Deletes own `__proto__` keys, which would pollute prototypes if a logger or a deep merge copied them. */
function removeProtoKeys(value: unknown): unknown {
  if (isPlainObject(value)) {
    Reflect.deleteProperty(value, '__proto__')
    for (const item of Object.values(value)) removeProtoKeys(item)
  } else if (Array.isArray(value) || types.isMap(value) || types.isSet(value)) {
    for (const item of value as Iterable<unknown>) removeProtoKeys(item)
  }
  return value
}

/** Whether a class or one of its superclasses uses `#private` members, which only its constructor can create. */
export function hasPrivateMembers(Class: ErrorClass): boolean {
  for (let level: unknown = Class; typeof level === 'function'; level = Object.getPrototypeOf(level)) {
    if (Function.prototype.toString.call(level).includes('this.#')) return true
  }
  return false
}

/** Whether a class name is empty, or so short that a minifier has probably chosen it. */
export function isMinifiedName(name: unknown): boolean {
  return typeof name === 'string' && name.length <= 2
}
