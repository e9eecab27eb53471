import type { Attributes, Context, Span, SpanKind, TextMapPropagator, Tracer, TracerProvider } from '@opentelemetry/api'
import { errorMessage } from '../base/errors.ts'
import { hostOf } from '../base/node-name.ts'
import { loadOptional } from '../base/optional-package.ts'
import { boolean, instance, rejectUnknownOptions } from '../base/options.ts'
import { onCompletion } from '../base/promise-like.ts'
import { wallClock } from '../base/timers.ts'
import type { CallSpan, CallTracer, TraceCarrier, TracedCall, Tracing } from '../erlang/process/call-trace.ts'

type Api = typeof import('@opentelemetry/api')

/** Numbers, UUIDs and hexadecimal ids in a registered name. */
const ID = /(?<![a-z\d])(?:[\da-f]{8}(?:-[\da-f]{4,12}){4}|(?=[a-f]*\d)[\da-f]{8,}|\d+)(?![a-z\d])/gi
/** Bounds the span names if ids cannot be recognized. */
const MAX_SERVER_NAMES = 200
/** A shorter wait is left out of a span, because the SDK measures a backdated span only in whole milliseconds. */
const MIN_WAIT_MS = 10

/** Options of {@link openTelemetry}. */
export interface OpenTelemetryOptions {
  /** Creates the tracer. Default: the global provider. */
  readonly tracerProvider?: TracerProvider | undefined
  /**
   * Writes the trace context into calls and reads it from them. Default: the global propagator, usually W3C Trace
   * Context.
   */
  readonly propagator?: TextMapPropagator | undefined
  /**
   * Also sends the trace context to BEAM nodes, where `Tsunagi.Trace` from the Elixir package continues the trace. It
   * travels as a `seq_trace` token, which OTP passes on with every message that the called process sends until it next
   * receives one. Default false.
   */
  readonly beam?: boolean | undefined
  /** Also records the messages and stacks of errors, which often quote arguments. Default false. */
  readonly errorMessages?: boolean | undefined
}

/**
 * Traces calls with OpenTelemetry: `startNode({ tracing: openTelemetry() })`. Each `call` and `rpc` creates a CLIENT
 * span on the calling node and a SERVER span on the answering node, whose handler runs in the context of that span.
 * Tsunagi nodes pass the trace context along in the distribution protocol's field for sequential trace tokens. BEAM
 * nodes see an ordinary call unless `beam` is set.
 *
 * Spans follow the stable semantic conventions for RPC: `rpc.system.name` is `erlang`, `rpc.method` is `shop/call` or
 * `math:double/1`, and `server.address` is the host of the answering node. They also have the earlier
 * `rpc.system` and `rpc.service` attributes, unless the `OTEL_SEMCONV_STABILITY_OPT_IN` environment variable is `rpc`.
 * Arguments and results are never recorded, and by default neither are error messages.
 *
 * Spans are named like `rpc.method`, and add `tsunagi.node` and `tsunagi.peer`. Ids in registered names become `{id}`,
 * and after 200 different names, spans are named `call`. A stream's spans last until it closes.
 *
 * `open` rejects with TsunagiError `ERR_PACKAGE_MISSING` if the optional peer dependency `@opentelemetry/api` is
 * missing.
 */
export function openTelemetry(options: OpenTelemetryOptions = {}): Tracing {
  rejectUnknownOptions(options, ['tracerProvider', 'propagator', 'beam', 'errorMessages'])
  boolean(options.errorMessages ?? false, 'errorMessages')
  boolean(options.beam ?? false, 'beam')
  const { tracerProvider, propagator } = options
  if (tracerProvider !== undefined)
    instance(tracerProvider, 'tracerProvider', 'a TracerProvider', (it) => 'getTracer' in it)
  if (propagator !== undefined) instance(propagator, 'propagator', 'a TextMapPropagator', (it) => 'inject' in it)
  return {
    async open() {
      const load = () => import('@opentelemetry/api')
      const api = await loadOptional('@opentelemetry/api', 'tracing with OpenTelemetry', load)
      return new OpenTelemetryTracer(api, options)
    },
  }
}

