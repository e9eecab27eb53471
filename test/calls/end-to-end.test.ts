/** @module-tag isolated */
import { setInterval } from 'node:timers/promises'
import { context, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { BasicTracerProvider, InMemorySpanExporter, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-base'
import { expect, it, onTestFinished } from 'vitest'
import { TIMED_OUT_CALLS } from '../../src/erlang/process/failing-calls.ts'
import { openTelemetry } from '../../src/observe/open-telemetry.ts'
import { failure } from '../erlang/kernel/rpc/failure.ts'
import { clusterOf, toArray } from './support.ts'

it('a service with a typed error, a signal and a stream needs no cast', async () => {
  const [a, b] = (await clusterOf(2)).nodes
  class UnknownSku extends Error {}
  const pricing = {
    async quote(sku: string, at = new Date()) {
      if (sku !== 'tea') throw new UnknownSku(sku)
      return { price: 4.5, at }
    },
    watch: (signal: AbortSignal) => setInterval(1, 4.5, { signal }),
  }
  b.expose({ pricing })
  const prices = a.proxy<typeof pricing>('pricing', { errors: [UnknownSku] })

  expect((await prices.quote('tea', new Date(5))).at.getTime()).toBe(5)
  await expect(prices.quote('rice')).rejects.toBeInstanceOf(UnknownSku)

  const controller = new AbortController()
  const watch = async (): Promise<void> => {
    for await (const price of prices.watch(controller.signal)) controller.abort(price.toFixed(2))
  }
  await expect(watch()).rejects.toBe('4.50')
})

it('a trace continues through a call that waited for its provider, and through a stream', async () => {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  onTestFinished(() => context.disable())
  const exporter = new InMemorySpanExporter()
  const tracerProvider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] })
  const propagator: NonNullable<Parameters<typeof openTelemetry>[0]>['propagator'] = {
    inject: (from, carrier) => Object.assign(carrier as object, { span: JSON.stringify(trace.getSpanContext(from)) }),
    extract: (from, carrier) => trace.setSpanContext(from, JSON.parse((carrier as { span: string }).span)),
    fields: () => ['span'],
  }
  const [a, b] = (await clusterOf(2, { tracing: openTelemetry({ tracerProvider, propagator }) })).nodes
  const spans = {
    async *traceIds() {
      await Promise.resolve()
      yield trace.getSpanContext(context.active())?.traceId
    },
  }

  const request = tracerProvider.getTracer('test').startSpan('request')
  const remote = a.proxy<typeof spans>('spans')
  const stream = context.with(trace.setSpan(context.active(), request), () => remote.traceIds())
  b.expose({ spans })

  const { traceId } = request.spanContext()
  expect(await toArray(stream)).toEqual([traceId])
  const traced = exporter.getFinishedSpans().filter(({ name }) => name.includes('traceIds'))
  expect(traced.map((span) => span.spanContext().traceId)).toEqual([traceId, traceId])
})

it('a method whose calls time out is recorded as a condition until it replies', async () => {
  const [node] = (await clusterOf(1)).nodes
  await failure(node.proxy('late', { timeout: 1 }).run?.() as Promise<unknown>)
  expect(node.conditions.has(TIMED_OUT_CALLS)).toBe(true)

  node.expose({ late: { run() {} } })
  await node.proxy('late').run?.()
  expect(node.conditions.has(TIMED_OUT_CALLS)).toBe(false)
})
