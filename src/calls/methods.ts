import { EventEmitter } from 'node:events'
import { bindContext } from '../base/async-context.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { isPromiseLike } from '../base/promise-like.ts'
import { checkSchemas, type SchemaPair, validateArgs, validateResult } from '../kernel/rpc/schema.ts'
import type { Term } from '../term/index.ts'
import { closeSource, isAsyncIterable } from './streams.ts'
import { insertSignal } from './wire.ts'

/** The call that a method is handling; see {@link currentCall}. */
export interface CurrentCall {
  /** The calling node, as established by the connection that the call arrived on. */
  readonly caller: string
  /** Aborts when the result is no longer needed, because the caller gave up or disconnected. */
  readonly signal: AbortSignal
}

let current: CurrentCall | undefined

/**
 * Returns the call that the running method is handling. Call it before the method's first `await`.
 *
 * @throws TsunagiError `ERR_UNSUPPORTED` after an `await`, or outside a remote call
 * @example
 * async remove(id: string) {
 *   const { caller } = currentCall()
 *   await audit(`${caller} removes ${id}`)
 * }
 */
// `AsyncLocalStorage` would lift the restriction, but before Node.js 24 it slows down every promise in the process.
export function currentCall(): CurrentCall {
  if (current !== undefined) return current
  const message = 'currentCall() works only in a method that a proxy has called, before the first await'
  throw new TsunagiError('ERR_UNSUPPORTED', message)
}

/** Options for a {@link MethodTable}. */
export interface MethodTableOptions {
  /** The `schemas` option, by method name. */
  readonly schemas?: unknown
  /** The name of that option, for error messages. Default `schemas`. */
  readonly schemasOption?: string
  /** An object whose property names, own or inherited, are never callable. Default `Object.prototype`. */
  readonly base?: object
}

type Methods = Record<string, (...args: unknown[]) => unknown>

/** The methods of an object that peers may call, and their schemas. */
export class MethodTable {
  /** The name of the module or class. */
  readonly name: string
  readonly names: ReadonlySet<string>
  readonly #schemas: ReadonlyMap<string, SchemaPair>

  /** @param source an object, a class instance or a prototype @throws OptionError */
  constructor(name: string, source: object, options: MethodTableOptions = {}) {
    const { base = Object.prototype, schemas, schemasOption = 'schemas' } = options
    this.name = name
    this.names = findMethods(source, base)
    this.#schemas = checkSchemas(schemas, schemasOption)

    for (const method of this.#schemas.keys()) {
      if (!this.names.has(method)) throw new OptionError(schemasOption, method, `only methods of ${name}`)
    }
  }

  has(method: string): boolean {
    return this.names.has(method)
  }

  /**
   * Calls a method of `receiver` that this table has, and returns its result or a promise.
   *
   * @param signalPositions where the caller passed abort signals. They are inserted after the arguments are validated.
   */
  apply(
    receiver: object,
    method: string,
    args: readonly unknown[],
    call: CurrentCall,
    signalPositions?: Term,
  ): unknown {
    const schemas = this.#schemas.size === 0 ? undefined : this.#schemas.get(method)
    if (schemas !== undefined) return this.#applyWithSchemas(schemas, receiver, method, args, call, signalPositions)

    const result = invoke(receiver, method, args, call, signalPositions)
    return !isPromiseLike(result) && isAsyncIterable(result) ? bindStream(result, call) : result
  }

  async #applyWithSchemas(
    schemas: SchemaPair,
    receiver: object,
    method: string,
    given: readonly unknown[],
    call: CurrentCall,
    signalPositions: Term,
  ): Promise<unknown> {
    const where = `${this.name}.${method}`
    const args = await validateArgs(schemas, given, where, where)
    const result = await invoke(receiver, method, args, call, signalPositions)

    const validate = (value: unknown): Promise<unknown> => validateResult(schemas, value, where)
    return isAsyncIterable(result) ? bindStream(result, call, validate) : await validate(result)
  }
}

function invoke(receiver: object, method: string, given: readonly unknown[], call: CurrentCall, positions: Term) {
  const args = positions === undefined ? given : insertSignal(given, positions, call.signal)
  const outer = current
  current = call
  try {
    return Reflect.apply((receiver as Methods)[method] as Methods[string], receiver, args) as unknown
  } finally {
    current = outer
  }
}

/** A generator's body runs during `next()`, so `next()` needs the call and the trace context that the method had. */
function bindStream(
  source: AsyncIterable<unknown>,
  call: CurrentCall,
  validate?: (item: unknown) => Promise<unknown>,
): AsyncIterable<unknown> {
  const iterator = source[Symbol.asyncIterator]()
  const pull = bindContext(() => invoke(iterator, 'next', [], call, undefined) as IteratorResult<unknown>)

  const next = async (): Promise<IteratorResult<unknown>> => {
    const step = await pull()
    return step.done === true || validate === undefined ? step : { value: await validate(step.value) }
  }
  const stop = async (): Promise<IteratorResult<unknown>> => {
    await closeSource(source, iterator)
    return { done: true, value: undefined }
  }
  return { [Symbol.asyncIterator]: () => ({ next, return: stop }) }
}

/** Properties that `await` and `JSON.stringify` read, so a proxy cannot offer them. */
export const NOT_REMOTE: ReadonlySet<string> = new Set(['then', 'toJSON'])

/** Lists own and inherited methods without running any getter. */
function findMethods(source: object, base: object): Set<string> {
  const seen = new Set<string>()
  const methods = new Set<string>()

  for (let level: object | null = source; level !== null && !isBuiltIn(level); level = Object.getPrototypeOf(level)) {
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(level))) {
      if (seen.has(name)) continue
      seen.add(name)
      if (typeof value === 'function' && !isClass(value) && !(name in base) && !NOT_REMOTE.has(name)) methods.add(name)
    }
  }
  return methods
}

/** Whether an object is the prototype of a built-in class, whose methods, such as `emit` or `clear`, are not an API. */
function isBuiltIn(prototype: object): boolean {
  if (prototype === EventEmitter.prototype || prototype === EventTarget.prototype) return true
  const Class: unknown = Object.getOwnPropertyDescriptor(prototype, 'constructor')?.value
  return typeof Class === 'function' && Class.prototype === prototype && sourceOf(Class).endsWith('{ [native code] }')
}

function isClass(value: object): boolean {
  return Object.hasOwn(value, 'prototype') && /^class\b/.test(sourceOf(value))
}

function sourceOf(fn: object): string {
  return Function.prototype.toString.call(fn)
}
