// Carries thrown values from a callee to its caller. An error travels as a map:
//
//   #{classes, name, message, code, cause, errors, fields, stack, types, encoded, isBare, packed, unsent}
//
// `classes` names the error's class and its superclasses, and `types` their registrations. `encoded` is the error as its
// registered codec sends it. `fields` is a list of maps, and `isBare` says that the error has fields but none was sent.
// `unsent` lists the registered fields that could not be sent, as `#{field, reason}`.
// A reply stored by 0.4.0 lacks `errors` and the last five. A thrown value that is not an object travels as `#{value}`.
//
// A description can be stored, or reach any node. So a field with a key that cannot be an atom is a binary that holds its
// map, and `packed` is such a binary in place of `encoded` or `value`.
import { types as nodeTypes } from 'node:util'
import { errorMessage, OptionError, TsunagiError } from '../../base/errors.ts'
import { asBuffer } from '../../base/layout.ts'
import { boolean, listOf, plainObject, rejectUnknownOptions, string } from '../../base/options.ts'
import { RpcError } from '../../erlang/kernel/rpc/outcome.ts'
import { SchemaError } from '../../erlang/kernel/rpc/schema.ts'
import {
  aggregatedErrors,
  createError,
  type ErrorClass,
  fieldNames,
  hasPrivateMembers,
  isMinifiedName,
  RESERVED_FIELDS,
  STANDARD_ERRORS,
} from '../../erlang/term/error-values.ts'
import type { Term } from '../../erlang/term/index.ts'
import { OpaqueValue } from '../../erlang/term/opaque-value.ts'
import { isBytes, isPlainObject, isTermObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { AnyKeysTerm, encodeAnyKeys, withPlainInstances } from './call-values.ts'
import { decodeValue, VALUE_TERMS } from './wire.ts'

/** What callers learn about a thrown error besides its name, message, code and cause. */
export interface ErrorDetails {
  /** The names of additional fields to send, or true for all own enumerable fields. Default: none. */
  readonly fields?: boolean | readonly string[] | undefined
  /** Whether to send the stack trace. Default false. */
  readonly stack?: boolean | undefined
}

export type { ErrorClass }

/** The total size of the fields and stack traces of an error and its causes. Details that do not fit are left out. */
const MAX_DETAIL_BYTES = 64 * 1024
/** Longer names, messages and codes are truncated. */
const MAX_TEXT_LENGTH = 16 * 1024
const MAX_CAUSES = 8
const MAX_SCHEMA_ISSUES = 100
const MAX_UNSENT = 100
/** The total number of `errors` in an `AggregateError` and those within it. */
const MAX_AGGREGATED = 100

const BUILT_IN_CLASSES: ReadonlyMap<unknown, ErrorClass> = new Map([
  ...STANDARD_ERRORS.map((Class) => [Class.name, Class] as const),
  ['DOMException', DOMException],
  ['SchemaError', SchemaError],
  ['TsunagiError', TsunagiError],
])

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

/** Tsunagi's reports that a call from this process has failed, as opposed to errors that the called method threw. */
const callFailures = new WeakSet<object>()
/** The restored errors, and whether their `stack` came from the callee. */
const restoredErrors = new WeakMap<object, boolean>()

/** Notes the error that a call is about to reject with, and returns it. */
export function noteCallFailure<Thrown>(error: Thrown): Thrown {
  // A cycle is a failure of every call in it.
  const isReport = error instanceof TsunagiError && !restoredErrors.has(error) && error.code !== 'ERR_ACTOR_CYCLE'
  if (isReport || error instanceof SchemaError) callFailures.add(error as object)
  return error
}

/** A nested call's code may say that it did not run, which is not true of the method that made it. */
function nestedFailure(cause: unknown): TsunagiError {
  return new TsunagiError('ERR_RPC_EXCEPTION', `a nested call failed: ${errorMessage(cause)}`, { cause })
}

/** Converts a thrown value to a term. Never throws. */
export function describeError(thrown: unknown, details: ErrorDetails = {}, types?: TypeRegistry): Term {
  try {
    const isNested =
      thrown instanceof RpcError ? thrown.code !== 'ERR_RPC_EXCEPTION' : callFailures.has(thrown as object)
    return new ErrorDescriber(details, types).describe(isNested ? nestedFailure(thrown) : thrown, 0) as Term
  } catch {
    // One of the error's getters threw.
    return { name: 'Error', message: 'the method threw a value that cannot be read' }
  }
}

/** Describes one thrown value, within limits that all its nested errors share. */
class ErrorDescriber {
  readonly #details: ErrorDetails
  readonly #types: TypeRegistry | undefined
  #bytesLeft = MAX_DETAIL_BYTES
  #aggregatedLeft = MAX_AGGREGATED

  constructor(details: ErrorDetails, types: TypeRegistry | undefined) {
    this.#details = details
    this.#types = types
  }

  describe(value: unknown, depth: number): Fields {
    if (typeof value === 'string') return { value: truncate(value) }
    if (typeof value !== 'object' || value === null || isTermObject(value)) {
      const admitted = this.#admit(() => value)
      return isBytes(admitted) ? { packed: admitted } : { value: admitted }
    }

    // Any other object is treated like an error, because its fields are just as likely to hold secrets.
    const view = this.#publicView(value)
    if (typeof view !== 'object' || view === null) return this.describe(view, depth)
    const error = view as Fields
    const name = typeof error.name === 'string' ? truncate(error.name) : 'Error'
    const types = this.#types?.errorTypes(error).map((type) => type.name) ?? []
    const encoded = this.#admit(() => this.#types?.encodeWithCodec(value), `the class of a thrown ${name}`)
    if (types.length === 0 && this.#types?.knowsError(value) === false) this.#types.checkSentClass(value)
    const unsent: Fields[] = []
    const fields = this.#fields(error, types[0], unsent)
    const errors = depth === MAX_CAUSES ? undefined : aggregatedErrors(error)?.slice(0, this.#aggregatedLeft)
    this.#aggregatedLeft -= errors?.length ?? 0

    return {
      classes: classNames(value),
      name,
      message: typeof error.message === 'string' ? truncate(error.message) : '',
      code:
        typeof error.code === 'string' ? truncate(error.code) : Number.isFinite(error.code) ? error.code : undefined,
      fields,
      stack: this.#details.stack === true ? this.#admit(() => error.stack) : undefined,
      cause: error.cause === undefined || depth === MAX_CAUSES ? undefined : this.describe(error.cause, depth + 1),
      errors: errors && Array.from(errors, (each) => this.describe(each, depth + 1)),
      types,
      encoded: isBytes(encoded) ? undefined : encoded,
      ...(isBytes(encoded) && { packed: encoded }),
      isBare: fields.length === 0 && fieldNames(error, true).length > 0,
      ...(unsent.length > 0 && { unsent }),
    }
  }

  /** Applies the `instances` option to an object that is not an error, such as an entity that is a `cause`. */
  #publicView(value: object): unknown {
    if (this.#types?.sendsInstances !== true || value instanceof Error || nodeTypes.isNativeError(value)) return value
    const { toJSON } = value as { toJSON?: unknown }
    return typeof toJSON === 'function' && this.#types.errorTypes(value).length === 0 ? toJSON.call(value, '') : value
  }

  #fields(error: Fields, type: string | undefined, unsent: Fields[]): unknown[] {
    const optedIn = fieldNames(error, this.#details.fields)
    const fields: unknown[] = (this.#types?.errorFields(error, optedIn) ?? optedIn).flatMap(
      (name) =>
        this.#admit(
          () => ({ [name]: withPlainInstances(error[name], this.#types) }),
          type && `the field ${name} of types.${type}`,
          (reason) => unsent.length < MAX_UNSENT && unsent.push({ field: truncate(name), reason: truncate(reason) }),
        ) ?? [],
    )
    if (error instanceof SchemaError)
      fields.push(this.#admit(() => schemaFields(error)) ?? { of: error.of, issues: [] })
    return fields
  }

  /**
   * Returns undefined if the value cannot be sent or does not fit.
   *
   * @param promised names the value if a registration has promised to keep it
   * @param onBroken called with the reason if such a value is left out
   */
  #admit(read: () => unknown, promised?: string, onBroken?: (reason: string) => unknown): unknown {
    try {
      const value = read()
      if (value === undefined) return undefined
      const encoded = encodeAnyKeys(value, this.#types)
      if (encoded.bytes.length > this.#bytesLeft)
        throw new Error(`an error's details are limited to ${MAX_DETAIL_BYTES} bytes`)
      this.#bytesLeft -= encoded.bytes.length
      return encoded instanceof AnyKeysTerm ? encoded.bytes : encoded
    } catch (error) {
      if (promised === undefined) return undefined
      const reason = `${promised} was not sent: ${errorMessage(error)}`
      this.#types?.warnOnce(reason, promised)
      onBroken?.(reason)
      return undefined
    }
  }
}

function truncate(text: string): string {
  return text.slice(0, MAX_TEXT_LENGTH)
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
    // Tsunagi's classes have their name on the prototype, where a minifier leaves it alone.
    const isOurs = level instanceof TsunagiError && Object.hasOwn(level, 'name')
    const name: unknown = isOurs ? level.name : level.constructor?.name
    if (name === 'Error' || name === 'Object') break
    if (typeof name === 'string') names.push(truncate(name))
  }
  return names
}

/**
 * Restores a thrown value from a peer's description. An error becomes an instance of the closest of its classes that is
 * registered, listed or built in.
 */
export function restoreError(description: Term, listed: readonly ErrorClass[], types?: TypeRegistry): unknown {
  const unpack = (part: unknown): unknown => (isBytes(part) ? decodePacked(part, types) : part)
  const restore = (described: unknown, depth: number): unknown => {
    const parts = (described ?? {}) as Fields
    if (typeof parts.name !== 'string') return unpack(parts.packed) ?? parts.value
    const encoded = parts.encoded ?? unpack(parts.packed)
    if (encoded !== undefined && !(encoded instanceof OpaqueValue)) return encoded

    const nested = (it: unknown): unknown =>
      it === undefined || depth === MAX_CAUSES ? undefined : restore(it, depth + 1)
    const error = createError(findClass(parts, listed, types, depth === 0), {
      ...parts,
      cause: nested(parts.cause),
      errors: toList(parts.errors).map(nested),
      fields: Object.fromEntries(toList(parts.fields).map(unpack).filter(isPlainObject).flatMap(Object.entries)),
    })
    for (const { field, reason } of toList(parts.unsent).filter(isPlainObject))
      guardField(error, `${field}`, `${reason}`)
    if (typeof parts.stack === 'string') error.stack = parts.stack
    restoredErrors.set(error, typeof parts.stack === 'string')
    return error
  }

  // A reply that 0.4.0 has stored has the failure of a nested call as it is.
  const error = restore(description, 0)
  const isNested = error instanceof TsunagiError && error.name === 'RpcError' && error.code !== 'ERR_RPC_EXCEPTION'
  return isNested ? nestedFailure(error) : error
}

/** Makes a missing field throw rather than read as `undefined`. It is not enumerable, so the error can still be logged. */
function guardField(error: Error, field: string, reason: string): void {
  if (field in error || RESERVED_FIELDS.has(field)) return
  Object.defineProperty(error, field, {
    configurable: true,
    get() {
      throw new TsunagiError('ERR_ENCODE', reason, { cause: error })
    },
    set(value: unknown) {
      Object.defineProperty(error, field, { value, enumerable: true, writable: true, configurable: true })
    },
  })
}

/** Returns undefined if a peer's bytes are not a term. */
function decodePacked(bytes: Uint8Array, types: TypeRegistry | undefined): unknown {
  try {
    return decodeValue(asBuffer(bytes), VALUE_TERMS, types)
  } catch {
    return undefined
  }
}

function toList(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : []
}

/** @param isOutermost callers rarely list the classes of causes, so only the thrown error's class is expected to match */
function findClass(
  parts: Fields,
  listed: readonly ErrorClass[],
  types: TypeRegistry | undefined,
  isOutermost: boolean,
): ErrorClass {
  // The error's `name` is a candidate too, because it survives a bundler that renames the callee's classes.
  const [own, ...inherited] = toList(parts.classes)
  const typeNames = toList(parts.types)
  const names = [own, parts.name, ...inherited]
  // An `RpcError` always describes the caller's own call.
  const candidates = [...new Set(listed)].filter((it) => it.prototype !== RpcError.prototype)
  const matches = names.map((name) => candidates.filter((it) => it.name === name)).filter((it) => it.length > 0)
  const listedClass = matches.find((it) => it.length === 1)?.[0]
  const registered = findFirst(typeNames, (name) => types?.errorClass(name))

  const [type] = typeNames
  if (typeof type === 'string' && (listedClass ?? types?.errorClass(type)) === undefined) types?.reportMissing(type)

  const fix = 'register the class and its fields with startNode({ types }) on both nodes'
  const [closest = []] = matches
  const isRegisteredClosest = registered !== undefined && !(listedClass?.prototype instanceof registered)
  // Beside a registered class, names matter only for its unregistered subclasses.
  const reliesOnName =
    !isRegisteredClosest || closest.some((it) => it.prototype instanceof registered && !types?.hasErrorClass(it))
  const ambiguity = reliesOnName ? describeAmbiguity(closest) : undefined
  if (ambiguity !== undefined) types?.warnOnce(`errors: ${ambiguity}: ${fix}`)

  if (isRegisteredClosest) {
    types?.checkListedClasses(listed, registered)
    return registered
  }
  if (listedClass !== undefined) {
    // A reply that 0.4.0 has stored does not say whether the error had fields.
    const isBare = parts.isBare ?? toList(parts.fields).length === 0
    if (isBare || hasPrivateMembers(listedClass))
      types?.warnOnce(`errors: ${listedClass.name || 'an error'} was restored without its fields: ${fix}`)
    return listedClass
  }

  const builtIn = findFirst(names, (name) => BUILT_IN_CLASSES.get(name))
  const isCustom =
    typeof own === 'string' && !BUILT_IN_CLASSES.has(own) && builtIn !== TsunagiError && type === undefined
  const isExpected = (isOutermost && listed.length > 0) || names.some((name) => types?.errorClass(name) !== undefined)
  if (isCustom && isExpected && ambiguity === undefined) {
    types?.warnOnce(
      `a thrown ${own.slice(0, 100) || 'error'} lost its class: its sender has not registered it, and no class in \`errors\` has that name, which a minifier may have changed: ${fix}`,
    )
  }
  return builtIn ?? Error
}

/** Explains why the name that these listed classes share cannot identify a thrown error. Undefined if it can. */
function describeAmbiguity([first, second]: readonly ErrorClass[]): string | undefined {
  if (first === undefined) return undefined
  const { name } = first
  if (second !== undefined) {
    const problem = name === '' ? 'have no name, as after minification' : `are named ${name}`
    return `several classes ${problem}, so an error arrives as none of them`
  }
  if (!isMinifiedName(name)) return undefined
  return `a class ${name === '' ? 'has no name' : `is named ${name}`}, as after minification, so an unrelated error can arrive as that class`
}

function findFirst(names: readonly unknown[], find: (name: unknown) => ErrorClass | undefined): ErrorClass | undefined {
  return names.map(find).find((Class) => Class !== undefined)
}

/**
 * Gives an error the async stack of the functions that await the call, below the callee's stack if it sent one. V8
 * knows those functions only while a promise reaction that leads to them is running.
 */
export function throwWithCallerStack(error: Error): never {
  const remote = restoredErrors.get(error) ? error.stack : undefined
  const local = { stack: '' }
  Error.captureStackTrace(local, throwWithCallerStack)

  const frames = String(local.stack).match(/\n +at (?![^\n]*node:internal)[^\n]*/g) ?? []
  // A registered codec may have frozen the error.
  Reflect.set(error, 'stack', (remote ?? `${error.name}: ${error.message}`) + frames.join(''))
  throw noteCallFailure(error)
}

/** Whether an error, as {@link describeError} returns it, has a registered type. Those are thrown on purpose. */
export function isRegisteredError(description: Term): boolean {
  const { types, encoded, packed } = (description ?? {}) as Fields
  return Array.isArray(types) && (types.length > 0 || (encoded ?? packed) !== undefined)
}
