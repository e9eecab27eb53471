/**
 * @module-tag isolated
 * @module-tag slow
 */
import { context, type propagation, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-base'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { GenServer, noReply } from '../../src/erlang/process/gen-server.ts'
import { asInternalCall } from '../../src/erlang/process/response-times.ts'
import type { Term } from '../../src/erlang/term/index.ts'
import { openTelemetry } from '../../src/observe/open-telemetry.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { Cluster } from '../support/cluster.ts'

const exporter = new InMemorySpanExporter()
const provider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] })
const tracer = provider.getTracer('the test')

/** A minimal implementation of W3C Trace Context. */
const propagator = {
  inject(from: Parameters<typeof propagation.inject>[0], carrier: Record<string, string>): void {
    const span = trace.getSpanContext(from)
    if (span !== undefined) carrier.traceparent = `00-${span.traceId}-${span.spanId}-01`
  },
  extract(from: Parameters<typeof propagation.extract>[0], carrier: Readonly<Record<string, string>>) {
    const [, traceId, spanId] = carrier.traceparent?.split('-') ?? []
    if (traceId === undefined || spanId === undefined) return from
    return trace.setSpanContext(from, { traceId, spanId, traceFlags: 1, isRemote: true })
  },
  fields: () => ['traceparent'],
} as Parameters<typeof propagation.setGlobalPropagator>[0]

class Shop extends GenServer {
  override async handleCall(request: Term) {
    if (request === 'crash') throw new TypeError('out of stock')
    if (request === 'later') return noReply
    // The context survives an await and propagates to the next hop.
    await Promise.resolve()
    return request === 'next' ? this.self.call('stock', 'apples') : traceIdHere()
  }
}

const traceIdHere = (): string => trace.getSpanContext(context.active())?.traceId ?? 'none'

let cluster: Cluster
let a: TsunagiNode
let b: TsunagiNode

beforeAll(() => {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
})

afterAll(() => {
  context.disable()
})

beforeEach(async () => {
  exporter.reset()
  cluster = await Cluster.create()
  const tracing = openTelemetry({ tracerProvider: provider, propagator })
  b = await cluster.start('b', { tracing })
  a = await cluster.start('a', { tracing, connectTo: b.name })
  await a.ready({ nodes: 1 })
  await b.start(Shop, { name: 'shop' })
  await b.start({ handleCall: () => traceIdHere() }, { name: 'stock' })
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
})

/** Runs a function in a span. Returns its result and all finished spans, in start order. */
async function traced(
  run: () => Promise<unknown>,
): Promise<{ result: unknown; traceId: string; spans: ReadableSpan[] }> {
  return await tracer.startActiveSpan('the user', async (span) => {
    const result = await run().catch((error: unknown) => error)
    span.end()
    const { traceId } = span.spanContext()
    const spans = exporter.getFinishedSpans().filter((it) => it.spanContext().traceId === traceId)
    return {
      result,
      traceId,
      spans: [...spans].sort((x, y) => x.startTime[0] - y.startTime[0] || x.startTime[1] - y.startTime[1]),
    }
  })
}

const parentOf = (spans: readonly ReadableSpan[], span: ReadableSpan | undefined) =>
  spans.find((it) => it.spanContext().spanId === span?.parentSpanContext?.spanId)
const find = (spans: readonly ReadableSpan[], name: string, kind: SpanKind, node?: string) =>
  spans.find(
    (it) => it.name === name && it.kind === kind && (node === undefined || it.attributes['tsunagi.node'] === node),
  )

