import { channel } from 'node:diagnostics_channel'
import { captureContext } from '../../base/async-context.ts'
import { onCompletion } from '../../base/promise-like.ts'
import { monotonicNow } from '../../base/timers.ts'
import { atom } from '../term/atom.ts'
import type { Pid } from '../term/identifiers.ts'
import { isTuple, type Term, tuple } from '../term/term.ts'

/** A call, as reported by the caller's node or the server's node. */
export interface TracedCall {
  /** `call` for a GenServer call, `rpc` for a remote function call. */
  readonly kind: 'call' | 'rpc'
  /** The node that reports this call. */
  readonly self: string
  /** The remote node, or this node for a local call. */
  readonly node: string
  /** The called server's name or pid, or `module:function/arity`. */
  readonly target: string
}

/** A call in progress. */
export interface CallSpan {
  /** The trace context that is sent with the call to another Tsunagi node. */
  readonly carrier: TraceCarrier | undefined
  /** Whether the trace context is also sent to BEAM nodes. Default false. */
  readonly beam?: boolean
  /** Called when the call completes, with the error if it failed. */
  end(failure?: { readonly error: unknown }): void
}

/** Traces calls across nodes. Its methods must not throw. */
export interface CallTracer {
  /** Called when this node sends a call, which has waited `waitedMs` for a provider or an actor host. */
  call(call: TracedCall, waitedMs?: number): CallSpan
  /** Runs a call's handler in the trace context that arrived with the call. */
  serve<T>(call: TracedCall, carrier: TraceCarrier | undefined, run: () => T): T
}

/** Traces a node's calls. Pass it to `startNode` as the `tracing` option. */
export interface Tracing {
  /** Called once when a node starts. If it rejects, `startNode` rejects with the same error. */
  open(): Promise<CallTracer>
}

/** The message published on the diagnostics channels for calls. */
export interface CallMessage extends TracedCall {
  /** Duration in milliseconds. Set only on the `ok` and `error` channels. */
  readonly duration?: number
  /** The error. Set only on the `error` channel. */
  readonly error?: unknown
}

const createChannels = (kind: string) => ({
  start: channel(`tsunagi:${kind}:start`),
  ok: channel(`tsunagi:${kind}:ok`),
  error: channel(`tsunagi:${kind}:error`),
})
type Channels = ReturnType<typeof createChannels>

const outgoingChannels = createChannels('call')
const incomingChannels = createChannels('serve')

/** An outgoing call that is reported to a tracer, to the diagnostics channels, or both. */
export class OutgoingCall {
  readonly #call: TracedCall
  readonly #span: CallSpan | undefined
  readonly #startedAt: number
  readonly #inCallerContext = captureContext()

  private constructor(call: TracedCall, span: CallSpan | undefined, waitedMs: number) {
    this.#startedAt = monotonicNow() - waitedMs
    this.#call = call
    this.#span = span
  }

  /** Returns undefined if there is no tracer and no channel subscriber. That check is cheap. */
  static begin(tracer: CallTracer | undefined, describe: () => TracedCall, waitedMs = 0): OutgoingCall | undefined {
    if (!tracesOutgoing(tracer)) return undefined
    const call = describe()
    outgoingChannels.start.publish(call)
    return new OutgoingCall(call, tracer?.call(call, waitedMs), waitedMs)
  }

  /** The trace token for a Tsunagi node. */
  get token(): Term {
    return traceToken(this.#span?.carrier)
  }

  /** Whether the trace context is also sent to BEAM nodes. */
  get reachesBeam(): boolean {
    return this.#span?.beam === true && this.#span.carrier !== undefined
  }

  /**
   * The trace token for a node of any kind. A BEAM node accepts only a `seq_trace` token, `{Flags, Label, Serial, From,
   * LastSerial}`, so our token becomes its label. With no flags set, the BEAM passes it on but records nothing.
   */
  tokenFrom(sender: Pid): Term {
    return this.reachesBeam ? tuple(0, this.token, 0, sender, 0) : this.token
  }

  /** The trace context for a local server, which gets the message without encoding. */
  get carrier(): TraceCarrier | undefined {
    return this.#span?.carrier
  }

  end(failure?: { readonly error: unknown }): void {
    this.#inCallerContext(() => {
      this.#span?.end(failure)
      publishEnd(outgoingChannels, this.#call, this.#startedAt, failure)
    })
  }
}

