import { EventEmitter } from 'node:events'
import { bindContext } from '../../base/async-context.ts'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { boolean, fn } from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { checkSchemas, type SchemaPair, validateArgs, validateResult } from '../../erlang/kernel/rpc/schema.ts'
import type { Term } from '../../erlang/term/index.ts'
import {
  type Interceptor,
  keepContext,
  runInContext,
  type ServedCall,
  swapCurrentCall,
} from '../context/current-call.ts'
import { resolveInterceptors } from '../context/interceptors.ts'
import type { MethodStats } from '../protocol/call-stats.ts'
import { NOT_REMOTE } from '../protocol/proxy.ts'
import { FROM_BEAM, insertSignal, splitSignals } from '../protocol/wire.ts'
import { CallIterator, isAsyncIterable, openSource, streamOwners, toIterable } from '../streams/streams.ts'

/** The options that `node.expose` and `node.hostActors` share. */
export interface ProviderOptions {
  /** Runs around every call, whoever makes it, and before the schemas. In a list, the first one is outermost. */
  readonly intercept?: Interceptor | readonly Interceptor[] | undefined
  /**
   * Whether `currentCall()` works after an `await`, and nested calls inherit the deadline, the cancellation and `meta`.
   * Nested calls are those through `node.proxy(module)` and `node.actor`. Their interceptor can override what they
   * inherit by setting `call.deadline` and `call.signal`. One that is still running when the outer call finishes gets
   * its own timeout back. The option uses `AsyncLocalStorage`. Default false.
   */
  readonly context?: boolean | undefined
  /** Whether to replace whatever this node provides under the same names, for hot reloading. Default false. */
  readonly replace?: boolean | undefined
  /**
   * Converts the arguments of calls through `erpc` or `GenServer.call`, before the interceptor and the schemas. Pass
   * `fromElixirArgs` from `tsunagi/elixir`. Calls through a module's or an actor's proxy are not affected.
   */
  readonly adaptArgs?: ((args: readonly Term[], method: object, signal: AbortSignal) => readonly unknown[]) | undefined
}

/** The names of {@link ProviderOptions}. */
export const PROVIDER_OPTIONS = ['intercept', 'context', 'replace', 'adaptArgs']

/** Options for a {@link MethodTable}. */
export interface MethodTableOptions extends Pick<ProviderOptions, 'intercept' | 'context' | 'adaptArgs'> {
  /** Reads the actor's id from the target of a call. */
  readonly actorIdOf?: (target: Term) => string
  /** Replaces `keepContext`, for a provider that has more context to keep. */
  readonly bindNext?: typeof keepContext
  /** The `schemas` option, by method name. */
  readonly schemas?: unknown
  /** The name of that option, for error messages. Default `schemas`. */
  readonly schemasOption?: string
  /** An object whose property names, own or inherited, are never callable. Default `Object.prototype`. */
  readonly base?: object
}

type Methods = Record<string, (...args: unknown[]) => unknown>

/** The methods of an object that peers may call. Every route to them passes its interceptor and schemas. */
export class MethodTable {
  /** The name of the module or class. */
  readonly name: string
  readonly names: ReadonlySet<string>
  readonly actorIdOf: MethodTableOptions['actorIdOf']
  readonly adaptArgs: ProviderOptions['adaptArgs']
  /** By method. Set when a node starts to provide the methods. */
  stats: ReadonlyMap<string, MethodStats> = new Map()
  /** The signal positions of the calls whose arguments have been adapted. An actor may run a call again. */
  readonly #adapted = new WeakMap<ServedCall, readonly number[]>()
  readonly #schemas: ReadonlyMap<string, SchemaPair>
  readonly #intercept: Interceptor<ServedCall> | undefined
  readonly #hasContext: boolean
  readonly #bindNext: typeof keepContext

  /** @param source an object, a class instance or a prototype @throws OptionError */
  constructor(name: string, source: object, options: MethodTableOptions = {}) {
    const { base = Object.prototype, schemas, schemasOption = 'schemas' } = options
    this.name = name
    this.names = findMethods(source, base)
    this.#schemas = checkSchemas(schemas, schemasOption)
    this.actorIdOf = options.actorIdOf
    this.#bindNext = options.bindNext ?? keepContext
    this.#intercept = resolveInterceptors(options.intercept, (call, inner) =>
      this.#bindNext(guardRerun(call, () => bindLaterStream(inner(), call))),
    )
    this.adaptArgs = options.adaptArgs === undefined ? undefined : fn(options.adaptArgs, 'adaptArgs')
    this.#hasContext = boolean(options.context ?? false, 'context')

