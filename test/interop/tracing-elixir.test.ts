/** @module-tag long */
/** One OpenTelemetry trace through Elixir and Node.js, with the Elixir package's `Tsunagi.Trace`. */
import { context, propagation, SpanKind, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from '@opentelemetry/core'
import { BasicTracerProvider, InMemorySpanExporter, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-base'
import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import { atom, type Term } from '../../src/erlang/term/index.ts'
import { openTelemetry } from '../../src/observe/open-telemetry.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp, type Release } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'
import { compileElixir, packageFile } from './support/elixir-package.ts'
import { loadLibrary } from './support/phoenix.ts'

const TRACE_ID = '4bf92f3577b34da6a3ce929d0e0e4736'
const SPAN_ID = '00f067aa0ba902b7'
const HEADERS = `[{"traceparent", "00-${TRACE_ID}-${SPAN_ID}-01"}, {"baggage", "tenant=acme"}]`

const exporter = new InMemorySpanExporter()
const tracerProvider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] })
const propagator = new CompositePropagator({
  propagators: [new W3CTraceContextPropagator(), new W3CBaggagePropagator()],
})

const fixture = (name: string): URL => new URL(`fixtures/tracing/${name}`, import.meta.url)
const tracing = (beam: boolean) => openTelemetry({ tracerProvider, propagator, beam })
const header = (headers: Term, name: string): unknown => (headers instanceof Map ? headers.get(name) : undefined)

function finishedSpan(name: string, kind: SpanKind) {
  const span = exporter.getFinishedSpans().find((it) => it.name === name && it.kind === kind)
  if (span === undefined) throw new Error(`there is no span named ${name}`)
  return { ...span.spanContext(), parentId: span.parentSpanContext?.spanId }
}

beforeAll(() => void context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable()))
beforeEach(() => exporter.reset())
afterAll(() => context.disable())

