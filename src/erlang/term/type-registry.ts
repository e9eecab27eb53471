// The `types` option of a node. A registered value is sent as a marked map (see `js-values.ts`):
//
//   to Tsunagi nodes and stores   %{__js__: :tsunagi, __struct__: :registered, __type__: "Decimal", bytes: Bytes}
//   to other nodes                %{__type__: "Decimal", value: Term}; an error is also a %RuntimeError{}
//
// `Term` is what the type's `encode` returned, and `Bytes` is its encoding. A node that lacks the type cannot
// convert anything inside the bytes, so it stores and forwards the value without loss.

import { errorMessage, errorMessageWithName, OptionError } from '../../base/errors.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import type { Logger } from '../../base/logger.ts'
import { fn, listOf, plainObject, rejectUnknownOptions, string } from '../../base/options.ts'
import { DEFAULT_MESSAGE_LIMITS } from './encode-limits.ts'
import {
  aggregatedErrors,
  createError,
  type ErrorClass,
  fieldNames,
  hasPrivateMembers,
  isMinifiedName,
} from './error-values.ts'
import { EncodeError } from './errors.ts'
import { findTypeFailure, OpaqueValue } from './opaque-value.ts'
import { isBytes, isPlainObject, isTermObject } from './type-guards.ts'

/**
 * Converts the instances of a class to values that can be sent, and back. All three functions must be synchronous.
 *
 * @example
 * const decimal: TypeCodec<Decimal, string> = { is: Decimal.isDecimal, encode: String, decode: (it) => new Decimal(it) }
 */
export interface TypeCodec<Value = unknown, Encoded = unknown> {
  /** Whether a value has this type. It is called for class instances, but not for plain objects, arrays or plain bytes. */
  is(value: unknown): boolean
  /** The result may contain other registered values. */
  encode(value: Value): Encoded
  /** The argument comes from a peer or a store. If this throws, the call or read fails with `ERR_DECODE`. */
  decode(encoded: Encoded): Value
}

/** An error class, and the fields that its instances keep. The receiver does not run its constructor. */
export interface ErrorType {
  /** A subclass of `Error`. */
  readonly class: ErrorClass
  /**
   * The fields to send besides `name`, `message`, `code` and `cause`, or true for all own enumerable fields. Default:
   * the `fields` of the closest registered superclass, or true.
   */
  readonly fields?: boolean | readonly string[] | undefined
}

/** The `types` option: error classes and codecs, by the names under which their values are sent and stored. */
// biome-ignore lint/suspicious/noExplicitAny: an inline codec's parameters then need no annotations.
export type Types = Readonly<Record<string, ErrorClass | ErrorType | TypeCodec<any, any>>>

/** The key under which resolved term options carry their node's registry. */
const TYPES: unique symbol = Symbol('types')

/** Returns the registry that term options carry. */
export function typesOf(terms: object | undefined): TypeRegistry | undefined {
  return (terms as { readonly [TYPES]?: TypeRegistry } | undefined)?.[TYPES]
}

/** Returns a copy of term options that carries a registry. */
export function withTypes<const Options extends object>(terms: Options, types: TypeRegistry | undefined): Options {
  return { ...terms, [TYPES]: types }
}

const MAX_NAME_LENGTH = 255

const COPIES_ADVICE =
  'If a bundler or a hot reload has made two copies of the class, keep one on globalThis and use it everywhere. If the classes are unrelated, register both'

type NamedErrorType = ErrorType & { readonly name: string }

/** The types that one node can send and construct. */
export class TypeRegistry {
  readonly isEmpty: boolean
  /** Whether an unregistered type stays opaque without an error, for tools that only print values. */
  acceptsUnknown = false
  /** Whether typed calls send the instances of unregistered classes as plain objects. */
  sendsInstances = false
  /** The limits for the values that this node encodes before it knows their receiver. */
  messageLimits = DEFAULT_MESSAGE_LIMITS
  readonly #node: string
  readonly #logger: Logger
  readonly #codecs = new Map<string, TypeCodec>()
  readonly #errors = new Map<unknown, NamedErrorType>()
  readonly #errorsByPrototype = new Map<unknown, NamedErrorType>()
  readonly #logThrottle = new LogThrottle()