    for (const method of this.#schemas.keys()) {
      if (!this.names.has(method)) throw new OptionError(schemasOption, method, `only methods of ${name}`)
    }
  }

  has(method: string): boolean {
    return this.names.has(method)
  }

  /**
   * Calls the call's method on `receiver`, which this table must have, and returns its result or a promise.
   *
   * @param given where the caller passed abort signals, or `FROM_BEAM`. Signals are inserted after the
   *   arguments are validated.
   */
  apply(receiver: object, call: ServedCall, given?: Term): unknown {
    const signalPositions =
      given === FROM_BEAM ? this.#adapt((receiver as Methods)[call.method] as object, call) : given
    if (this.#intercept === undefined && !this.#hasContext) return this.#run(receiver, call, signalPositions)

    const next = guardRerun(call, () => {
      try {
        assertAwaited(call)
        const result = this.#run(receiver, call, signalPositions)
        return isPromiseLike(result) ? bindLaterStream(result, call) : Promise.resolve(withOwner(result, call))
      } catch (error) {
        return Promise.reject(error)
      }
    })
    const intercept = this.#intercept
    if (intercept === undefined) return runInContext(call, next)
    if (!this.#hasContext) return invoke(intercept, undefined, [call, this.#bindNext(next)], call)
    return runInContext(call, () => bindLaterStream(intercept(call, this.#bindNext(next)), call))
  }

  /** Replaces the call's arguments, and returns the positions of their signals. */
  #adapt(method: object, call: ServedCall): Term {
    const { adaptArgs } = this
    if (adaptArgs === undefined) return undefined
    return getOrAdd(this.#adapted, call, () => {
      const adapted = adaptArgs(call.args as readonly Term[], method, call.signal)
      const { args = adapted, positions = [] } = splitSignals(adapted) ?? {}
      call.args = args
      return positions
    })
  }

  #run(receiver: object, call: ServedCall, signalPositions: Term): unknown {
    const { args, method } = call
    const schemas = this.#schemas.size === 0 ? undefined : this.#schemas.get(method)
    if (schemas !== undefined) return this.#runValidated(schemas, receiver, call, signalPositions)

    const result = invoke((receiver as Methods)[method], receiver, args, call, signalPositions)
    return !isPromiseLike(result) && isAsyncIterable(result) ? bindStream(result, call) : result
  }

  async #runValidated(
    schemas: SchemaPair,
    receiver: object,
    call: ServedCall,
    signalPositions: Term,
  ): Promise<unknown> {
    const where = `${this.name}.${call.method}`
    // An interceptor may call `next` again after the method has run.
    call.hasValidArgs ??= false
    const args = await validateArgs(schemas, call.args, where, where)
    call.hasValidArgs = true

    assertAwaited(call)
    const result = await invoke((receiver as Methods)[call.method], receiver, args, call, signalPositions)
    const validate = (value: unknown): Promise<unknown> => validateResult(schemas, value, where)
    return isAsyncIterable(result) ? bindStream(result, call, validate) : await validate(result)
  }
}

function guardRerun(call: ServedCall, next: () => Promise<unknown>): () => Promise<unknown> {
  return call.uploads?.guardRerun(next, `${call.module}.${call.method}`) ?? next
}

/** The caller may have given up while an interceptor or a schema was waiting. */
function assertAwaited(call: ServedCall): void {
  if (call.isCanceled) throw call.signal.reason
  if (call.remainingMs > 0) return
  throw new TsunagiError('ERR_TIMEOUT', `${call.module}.${call.method} was not called: its deadline has passed`)
}

function invoke(method: unknown, receiver: unknown, given: readonly unknown[], call: ServedCall, positions?: Term) {
  const args = positions === undefined ? given : insertSignal(given, positions, call.signal)
  const outer = swapCurrentCall(call)
  try {
    return Reflect.apply(method as Methods[string], receiver, args) as unknown
  } finally {
    swapCurrentCall(outer)
  }
}

/**
 * Makes the call the owner of a stream, so that it is closed even if an interceptor drops it, or wraps it in a generator,
 * which cannot pass on `return` while it waits. A generator's body runs during `next()`, so `next()` also gets the call
 * and the async context that the method had.
 */
function bindStream(
  from: AsyncIterable<unknown>,
  call: ServedCall,
  validate?: (item: unknown) => unknown,
): CallIterator {
  const reader = openSource(from)
  call.logCleanupFailure?.(reader)
  const read = bindContext(() => invoke(reader.next, undefined, [], call) as Promise<IteratorResult<unknown>>)
  const readValid = async (): Promise<IteratorResult<unknown>> => {
    const step = await read()
    return step.done === true ? step : { value: await validate?.(step.value) }
  }
  const close = bindContext(reader.close)
  call.onEnd(close)
  return toIterable({ next: validate === undefined ? read : readValid, close })
}

/** Lets `guardCall` find the call that a result of `next` belongs to. */
function withOwner(result: unknown, call: ServedCall): unknown {
  if (!(result instanceof CallIterator)) return result
  streamOwners.set(result, ({ reader }) => {
    call.logCleanupFailure?.(reader)
    call.onEnd(reader.close)
  })
  return result
}

/**
 * Applies {@link bindStream} to the stream that a promise may resolve to. An interceptor may answer without waiting for
 * that promise, so the scope waits for it.
 */
function bindLaterStream(result: unknown, call: ServedCall): Promise<unknown> {
  let hasResolved = false
  const bound = Promise.resolve(result).then((value) => {
    hasResolved = true
    return isAsyncIterable(value) ? withOwner(bindStream(value, call), call) : value
  })
  call.onEnd(() => hasResolved || bound.catch(() => {}))
  return bound
}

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