function traceTests(release: Release, loadOpenTelemetry: (elixir: OtpNode) => Promise<void>): void {
  const scene = Scene.forAll(release)
  let elixir: OtpNode
  let node: TestNode
  let shop: { name: string; node: string }
  /** The headers that Elixir saw when Node.js called it back. */
  let seen: Term[] = []

  beforeAll(async () => {
    ;[elixir, node] = await scene.connected('elixir', { tracing: tracing(true), forwardOutput: true, mesh: false })
    shop = { name: 'Elixir.Shop', node: elixir.name }
    await elixir.eval('{:ok, _} = Application.ensure_all_started(:logger)')
    await loadOpenTelemetry(elixir)
    await compileElixir(elixir, packageFile('trace.ex'), fixture('shop.ex'))

    const render = async () => {
      seen = [await node.rpc(elixir.name, 'Elixir.Shop', 'headers'), await node.call(shop, atom('headers'))]
      return propagation.getActiveBaggage()?.getEntry('tenant')?.value
    }
    node.expose('pages', { render, trace_id: () => trace.getActiveSpan()?.spanContext().traceId })
    await node.start({ handleCall: render }, { name: 'pages' })
  })

  it.each([
    ['erpc', 'pages:render/0', ':erpc.call(service, :pages, :render, [])'],
    ['a GenServer call', 'pages/call', 'GenServer.call({:pages, service}, :render, 20_000)'],
  ])('continues from Elixir through %s and back, with its baggage', async (_how, spanName, call) => {
    const traced = `Shop.in_trace(${HEADERS}, fn -> Tsunagi.Trace.propagate(fn -> ${call} end) end)`
    expect(await elixir.eval(`service = :"${node.name}"; ${traced}`)).toBe('"acme"')

    const server = finishedSpan(spanName, SpanKind.SERVER)
    expect(server).toMatchObject({ traceId: TRACE_ID, parentId: SPAN_ID })
    for (const [i, name] of ['Elixir.Shop:headers/0', 'Elixir.Shop/call'].entries()) {
      const client = finishedSpan(name, SpanKind.CLIENT)
      expect(client.parentId).toBe(server.spanId)
      expect(header(seen[i], 'traceparent')).toBe(`00-${TRACE_ID}-${client.spanId}-01`)
      expect(header(seen[i], 'baggage')).toBe('tenant=acme')
    }
  })

  it('includes only the calls that Elixir wraps, and leaves no token behind', async () => {
    const calls = `Shop.in_trace(${HEADERS}, fn ->
      call = fn -> :erpc.call(:"${node.name}", :pages, :trace_id, []) == "${TRACE_ID}" end
      wrapped = [Tsunagi.Trace.propagate(call), Tsunagi.Trace.propagate(call)]
      Tsunagi.Trace.propagate(fn -> :no_call end)
      {wrapped, :seq_trace.get_token(), call.()}
    end)`
    expect(await elixir.eval(calls)).toBe('{[true, true], [], false}')
  })

  it('does not leak into the next request of a GenServer', async () => {
    expect(header(await node.call(shop, atom('headers')), 'traceparent')).toBeDefined()
    expect(await elixir.eval('GenServer.call(Shop, :leftovers)')).toBe('[0, nil]')
  })

  it("puts its ID into a called function's log metadata, and has no spans for formatting the line", async () => {
    await node.rpc(elixir.name, 'Elixir.Shop', 'charge')
    const { traceId } = finishedSpan('Elixir.Shop:charge/0', SpanKind.CLIENT)
    await vi.waitUntil(() => node.log.messages('error').length > 0, { timeout: 20_000 })
    expect(node.log.lines.at(-1)?.data).toMatchObject({ metadata: { order: 42, otel_trace_id: traceId } })
    expect(exporter.getFinishedSpans().map(({ name }) => name)).toEqual(['Elixir.Shop:charge/0'])
  })

  it('continues without forwardOutput, which leaves the log line on the Elixir node', async () => {
    const other = await scene.node({ tracing: tracing(true), mesh: false })
    const headers = await other.rpc(elixir.name, 'Elixir.Shop', 'headers')
    const { traceId, spanId } = finishedSpan('Elixir.Shop:headers/0', SpanKind.CLIENT)
    expect(header(headers, 'traceparent')).toBe(`00-${traceId}-${spanId}-01`)

    await other.rpc(elixir.name, 'Elixir.Shop', 'charge')
    await elixir.waitForOutput(/\[error\] /)
    expect(other.log.messages('error')).toEqual([])
  })

  it('does not change how a call fails', async () => {
    await expect(node.rpc(elixir.name, 'Elixir.Shop', 'crash')).rejects.toThrow('RuntimeError: out of stock')
    await expect(node.rpc(elixir.name, 'Elixir.Shop', 'missing')).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
  })

  it('is not sent to Elixir unless the beam option is set', async () => {
    const other = await scene.node({ tracing: tracing(false), mesh: false })
    expect(header(await other.rpc(elixir.name, 'Elixir.Shop', 'headers'), 'traceparent')).toBeUndefined()
    expect(header(await other.call(shop, atom('headers')), 'traceparent')).toBeUndefined()
  })
}

describeOtp(
  'a trace with a test double of OpenTelemetry',
  (release) => traceTests(release, (elixir) => compileElixir(elixir, fixture('otel-double.ex'))),
  { elixir: true },
)

describeOtp(
  'a trace',
  (release) =>
    traceTests(release, async (elixir) => {
      await elixir.eval('Application.put_env(:opentelemetry, :traces_exporter, :none, persistent: true)')
      await loadLibrary(elixir, 'opentelemetry')
    }),
  { library: 'opentelemetry' },
)

describeOtp('a node that sends its trace context to BEAM nodes', (release) => {
  it('still calls nodes without the Elixir package, and still traces calls to Tsunagi nodes', async () => {
    await using scene = await Scene.open(release)
    const [erl, node] = await scene.connected('erl', { tracing: tracing(true) })
    const sums = await Promise.all([1, 2].map((n) => node.rpc(erl.name, 'lists', 'sum', [[n, 2]])))
    expect(sums).toEqual([3, 4])

    const peer = await scene.node({ tracing: tracing(false) })
    peer.expose('math', { double: (n: number) => n * 2 })
    expect(await node.rpc(peer.name, 'math', 'double', [2])).toBe(4)
    expect(finishedSpan('math:double/1', SpanKind.SERVER).parentId).toBe(
      finishedSpan('math:double/1', SpanKind.CLIENT).spanId,
    )
    expect(peer.log.messages('warn')).toEqual([])
  })
})