  /** @throws OptionError */
  constructor(given: unknown, node: string, logger: Logger) {
    const entries = Object.entries(plainObject<Types>(given ?? {}, 'types', 'types by name, such as { NotFound }'))
    this.isEmpty = entries.length === 0
    this.#node = node
    this.#logger = logger

    for (const [name, entry] of entries) {
      const type = checkType(entry, `types.${name}`)
      if ('is' in type) this.#codecs.set(name, type)
      else this.#addError({ ...type, name })
    }
    for (const type of this.#errors.values()) this.#rejectPrivateMembers(type)
  }

  /** As with codecs, the first name of a class is sent. Later ones are only read, so that a type can be renamed. */
  #addError(type: NamedErrorType): void {
    const { prototype } = type.class
    this.#errors.set(type.name, type)
    if (!this.#errorsByPrototype.has(prototype)) this.#errorsByPrototype.set(prototype, type)
  }

  /** Listing the fields to send, here or for a superclass, says that the others are not needed. @throws OptionError */
  #rejectPrivateMembers({ class: Class, name }: NamedErrorType): void {
    const listsFields = this.errorTypes(Object.create(Class.prototype)).some(({ fields }) => fields !== undefined)
    if (listsFields || !hasPrivateMembers(Class)) return
    const expected =
      'a codec { is, encode, decode }, or { class, fields } to do without the #private members of this class'
    throw new OptionError(`types.${name}`, Class, expected)
  }

  /** Returns undefined if the value's type is not registered. @throws EncodeError */
  encode(value: object): OpaqueValue | undefined {
    if (this.isEmpty) return undefined
    return this.encodeWithCodec(value) ?? this.#encodeError(value)
  }

  /** Like {@link TypeRegistry.encode}, but ignores error classes. */
  encodeWithCodec(value: object): OpaqueValue | undefined {
    if (isTermObject(value) || isPlainObject(value) || isPlainBytes(value)) return undefined
    for (const [name, codec] of this.#codecs) {
      try {
        if (!codec.is(value)) continue
        const encoded = codec.encode(value)
        // A typed array's `slice` keeps its subclass, which would match this codec again.
        const isSameBytes = isBytes(encoded) && encoded.constructor === value.constructor
        return new OpaqueValue(name, isSameBytes ? new Uint8Array(encoded) : encoded)
      } catch (error) {
        throw new EncodeError(`types.${name} failed to encode a value: ${errorMessageWithName(error)}`)
      }
    }
    return undefined
  }

  #encodeError(value: object): OpaqueValue | undefined {
    if (value instanceof Error) this.checkSentClass(value)
    const [type] = this.errorTypes(value)
    if (type === undefined) return undefined