class OpenTelemetryTracer implements CallTracer {
  readonly #api: Api
  readonly #tracer: Tracer
  readonly #propagator: Pick<TextMapPropagator, 'inject' | 'extract'>
  readonly #beam: boolean
  readonly #errorMessages: boolean
  readonly #serverNames = new Set<string>()
  readonly #isStable = usesStableConventions()

  constructor(api: Api, { tracerProvider, propagator, beam = false, errorMessages = false }: OpenTelemetryOptions) {
    this.#api = api
    this.#beam = beam
    this.#errorMessages = errorMessages
    this.#tracer = (tracerProvider ?? api.trace).getTracer('tsunagi')
    this.#propagator = propagator ?? api.propagation
  }

  call(call: TracedCall, waitedMs = 0): CallSpan {
    const { context, defaultTextMapSetter, SpanKind, trace } = this.#api
    const active = context.active()
    const span = this.#start(call, SpanKind.CLIENT, { 'server.address': hostOf(call.node) }, active, waitedMs)
    const carrier: Record<string, string> = {}
    this.#propagator.inject(trace.setSpan(active, span), carrier, defaultTextMapSetter)
    return { carrier, beam: this.#beam, end: (failure) => this.#end(span, failure) }
  }

  serve<T>(call: TracedCall, carrier: TraceCarrier | undefined, run: () => T): T {
    const { context, defaultTextMapGetter, ROOT_CONTEXT, SpanKind, trace } = this.#api
    const parent =
      carrier === undefined ? ROOT_CONTEXT : this.#propagator.extract(ROOT_CONTEXT, carrier, defaultTextMapGetter)
    const addresses = { 'server.address': hostOf(call.self), 'client.address': hostOf(call.node) }
    const span = this.#start(call, SpanKind.SERVER, addresses, parent)
    return onCompletion(
      () => context.with(trace.setSpan(parent, span), run),
      (failure) => this.#end(span, failure),
    )
  }

  #start(call: TracedCall, kind: SpanKind, addresses: Attributes, parent: Context, waitedMs = 0): Span {
    const { kind: what, node, self, target } = call
    const service = what === 'rpc' ? target.slice(0, target.indexOf(':')) : this.#serverName(target)
    const method = what === 'rpc' ? target : service === undefined ? 'call' : `${service}/call`

    const attributes = {
      'rpc.system.name': 'erlang',
      'rpc.method': method,
      ...(this.#isStable ? {} : { 'rpc.system': 'erlang', 'rpc.service': service ?? target }),
      ...addresses,
      'tsunagi.node': self,
      'tsunagi.peer': node,
    }

    const start = waitedMs >= MIN_WAIT_MS && { startTime: wallClock() - Math.floor(waitedMs) }
    return this.#tracer.startSpan(method, { kind, attributes, ...start }, parent)
  }

  /** A server's name without ids, because span names must have low cardinality. Undefined if there is no such name. */
  #serverName(target: string): string | undefined {
    if (target.startsWith('#')) return undefined
    const name = target.replace(ID, '{id}')
    if (this.#serverNames.size < MAX_SERVER_NAMES) this.#serverNames.add(name)
    return this.#serverNames.has(name) ? name : undefined
  }

  #end(span: Span, failure?: { readonly error: unknown }): void {
    if (failure !== undefined) {
      const { error } = failure
      if (this.#errorMessages) span.recordException(error instanceof Error ? error : errorMessage(error))
      else span.recordException({ name: error instanceof Error ? error.name : typeof error })
      span.setStatus({
        code: this.#api.SpanStatusCode.ERROR,
        ...(this.#errorMessages && { message: errorMessage(error) }),
      })
      span.setAttribute('error.type', errorType(error))
    }
    span.end()
  }
}

/** Whether `OTEL_SEMCONV_STABILITY_OPT_IN` selects only the stable semantic conventions. */
function usesStableConventions(): boolean {
  const wanted = (process.env.OTEL_SEMCONV_STABILITY_OPT_IN ?? '').split(',').map((it) => it.trim())
  return wanted.includes('rpc') && !wanted.includes('rpc/dup')
}

/** An error's code, or else the name of its class. */
function errorType(error: unknown): string {
  if (!(error instanceof Error)) return '_OTHER'
  const { code, name } = error as NodeJS.ErrnoException
  return typeof code === 'string' && code !== '' ? code : name !== 'Error' ? name : error.constructor.name
}
