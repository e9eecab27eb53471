// The options of a typed proxy, and their validated form, which each outgoing call carries.
import { abortSignal, duration, integer } from '../../base/options.ts'
import type { WaitOptions } from '../../base/wait.ts'
import type { Term } from '../../erlang/term/index.ts'
import { type Interceptor, keepContext, type ProxyCall, type ServedCall } from '../context/current-call.ts'
import { resolveInterceptors } from '../context/interceptors.ts'
import { checkErrorClasses, type ErrorClass } from '../protocol/errors.ts'
import { MAX_WINDOW_BYTES, MAX_WINDOW_ITEMS, WINDOW_BYTES, WINDOW_ITEMS } from '../streams/window.ts'

/** The options that all typed proxies have. They apply to each call. */
export interface TypedCallOptions extends WaitOptions {
  /**
   * Error classes that thrown errors keep, so that `instanceof` works. Prefer the node's `types`, which survive
   * minification. The `errors` option of `expose` is different: it decides which fields are sent.
   */
  readonly errors?: readonly ErrorClass[] | undefined
  /** Runs around each call, including its retries. Use it to set `call.meta`. In a list, the first is outermost. */
  readonly intercept?: Interceptor<ProxyCall> | readonly Interceptor<ProxyCall>[] | undefined
  /**
   * The most items that a result stream or an upload may run ahead of its reader, from 64 to 8192 (the default). A
   * stream starts at 64, and goes further only for a fast reader. Pass 64 if producing an item has side effects.
   */
  readonly readAhead?: number | undefined
  /** Like `readAhead`, in bytes: from 1 MiB, where a stream starts, to 16 MiB (the default). The last item can exceed it. */
  readonly readAheadBytes?: number | undefined
}

/** The names of {@link TypedCallOptions}. */
export const CALL_OPTIONS = ['timeout', 'signal', 'errors', 'intercept', 'readAhead', 'readAheadBytes']

const checkReadAhead = integer(WINDOW_ITEMS, MAX_WINDOW_ITEMS, 'a number of items')
const checkReadAheadBytes = integer(WINDOW_BYTES, MAX_WINDOW_BYTES, 'a number of bytes')

/** Validated {@link TypedCallOptions}. */
export interface CallSettings {
  readonly timeout: number
  /** The longest timeout that `withOptions` may set. */
  readonly maxTimeout?: number
  readonly signals: readonly AbortSignal[]
  readonly errors: readonly ErrorClass[]
  readonly intercept: Interceptor<OwningCall> | undefined
  readonly readAhead: number
  readonly readAheadBytes: number
  /** From `snapshotMeta`. */
  readonly meta: Term
  /** Whether the call is forwarded for a BEAM process. */
  readonly isFromBeam?: boolean
  /** Whether an argument can be a stream. */
  readonly allowsUploads?: boolean
  /** Set if `timeout` was shortened to the deadline of an outer call. */
  readonly inherited?: InheritedDeadline | undefined
}

/** What a call goes to. */
export interface Callee {
  /** The module or the actor class. */
  readonly module: string
  readonly method: string
  /** The kind under which the response time is recorded, or undefined if Tsunagi makes the call on its own behalf. */
  readonly kind: 'module' | 'actor' | undefined
  /** The address of the actor, if one is called. */
  readonly address?: string
  /** The only node that may take the call, if the caller has chosen one. */
  readonly pinnedNode?: string | undefined
  /** Identifies the method for balancing, if the call has a choice of providers. */
  readonly methodKey?: string
  /** Whether the outcome of any attempt will do. Otherwise only the latest attempt counts. */
  readonly isIdempotent?: boolean
}

/** The call that a proxy's interceptors see. */
export interface OwningCall extends ProxyCall {
  /** Closes the stream that `result` may resolve to, unless the interceptors pass it on. */
  adopt(result: Promise<unknown>): Promise<unknown>
}

/** A deadline that moves when an outer call finishes or gets more time. */
export interface InheritedDeadline {
  readonly outer: ServedCall
  /** The nested call's own deadline, on the node's clock. */
  readonly expiresAt: number
}

/** Ignores other options. @throws OptionError */
export function resolveCallSettings(options: TypedCallOptions): CallSettings {
  const {
    timeout = 5000,
    signal,
    errors = [],
    intercept,
    readAhead = MAX_WINDOW_ITEMS,
    readAheadBytes = MAX_WINDOW_BYTES,
  } = options
  if (signal !== undefined) abortSignal(signal, 'signal')
  return {
    timeout: duration(timeout, 'timeout'),
    signals: signal === undefined ? [] : [signal],
    errors: checkErrorClasses(errors, 'errors'),
    intercept: resolveInterceptors<OwningCall>(intercept, (call, inner) => keepContext(() => call.adopt(inner()))),
    readAhead: checkReadAhead(readAhead, 'readAhead'),
    readAheadBytes: checkReadAheadBytes(readAheadBytes, 'readAheadBytes'),
    // An intercepted call copies these settings, which V8 does slowly if the copy has more properties.
    meta: undefined,
    inherited: undefined,
  }
}