/** Whether incoming calls have to be reported. If not, skip {@link serveCall}. */
export function tracesIncoming(tracer: CallTracer | undefined): boolean {
  return tracer !== undefined || hasSubscribers(incomingChannels)
}

/** Runs a call's handler and reports the call. `carrier` is the trace context that arrived with it. */
export function serveCall<T>(
  tracer: CallTracer | undefined,
  call: TracedCall,
  carrier: TraceCarrier | undefined,
  run: () => T,
): T {
  const startedAt = monotonicNow()
  incomingChannels.start.publish(call)
  return onCompletion(
    () => (tracer === undefined ? run() : tracer.serve(call, carrier, run)),
    (failure) => publishEnd(incomingChannels, call, startedAt, failure),
  )
}

/** Whether a tracer or a diagnostics channel observes outgoing calls. */
export function tracesOutgoing(tracer: CallTracer | undefined): boolean {
  return tracer !== undefined || hasSubscribers(outgoingChannels)
}

function publishEnd(
  { ok, error }: Channels,
  call: TracedCall,
  startedAt: number,
  failure: { readonly error: unknown } | undefined,
): void {
  const duration = monotonicNow() - startedAt
  if (failure === undefined) ok.publish({ ...call, duration })
  else error.publish({ ...call, duration, error: failure.error })
}

function hasSubscribers({ start, ok, error }: Channels): boolean {
  return start.hasSubscribers || ok.hasSubscribers || error.hasSubscribers
}

/** A trace context as it is sent between nodes: the W3C Trace Context headers, such as `traceparent`. */
export type TraceCarrier = Readonly<Record<string, string>>

const TRACE_TAG = atom('tsunagi_trace')

/** Size limits for a trace context. W3C allows up to 8 KiB of baggage. */
const CARRIER_LIMITS = { entries: 32, length: 16 * 1024 }

/**
 * Encodes a trace context as a trace token, `{tsunagi_trace, [Name, Value, …]}`. It is sent with `SEND_TT` and similar
 * signals, where BEAM nodes put the token of Erlang's `seq_trace`.
 */
export function traceToken(carrier: TraceCarrier | undefined): Term {
  if (carrier === undefined) return undefined
  // Sort by length: trace ids are short, so only baggage is dropped when the size limit is reached.
  const entries = Object.entries(carrier).sort(([, a], [, b]) => a.length - b.length)
  return tuple(TRACE_TAG, withinLimits(entries).flat())
}

/**
 * Decodes a trace token, or a `seq_trace` token that has one as its label, dropping entries that exceed the limits.
 * Returns undefined for any other token.
 */
export function readTraceToken(received: Term): TraceCarrier | undefined {
  const token = isTuple(received) && received.length === 5 ? received[1] : received
  if (!isTuple(token) || token.length !== 2 || token[0] !== TRACE_TAG) return undefined
  const fields = token[1]
  if (!Array.isArray(fields) || fields.length % 2 !== 0) return undefined

  const entries: [string, string][] = []
  for (let i = 0; i < Math.min(fields.length, 2 * CARRIER_LIMITS.entries); i += 2) {
    const [name, value] = [decodeField(fields[i]), decodeField(fields[i + 1])]
    if (name === undefined || value === undefined) return undefined
    entries.push([name, value])
  }

  const carrier: Record<string, string> = Object.create(null)
  for (const [name, value] of withinLimits(entries)) carrier[name] = value
  return carrier
}

function withinLimits(entries: readonly [string, string][]): [string, string][] {
  let remaining = CARRIER_LIMITS.length
  return entries.slice(0, CARRIER_LIMITS.entries).filter(([name, value]) => {
    const { length } = name + value
    if (length > remaining) return false
    remaining -= length
    return true
  })
}

/** Converts a binary to a string, regardless of the `binaries` option. */
function decodeField(field: Term): string | undefined {
  if (typeof field === 'string') return field
  return field instanceof Uint8Array ? Buffer.from(field).toString('utf8') : undefined
}

/** The trace contexts of messages in local mailboxes, keyed by message. */
const carriers = new WeakMap<object, TraceCarrier>()

/** Stores the trace context of a message until its receiver reads it. */
export function attachCarrier(message: Term, carrier: TraceCarrier | undefined): void {
  if (carrier !== undefined && typeof message === 'object' && message !== null) carriers.set(message, carrier)
}

/** Returns the trace context of a message. */
export function getCarrier(message: Term): TraceCarrier | undefined {
  return typeof message === 'object' && message !== null ? carriers.get(message) : undefined
}
