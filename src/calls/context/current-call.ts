import { AsyncLocalStorage } from 'node:async_hooks'
import { TsunagiError } from '../../base/errors.ts'
import { sharedAcrossCopies } from '../../base/package-copies.ts'
import type { CallEnd } from '../protocol/call-scope.ts'
import type { IncomingUploads } from '../streams/incoming-uploads.ts'
import type { SourceReader } from '../streams/streams.ts'

/**
 * Values that travel with a call, such as a token or a request id, up to `limits.callMetaBytes`. Any node with the
 * cookie can forge them. Augment this interface to type your fields.
 */
export interface CallMeta {
  [field: string]: unknown
}

/** What both sides know about a call. */
export interface CallInfo {
  /** The name of the module or actor class. */
  readonly module: string
  /** Undefined in a call to a module. */
  readonly actorId: string | undefined
  /** The name of the called method. */
  readonly method: string
  /** An interceptor can replace the arguments before it calls `next`. */
  args: readonly unknown[]
  /** An interceptor can change it before it calls `next`. */
  meta: CallMeta
}

/** Who is waiting for the call that a method is handling; see {@link currentCall}. */
export interface CurrentCall {
  /** The calling node, as established by the connection that the call arrived on. */
  readonly caller: string
  /** Aborts when the result is no longer needed, because the caller gave up or disconnected. */
  readonly signal: AbortSignal
}

/** A call that has arrived, as its provider's interceptor and method see it. */
export interface ProviderCall extends CurrentCall, CallInfo {
  /** When the call times out, in milliseconds since 1970. `Infinity` if that is unknown, and in an open stream. */
  readonly deadline: number
}

/** A call that a proxy is about to send, as its interceptor sees it. */
export interface ProxyCall extends CallInfo {
  /**
   * Aborts when the call is canceled: by the proxy's signal, by one in the arguments, or with the call that it is
   * nested in. Setting it replaces the signal of that outer call.
   */
  signal: AbortSignal
  /** When the call times out, in milliseconds since 1970. It can be set, but the proxy's `timeout` still applies. */
  deadline: number
}

/**
 * Runs around each call, which `next` continues. If it returns nothing, the call has the result or the error of its last
 * `next()`, or fails with `ERR_UNSUPPORTED` if there was none.
 *
 * @example
 * const authenticate: Interceptor = async (call, next) => {
 *   call.meta.user = await verify(call.meta.token)
 *   return next()
 * }
 */
export type Interceptor<Call = ProviderCall> = <Result>(
  call: Call,
  next: () => Promise<Result>,
  // biome-ignore lint/suspicious/noConfusingVoidType: a function without `return` is not assignable to `undefined`.
) => Result | void | Promise<Result | void>

/** A {@link ProviderCall}, with the members that applications do not see. */
export interface ServedCall extends ProviderCall {
  /** The time until the deadline, which does not depend on the wall clock. */
  readonly remainingMs: number
  readonly isCanceled: boolean
  /** Whether the call has ended and its method has returned. Nested calls then inherit only its `meta`. */
  readonly isFinished: boolean
  readonly scopeState?: string
  readonly uploads?: IncomingUploads | undefined
  /** Whether the method's schema has accepted the arguments. If this is false, the method has not run. */
  hasValidArgs: boolean | undefined
  /** See `CallScope.onEnd`. */
  onEnd(cleanup: (end: CallEnd) => unknown): void
  /** Makes the call log the error if one of its streams fails to clean up. Returns `reader`. */
  logCleanupFailure?(reader: SourceReader): SourceReader
  /** Calls `callback` whenever `remainingMs` grows or the call finishes, until the returned function is called. */
  watchDeadline?(callback: () => void): () => void
}

/** The async context of a call to a provider with the `context` option. */
interface CallContext {
  readonly call: ServedCall
  /** Whether the code is meant to outlive the call, and so inherits only its `meta`. */
  readonly isDetached: boolean
}

const shared = sharedAcrossCopies('current-call.v1', () => ({
  /** The call whose code is on the stack. */
  call: undefined as ServedCall | undefined,
  /** Needs an opt-in, because before Node.js 24 a storage slows down every promise in the process. */
  scopes: undefined as AsyncLocalStorage<CallContext | undefined> | undefined,
}))

/**
 * Returns the call that the running method is handling. After an `await`, this needs the `context` option of `expose`
 * or `hostActors`.
 *
 * @throws TsunagiError `ERR_UNSUPPORTED` outside a remote call, or after an `await` without that option
 * @example
 * async remove(id: string) {
 *   const { caller } = currentCall()
 *   await audit(`${caller} removes ${id}`)
 * }
 */
export function currentCall(): ProviderCall {
  const call = findCurrentCall()
  if (call !== undefined) return call
  const message = 'currentCall() works only in a method that a proxy has called, before the first await'
  throw new TsunagiError('ERR_UNSUPPORTED', `${message} unless expose or hostActors has the option \`context: true\``)
}

export function findCurrentCall(): ServedCall | undefined {
  return shared.call ?? currentContext()?.call
}

/** How long an outer call lets its nested calls run. */
export function remainingMsOf(outer: ServedCall | undefined): number {
  return outer === undefined || outer.isFinished ? Number.POSITIVE_INFINITY : outer.remainingMs
}

/** Sets the call for synchronous code. Returns the previous one, which the caller must restore. */
export function swapCurrentCall(call: ServedCall | undefined): ServedCall | undefined {
  const outer = shared.call
  shared.call = call
  return outer
}

/** The context that a nested call inherits from. */
export function currentContext(): CallContext | undefined {
  return shared.scopes?.getStore()
}

export function runInContext<T>(call: ServedCall, work: () => T, isDetached = false): T {
  shared.scopes ??= new AsyncLocalStorage()
  return shared.scopes.run({ call, isDetached }, work)
}

/** Whether {@link outsideCall} is on the stack. */
let isOutside = false

/**
 * Binds an interceptor's `next` to the current call, because a queue would run it as whichever call has freed a slot.
 * Other async storages are left alone, since an interceptor may set them for `next`.
 */
export function keepContext<T>(next: () => T): () => T {
  const context = currentContext()
  return () => (isOutside || currentContext() === context ? next() : (shared.scopes?.run(context, next) as T))
}

/**
 * Runs `work` as if no call were being handled, so that the calls it makes inherit no `meta`, deadline or cancellation.
 * Use it to start a timer or a loop that serves all users, from a method whose provider has the `context` option.
 *
 * @example
 * timer ??= outsideCall(() => setInterval(refreshPrices, 60_000))
 */
export function outsideCall<T>(work: () => T): T {
  const [outer, wasOutside] = [swapCurrentCall(undefined), isOutside]
  isOutside = true
  try {
    return shared.scopes === undefined ? work() : shared.scopes.run(undefined, work)
  } finally {
    swapCurrentCall(outer)
    isOutside = wasOutside
  }
}

/** Runs `work` without the deadline and the cancellation of the current call. */
export function runDetached<T>(work: () => T): T {
  const context = currentContext()
  return context === undefined ? work() : runInContext(context.call, work, true)
}
