import { channel, subscribe, unsubscribe } from 'node:diagnostics_channel'
import { onCompletion } from '../base/promise-like.ts'
import { monotonicNow } from '../base/timers.ts'
import { atom } from '../term/atom.ts'
import { isTuple, type Term, tuple } from '../term/term.ts'

/** A call, described by the caller's or the server's node. */
export interface TracedCall {
  /** A call to a GenServer, or to a function by `rpc`. */
  readonly kind: 'call' | 'rpc'
  /** The node that reports this call. */
  readonly self: string
  /** The other node, or the same one for a local call. */
  readonly node: string
  /** The called server's name or pid, or `module:function/arity`. */
  readonly target: string
}

/** A call in progress. */
export interface CallSpan {
  /** The trace context that is sent with the call to another Tsunagi node. */
  readonly carrier: TraceCarrier | undefined
  /** Called at the end of the call, with an error if it failed. */
  end(failure?: { readonly error: unknown }): void
}

/** Traces calls from node to node. Its methods must not throw. */
export interface CallTracer {
  /** Called when this node makes a call. */
  call(call: TracedCall): CallSpan
  /** Runs the function that answers a call, within the trace context that came with it. */
  serve<T>(call: TracedCall, carrier: TraceCarrier | undefined, run: () => T): T
}

/** Traces the calls of a node; the value of the option `tracing` of `startNode`. */
export interface Tracing {
  /** Called once when a node starts. If it rejects, `startNode` rejects with the same error. */
  open(): Promise<CallTracer>
}

/** The message published on the diagnostics channels for calls. */
export interface CallMessage extends TracedCall {
  /** Duration in milliseconds. Only on the channels `ok` and `error`. */
  readonly duration?: number
  /** The error. Only on the channel `error`. */
  readonly error?: unknown
}

const channelsOf = (what: string) => ({
  start: channel(`tsunagi:${what}:start`),
  ok: channel(`tsunagi:${what}:ok`),
  error: channel(`tsunagi:${what}:error`),
})
type Channels = ReturnType<typeof channelsOf>

/**
 * Calls a function at the end of each call that a node of this process makes (`call`) or answers (`serve`), until the
 * returned function is called. That slows down calls a little.
 */
export function followCalls(what: 'call' | 'serve', listener: (call: CallMessage) => void): () => void {
  const channels = [`tsunagi:${what}:ok`, `tsunagi:${what}:error`]
  for (const channel of channels) subscribe(channel, listener as (message: unknown) => void)
  return () => {
    for (const channel of channels) unsubscribe(channel, listener as (message: unknown) => void)
  }
}

const made = channelsOf('call')
const served = channelsOf('serve')

/** An outgoing call that is reported to a tracer, to the diagnostics channels, or both. */
export class OutgoingCall {
  readonly #call: TracedCall
  readonly #span: CallSpan | undefined
  readonly #began = monotonicNow()

  private constructor(call: TracedCall, span: CallSpan | undefined) {
    this.#call = call
    this.#span = span
  }

  /** Returns undefined if there is no tracer and no channel subscriber. That check is cheap. */
  static begin(tracer: CallTracer | undefined, describe: () => TracedCall): OutgoingCall | undefined {
    if (tracer === undefined && !hasSubscribers(made)) return undefined
    const call = describe()
    made.start.publish(call)
    return new OutgoingCall(call, tracer?.call(call))
  }

