// Carries thrown values from a callee to its caller. An error travels as a map:
//
//   #{classes, name, message, code, cause, fields, stack}
//
// `classes` names the error's class and its superclasses, and `fields` is a list of maps. A thrown value that is not an
// object travels as `#{value}`.
import { types } from 'node:util'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { boolean, listOf, plainObject, rejectUnknownOptions, string } from '../base/options.ts'
import { SchemaError } from '../kernel/rpc/schema.ts'
import type { Term } from '../term/index.ts'
import { isPlainObject, isTermObject } from '../term/type-guards.ts'
import { encodeValue } from './wire.ts'

/** What callers learn about a thrown error besides its name, message, code and cause. */
export interface ErrorDetails {
  /** The names of additional fields to send, or true for all own enumerable fields. Default: none. */
  readonly fields?: boolean | readonly string[]
  /** Whether to send the stack trace. Default false. */
  readonly stack?: boolean
}

/** A class of errors. */
export type ErrorClass = abstract new (...args: never[]) => Error

/** The total size of the fields and stack traces of an error and its causes. Details that do not fit are left out. */
const MAX_DETAIL_BYTES = 64 * 1024
/** Longer names, messages and codes are truncated. */
const MAX_TEXT_LENGTH = 16 * 1024
const MAX_CAUSES = 8
const MAX_SCHEMA_ISSUES = 100

const BUILT_IN_CLASSES: readonly ErrorClass[] = [
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError,
  SchemaError,
  TsunagiError,
]

/** Properties that have their own place in the description, or that would change how the restored error behaves. */
const RESERVED_FIELDS = new Set(['name', 'message', 'code', 'cause', 'stack', '__proto__', 'constructor'])

type Fields = Readonly<Record<string, unknown>>

/** Checks the `errors` option of a callee. @throws OptionError */
export function checkErrorDetails(given: unknown = {}): ErrorDetails {
  const details = plainObject<ErrorDetails>(given, 'errors', '{ fields, stack }')
  rejectUnknownOptions(details, ['fields', 'stack'], 'errors.')

  const { fields = false, stack = false } = details
  if (typeof fields !== 'boolean') listOf(string, 'true or a list of field names')(fields, 'errors.fields')
  return { fields, stack: boolean(stack, 'errors.stack') }
}

/** Checks the `errors` option of a caller. @throws OptionError */
export const checkErrorClasses = listOf((given, option): ErrorClass => {
  if (typeof given === 'function' && typeof given.prototype === 'object') return given as ErrorClass
  throw new OptionError(option, given, 'a class of errors')
}, 'a list of error classes')

/** Converts a thrown value to a term. Never throws. */
export function describeError(thrown: unknown, details: ErrorDetails = {}): Term {
  let bytesLeft = MAX_DETAIL_BYTES

  /** Returns undefined if the value cannot be sent or does not fit. */
  const admit = (read: () => unknown): unknown => {
    try {
      const encoded = encodeValue(read())
      if (encoded.bytes.length > bytesLeft) return undefined
      bytesLeft -= encoded.bytes.length
      return encoded
    } catch {
      return undefined
    }
  }

  const describe = (value: unknown, depth: number): Fields => {
    if (typeof value === 'string') return { value: truncate(value) }
    if (typeof value !== 'object' || value === null || isTermObject(value)) return { value: admit(() => value) }

    // Any other object is treated like an error, because its fields are just as likely to hold secrets.
    const error = value as Fields
    const fields = fieldNames(error, details).flatMap((name) => admit(() => ({ [name]: error[name] })) ?? [])
    if (value instanceof SchemaError) fields.push(admit(() => schemaFields(value)) ?? { of: value.of, issues: [] })

    return {
      classes: classNames(value),
      name: typeof error.name === 'string' ? truncate(error.name) : 'Error',
      message: typeof error.message === 'string' ? truncate(error.message) : '',
      code:
        typeof error.code === 'string' ? truncate(error.code) : Number.isFinite(error.code) ? error.code : undefined,
      fields,
      stack: details.stack === true ? admit(() => error.stack) : undefined,
      cause: error.cause === undefined || depth === MAX_CAUSES ? undefined : describe(error.cause, depth + 1),
    }
  }

  try {
    return describe(thrown, 0) as Term
  } catch {
    // One of the error's getters threw.
    return { name: 'Error', message: 'the method threw a value that cannot be read' }
  }
}