describe('OpenTelemetry traces', () => {
  it('follow a call to another node, and from there to the next server', async () => {
    const { result, traceId, spans } = await traced(() => a.call({ name: 'shop', node: b.name }, 'next'))
    expect(result).toBe(traceId)
    const client = find(spans, 'shop/call', SpanKind.CLIENT, a.name)
    const server = find(spans, 'shop/call', SpanKind.SERVER, b.name)
    const inner = find(spans, 'stock/call', SpanKind.CLIENT, b.name)
    const stock = find(spans, 'stock/call', SpanKind.SERVER, b.name)
    expect(parentOf(spans, client)?.name).toBe('the user')
    expect(parentOf(spans, server)).toBe(client)
    expect(parentOf(spans, inner)).toBe(server)
    expect(parentOf(spans, stock)).toBe(inner)
    const common = {
      'rpc.system': 'erlang',
      'rpc.system.name': 'erlang',
      'rpc.service': 'shop',
      'rpc.method': 'shop/call',
      'server.address': '127.0.0.1',
    }
    expect(client?.attributes).toEqual({ ...common, 'tsunagi.node': a.name, 'tsunagi.peer': b.name })
    const addresses = { 'client.address': '127.0.0.1', 'tsunagi.node': b.name, 'tsunagi.peer': a.name }
    expect(server?.attributes).toEqual({ ...common, ...addresses })
  })

  it.each([
    ['rpc', { 'rpc.system.name': 'erlang', 'rpc.method': 'shop/call' }],
    [
      'http, rpc/dup',
      { 'rpc.system.name': 'erlang', 'rpc.method': 'shop/call', 'rpc.system': 'erlang', 'rpc.service': 'shop' },
    ],
  ])('follow the conventions of OTEL_SEMCONV_STABILITY_OPT_IN=%s', async (optIn, expected) => {
    vi.stubEnv('OTEL_SEMCONV_STABILITY_OPT_IN', optIn)
    const c = await cluster.start('c', { tracing: openTelemetry({ tracerProvider: provider, propagator }) })
    vi.unstubAllEnvs()
    await c.start(Shop, { name: 'shop' })
    const { spans } = await traced(() => c.call('shop', 'here'))
    const addresses = { 'server.address': '127.0.0.1', 'tsunagi.node': c.name, 'tsunagi.peer': c.name }
    expect(find(spans, 'shop/call', SpanKind.CLIENT)?.attributes).toEqual({ ...expected, ...addresses })
  })

  it('propagate long baggage', async () => {
    const baggage = 'x'.repeat(8192)
    const heard: unknown[] = []
    const long = {
      ...propagator,
      inject: (_: unknown, carrier: Record<string, string>) =>
        void Object.assign(carrier, { baggage, traceparent: 'x' }),
      extract(from: unknown, carrier: object) {
        heard.push({ ...carrier })
        return from
      },
    } as never
    const tracing = openTelemetry({ tracerProvider: provider, propagator: long })
    const c = await cluster.start('c', { tracing })
    const d = await cluster.start('d', { tracing, connectTo: c.name })
    await d.ready({ nodes: 1 })
    await c.start(Shop, { name: 'shop' })
    c.expose('math', { double: (n: number) => n * 2 })
    await d.call({ name: 'shop', node: c.name }, 'here')
    await d.rpc(c.name, 'math', 'double', [21])
    expect(heard).toEqual([
      { baggage, traceparent: 'x' },
      { baggage, traceparent: 'x' },
    ])
  })

  it('follow a call by pid', async () => {
    const server = await b.start({ handleCall: () => traceIdHere() })
    const { result, traceId, spans } = await traced(() => a.call(server.pid, 'x'))
    expect(result).toBe(traceId)
    expect(find(spans, 'call', SpanKind.SERVER)?.attributes['rpc.service']).toBe(String(server.pid))
  })

  it('follow a remote procedure call, even to the same node', async () => {
    b.expose('math', { double: (n: number) => [n * 2, traceIdHere()] })
    const { result, traceId, spans } = await traced(() => a.rpc(b.name, 'math', 'double', [21]))
    expect(result).toEqual([42, traceId])
    const client = find(spans, 'math:double/1', SpanKind.CLIENT, a.name)
    const server = find(spans, 'math:double/1', SpanKind.SERVER, b.name)
    expect(parentOf(spans, server)).toBe(client)
    expect(server?.attributes).toMatchObject({ 'rpc.service': 'math', 'rpc.method': 'math:double/1' })
    const own = await traced(() => b.rpc(b.name, 'math', 'double', [1]))
    expect(own.result).toEqual([2, own.traceId])
  })

  it('record the error of a failed call on both sides', async () => {
    const { spans, result } = await traced(() => a.call({ name: 'shop', node: b.name }, 'crash'))
    expect(result).toMatchObject({ code: 'ERR_CALL_EXIT' })
    const client = find(spans, 'shop/call', SpanKind.CLIENT)
    const server = find(spans, 'shop/call', SpanKind.SERVER)
    expect(client?.status.code).toBe(SpanStatusCode.ERROR)
    expect(client?.attributes['error.type']).toBe('ERR_CALL_EXIT')
    expect(server?.status).toEqual({ code: SpanStatusCode.ERROR })
    expect(server?.attributes['error.type']).toBe('TypeError')
    expect(server?.events[0]?.attributes).toEqual({ 'exception.type': 'TypeError' })
    expect(JSON.stringify([client?.status, client?.events, client?.attributes])).not.toContain('out of stock')
  })

  it('record error messages on request', async () => {
    const c = await cluster.start('c', {
      tracing: openTelemetry({ tracerProvider: provider, propagator, errorMessages: true }),
    })
    await c.start(Shop, { name: 'shop' })
    const server = find((await traced(() => c.call('shop', 'crash'))).spans, 'shop/call', SpanKind.SERVER)
    expect(server?.status).toEqual({ code: SpanStatusCode.ERROR, message: 'out of stock' })
    expect(server?.events[0]?.attributes).toMatchObject({ 'exception.message': 'out of stock' })
  })

  it('have a bounded number of span names if registered names contain ids', async () => {
    const spanNames = async (names: string[]) => {
      exporter.reset()
      for (const name of names) await a.call(name, 'hello').catch(() => {})
      return new Set(exporter.getFinishedSpans().map(({ name }) => name))
    }
    const known = ['room:1', 'room:3f2504e0-4f89-11d3-9a0c-0305e82c3301', 'room:507f1f77bcf86cd799439011', 's3']
    expect(await spanNames(known)).toEqual(new Set(['room:{id}/call', 's3/call']))
    expect((await spanNames(Array.from({ length: 300 }, (_, i) => `user${i}`))).size).toBeLessThanOrEqual(201)
  })

  it('record the timeout of an unanswered call', async () => {
    const { spans, result } = await traced(() => a.call({ name: 'shop', node: b.name }, 'later', { timeout: 1 }))
    expect(result).toMatchObject({ code: 'ERR_TIMEOUT' })
    expect(find(spans, 'shop/call', SpanKind.CLIENT)?.attributes['error.type']).toBe('ERR_TIMEOUT')
  })

  it('start a new trace if the caller does not trace', async () => {
    const plain = await cluster.start('plain', { connectTo: b.name })
    await plain.ready({ nodes: 1 })
    const { result, traceId } = await traced(() => plain.call({ name: 'shop', node: b.name }, 'here'))
    expect(result).not.toBe(traceId)
    expect(result).toMatch(/^[0-9a-f]{32}$/)
  })

  it('reject an unknown option', () => {
    expect(() => openTelemetry({ tracer } as never)).toThrow(/tracer/)
  })
})

it("creates no spans for pings and for Tsunagi's own calls", async () => {
  await a.ping(b.name)
  await asInternalCall(() => a.call({ name: 'tsunagi_observe', node: b.name }, 'report'))
  await asInternalCall(() => a.rpc(b.name, 'code', 'ensure_loaded', [])).catch(() => {})

  expect(exporter.getFinishedSpans().map(({ name }) => name)).toEqual([])
})

it("includes the wait for a provider in the caller's span", async () => {
  const { spans } = await traced(async () => {
    const call = a.proxy<{ get(): number }>('missing', { timeout: 300 }).get()
    await new Promise((resolve) => setTimeout(resolve, 100))
    tracer.startSpan('meanwhile').end()
    return await call
  })

  expect(spans.at(-1)?.name).toBe('meanwhile')
})