  /** The trace token that is sent to the other node. */
  get token(): Term {
    return traceToken(this.#span?.carrier)
  }

  /** The trace context for a local server, which gets the message without encoding. */
  get carrier(): TraceCarrier | undefined {
    return this.#span?.carrier
  }

  end(failure?: { readonly error: unknown }): void {
    this.#span?.end(failure)
    publishEnd(made, this.#call, this.#began, failure)
  }
}

/** Whether incoming calls have to be reported. If not, skip {@link serveCall}. */
export function tracesIncoming(tracer: CallTracer | undefined): boolean {
  return tracer !== undefined || hasSubscribers(served)
}

/** Runs the function that answers a call, and reports it. `carrier` is the trace context that came with the call. */
export function serveCall<T>(
  tracer: CallTracer | undefined,
  call: TracedCall,
  carrier: TraceCarrier | undefined,
  run: () => T,
): T {
  const began = monotonicNow()
  served.start.publish(call)
  return onCompletion(
    () => (tracer === undefined ? run() : tracer.serve(call, carrier, run)),
    (failure) => publishEnd(served, call, began, failure),
  )
}

function publishEnd(
  { ok, error }: Channels,
  call: TracedCall,
  began: number,
  failure: { readonly error: unknown } | undefined,
): void {
  const duration = monotonicNow() - began
  if (failure === undefined) ok.publish({ ...call, duration })
  else error.publish({ ...call, duration, error: failure.error })
}

function hasSubscribers({ start, ok, error }: Channels): boolean {
  return start.hasSubscribers || ok.hasSubscribers || error.hasSubscribers
}

/** A trace context as it is sent between nodes: the headers of W3C Trace Context, such as `traceparent`. */
export type TraceCarrier = Readonly<Record<string, string>>

const TAG = atom('tsunagi_trace')

/** The part of a context that is read. W3C allows up to 8 KiB of baggage. */
const LIMITS = { entries: 32, length: 16 * 1024 }

/**
 * Encodes a trace context as a trace token, `{tsunagi_trace, [Name, Value, …]}`. It is sent with `SEND_TT` and similar
 * signals, where BEAM nodes put the token of Erlang's `seq_trace`. Only Tsunagi nodes get it.
 */
export function traceToken(carrier: TraceCarrier | undefined): Term {
  if (carrier === undefined) return undefined
  // Shortest first: the trace ids are short, so only baggage is left out if there is too little room.
  const entries = Object.entries(carrier).sort(([, a], [, b]) => a.length - b.length)
  return tuple(TAG, fitting(entries).flat())
}

/**
 * Decodes a trace token. Returns undefined for any other token, such as those of BEAM nodes. Leaves out entries over
 * the limit.
 */
export function readTraceToken(token: Term): TraceCarrier | undefined {
  if (!isTuple(token) || token.length !== 2 || token[0] !== TAG) return undefined
  const fields = token[1]
  if (!Array.isArray(fields) || fields.length % 2 !== 0) return undefined
  const entries: [string, string][] = []
  for (let i = 0; i < Math.min(fields.length, 2 * LIMITS.entries); i += 2) {
    const [name, value] = [textOf(fields[i]), textOf(fields[i + 1])]
    if (name === undefined || value === undefined) return undefined
    entries.push([name, value])
  }
  const carrier: Record<string, string> = Object.create(null)
  for (const [name, value] of fitting(entries)) carrier[name] = value
  return carrier
}

function fitting(entries: readonly [string, string][]): [string, string][] {
  let left = LIMITS.length
  return entries.slice(0, LIMITS.entries).filter(([name, value]) => {
    const { length } = name + value
    if (length > left) return false
    left -= length
    return true
  })
}

/** Reads a binary, for any setting of the `binaries` option. */
function textOf(field: Term): string | undefined {
  if (typeof field === 'string') return field
  return field instanceof Uint8Array ? Buffer.from(field).toString('utf8') : undefined
}

/** The trace contexts of messages in local mailboxes. The key is the message. */
const carriers = new WeakMap<object, TraceCarrier>()

/** Stores the trace context of a message until its receiver reads it. */
export function attachCarrier(message: Term, carrier: TraceCarrier | undefined): void {
  if (carrier !== undefined && typeof message === 'object' && message !== null) carriers.set(message, carrier)
}

/** Returns the trace context of a message. */
export function carrierOf(message: Term): TraceCarrier | undefined {
  return typeof message === 'object' && message !== null ? carriers.get(message) : undefined
}