function truncate(text: string): string {
  return text.slice(0, MAX_TEXT_LENGTH)
}

function fieldNames(error: Fields, { fields }: ErrorDetails): readonly string[] {
  const names = fields === true ? Object.keys(error) : fields || []
  return names.filter((name) => name in error && !RESERVED_FIELDS.has(name))
}

/** A caller needs the issues to correct its input, so they are sent without an opt-in. */
function schemaFields({ of, issues }: SchemaError): Fields {
  const sendable = issues.slice(0, MAX_SCHEMA_ISSUES).map(({ message, path }) => ({
    message,
    path: path.map((key) => (typeof key === 'number' ? key : String(key))),
  }))
  return { of, issues: sendable }
}

function classNames(error: object): string[] {
  const names: string[] = []
  for (let level = Object.getPrototypeOf(error); level !== null; level = Object.getPrototypeOf(level)) {
    const name: unknown = level.constructor?.name
    if (name === 'Error' || name === 'Object') break
    if (typeof name === 'string') names.push(truncate(name))
  }
  return names
}

/** The restored errors whose `stack` came from the callee. */
const remoteStacks = new WeakSet<Error>()

/**
 * Restores a thrown value from a peer's description. An error becomes an instance of the closest of its classes that is
 * listed or built in. Constructors do not run, because their parameters are unknown.
 */
export function restoreError(description: Term, listed: readonly ErrorClass[], depth = 0): unknown {
  const { classes, name, message, code, cause, fields, stack, value } = (description ?? {}) as Fields
  if (typeof name !== 'string') return value

  const Class = findClass(name, Array.isArray(classes) ? classes : [], listed)
  const error: Error = Reflect.construct(Error, [typeof message === 'string' ? message : ''], Class)
  const define = (key: string, value: unknown, enumerable: boolean): void => {
    Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true })
  }

  define('name', name, false)
  if (typeof code === 'string' || typeof code === 'number') define('code', code, true)
  if (cause !== undefined && depth < MAX_CAUSES) define('cause', restoreError(cause as Term, listed, depth + 1), false)

  for (const group of Array.isArray(fields) ? fields : []) {
    for (const [key, field] of Object.entries(isPlainObject(group) ? group : {})) {
      if (!RESERVED_FIELDS.has(key) && !hasMethod(Class, key)) define(key, removeProtoKeys(field), true)
    }
  }

  if (typeof stack === 'string') remoteStacks.add(error)
  define('stack', typeof stack === 'string' ? stack : `${name}: ${error.message}`, false)
  return error
}

/** The error's `name` is a candidate too, because it survives a bundler that renames the callee's classes. */
function findClass(name: string, classes: readonly unknown[], listed: readonly ErrorClass[]): ErrorClass {
  for (const candidates of [listed, BUILT_IN_CLASSES]) {
    for (const wanted of [classes[0], name, ...classes]) {
      const found = candidates.find((Class) => Class.name === wanted)
      if (found !== undefined) return found
    }
  }
  return Error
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

/**
 * Gives an error the async stack of the functions that await the call, below the callee's stack if it sent one. V8
 * knows those functions only while a promise reaction that leads to them is running.
 */
export function throwWithCallerStack(error: Error): never {
  const remote = remoteStacks.has(error) ? error.stack : undefined
  const local = { stack: '' }
  Error.captureStackTrace(local, throwWithCallerStack)

  const frames = String(local.stack).match(/\n +at (?![^\n]*node:internal)[^\n]*/g) ?? []
  error.stack = (remote ?? `${error.name}: ${error.message}`) + frames.join('')
  throw error
}
