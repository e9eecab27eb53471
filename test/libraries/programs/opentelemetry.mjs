// A call of one node to another has a span on each side, of one trace.
import assert from 'node:assert/strict'
import sdk from '@opentelemetry/sdk-trace-base'
import { startNode } from 'tsunagi'
import { openTelemetry } from 'tsunagi/observe'

const { BasicTracerProvider, InMemorySpanExporter, SimpleSpanProcessor } = sdk
const exporter = new InMemorySpanExporter()
const processor = new SimpleSpanProcessor(exporter)
const tracerProvider = new BasicTracerProvider({ spanProcessors: [processor] })
// Version 1 of the SDK.
tracerProvider.addSpanProcessor?.(processor)
const tracing = openTelemetry({ tracerProvider })
const a = await startNode({ name: 'a@127.0.0.1', cookie: 'hosts', tracing })
const b = await startNode({ name: 'b@127.0.0.1', cookie: 'hosts', connectTo: a.name, tracing })
await b.ready({ nodes: 1 })
await a.start({ handleCall: (item) => item }, { name: 'shop' })
await b.call({ name: 'shop', node: a.name }, 'tea')
const spans = exporter.getFinishedSpans()
assert.deepEqual(spans.map(({ kind }) => kind).sort(), [1, 2])
process.exit()