    const { name, message, code, cause } = value as NodeJS.ErrnoException
    const fields = Object.fromEntries(this.errorFields(value).map((key) => [key, Reflect.get(value, key)]))
    const parts = Object.entries({ name, message, code, cause, errors: aggregatedErrors(value), fields })
    return new OpaqueValue(type.name, Object.fromEntries(parts.filter(([, part]) => part !== undefined)))
  }

  /** Whether an error's class or a codec for it is registered. Never throws. */
  knowsError(error: object): boolean {
    try {
      return this.errorTypes(error).length > 0 || this.encodeWithCodec(error) !== undefined
    } catch {
      return false
    }
  }

  /** The registrations of an error's class and superclasses, closest first. */
  errorTypes(error: object): NamedErrorType[] {
    const found: NamedErrorType[] = []
    for (let level = Object.getPrototypeOf(error); level !== null; level = Object.getPrototypeOf(level)) {
      const type = this.#errorsByPrototype.get(level)
      if (type !== undefined) found.push(type)
    }
    return found
  }

  /**
   * The fields to send with an error.
   *
   * @param others the fields that are sent whatever the registration says
   */
  errorFields(error: object, others: readonly string[] = []): readonly string[] {
    const types = this.errorTypes(error)
    if (types[0] === undefined) return others
    const selected = types.find(({ fields }) => fields !== undefined)?.fields ?? true
    return [...new Set([...fieldNames(error, selected), ...others])]
  }

  errorClass(name: unknown): ErrorClass | undefined {
    return this.#errors.get(name)?.class
  }

  /** Whether this very class is registered, rather than a superclass or a copy. */
  hasErrorClass(Class: ErrorClass): boolean {
    return this.#errorsByPrototype.has(Class.prototype)
  }

  // Next.js gives routes their own copies of the application's classes, and so does a hot reload. Only its name gives a
  // copy away, and unrelated classes can share a name. A suspected copy is therefore reported, but never accepted.

  /** Warns if an instance that no codec has accepted seems to belong to a copy of a registered class. */
  checkSentClass(value: object): void {
    const name = this.#findOriginal(value)
    if (name !== undefined)
      this.warnOnce(`a value was sent without its class, which is not the one in types.${name}. ${COPIES_ADVICE}`)
  }

  /** Warns if a caller's `errors` seem to list a copy of the registered class that an error has arrived as. */
  checkListedClasses(listed: readonly ErrorClass[], registered: ErrorClass): void {
    const name = this.#errorsByPrototype.get(registered.prototype)?.name
    const isCopy = (Class: ErrorClass): boolean =>
      !this.hasErrorClass(Class) &&
      (Class.name === name || Class.name === registered.name || isMinifiedName(Class.name))
    if (listed.some((Class) => Class === registered || registered.prototype instanceof Class) || !listed.some(isCopy))
      return
    this.warnOnce(`an error arrived as types.${name}, which is not the class that \`errors\` lists. ${COPIES_ADVICE}`)
  }

  /** Returns advice for an instance that cannot be sent, if it may belong to a copy of a registered class. */
  adviceOnCopies(value: object): string | undefined {
    const name = this.#findOriginal(value)
    if (name !== undefined) return `types.${name} does not accept it. ${COPIES_ADVICE}`
    return this.#codecs.size > 0 && isMinifiedName(value.constructor?.name) ? COPIES_ADVICE : undefined
  }

  /** The name of the registration that a value resembles, but does not match. */
  #findOriginal(value: object): string | undefined {
    const prototype = Object.getPrototypeOf(value)
    if (this.isEmpty || this.#errorsByPrototype.has(prototype)) return undefined
    const className = prototype?.constructor?.name
    if (this.#codecs.has(className)) return className
    if (!(value instanceof Error)) return undefined

    const errors = [...this.#errors.values()]
    const original =
      this.#errors.get(isMinifiedName(className) ? value.name : className) ??
      errors.find((type) => type.class.name === className)
    return original === undefined || value instanceof original.class ? undefined : original.name
  }

  /** Restores a value. If that fails, returns an {@link OpaqueValue} with the error. Never throws. */
  decode(name: string, encoded: unknown): unknown {
    const nested = findTypeFailure(encoded)
    if (nested !== undefined) return new OpaqueValue(name, encoded, nested.message)

    const codec = this.#codecs.get(name)
    const Class = this.errorClass(name)
    try {
      if (codec !== undefined) return codec.decode(encoded)
      if (Class === undefined && this.acceptsUnknown) return new OpaqueValue(name, encoded)
      if (Class === undefined) return new OpaqueValue(name, encoded, this.reportMissing(name))
      if (isPlainObject(encoded) && isPlainObject(encoded.fields)) return createError(Class, encoded)
      throw new TypeError('the sender did not register it as an error class')
    } catch (error) {
      const message = `types.${name} failed to decode a value on ${this.#node}: ${errorMessage(error)}`
      this.warnOnce(message, `decode ${name}`)
      return new OpaqueValue(name, encoded, message)
    }
  }

  /** Warns that a peer has sent a type that this node lacks, and returns the message. */
  reportMissing(name: string): string {
    const message = `the type ${name.slice(0, MAX_NAME_LENGTH)} is not registered on ${this.#node}: add it to startNode({ types })`
    this.warnOnce(message)
    return message
  }

  warnOnce(message: string, subject = message): void {
    if (this.#logThrottle.once(subject)) this.#logger.warn({}, message)
  }
}

function checkType(given: unknown, option: string): TypeCodec | ErrorType {
  const expected = 'a subclass of Error, { class, fields } for such a class, or { is, encode, decode }'
  const type = (given ?? {}) as Record<string, unknown>
  if (!isErrorClass(given) && (type.encode ?? type.decode) !== undefined) {
    for (const name of ['is', 'encode', 'decode']) fn(type[name], `${option}.${name}`)
    return given as TypeCodec
  }

  const { class: Class, fields } = isPlainObject(given) ? given : { class: given, fields: undefined }
  if (isPlainObject(given)) rejectUnknownOptions(given, ['class', 'fields'], `${option}.`)
  if (!isErrorClass(Class)) throw new OptionError(option, Class ?? given, expected)
  if (fields === undefined) return { class: Class }
  if (typeof fields === 'boolean') return { class: Class, fields }
  return { class: Class, fields: listOf(string, 'true or a list of field names')(fields, `${option}.fields`) }
}

/** Whether a value is a `Uint8Array` or a `Buffer` of any realm, rather than the application's own subclass. */
function isPlainBytes(value: object): boolean {
  return isBytes(value) && (value.constructor.name === 'Uint8Array' || value.constructor.name === 'Buffer')
}

/** Unlike `instanceof Error`, this accepts the classes of other realms. */
function isErrorClass(given: unknown): given is ErrorClass {
  if (typeof given !== 'function') return false
  for (let level = given.prototype ?? null; level !== null; level = Object.getPrototypeOf(level)) {
    if (level.constructor?.name === 'Error') return true
  }
  return false
}
