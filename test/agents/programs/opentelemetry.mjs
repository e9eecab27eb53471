// The OpenTelemetry instrumentations that can see a node's I/O, with an in-memory exporter and no resource detectors.
import { createRequire } from 'node:module'
import { registerInstrumentations } from '@opentelemetry/instrumentation'
import { DnsInstrumentation } from '@opentelemetry/instrumentation-dns'
import { HttpInstrumentation } from '@opentelemetry/instrumentation-http'
import { IORedisInstrumentation } from '@opentelemetry/instrumentation-ioredis'
import { NetInstrumentation } from '@opentelemetry/instrumentation-net'
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node'
// The test copies this file from the manual.
import { sampler } from './sampler.mjs'

const tracesEverything = process.argv.includes('--everything')
const exporter = new InMemorySpanExporter()
const provider = new NodeTracerProvider({
  spanProcessors: [new SimpleSpanProcessor(exporter)],
  ...(!tracesEverything && { sampler }),
})
provider.register()

const redis = new IORedisInstrumentation(tracesEverything ? { requireParentSpan: false } : {})
registerInstrumentations({
  instrumentations: [new DnsInstrumentation(), new HttpInstrumentation(), new NetInstrumentation(), redis],
})

// Without a loader hook, only `require` applies the patches.
const require = createRequire(import.meta.url)
for (const name of ['dns', 'dns/promises', 'http', 'https', 'net', 'ioredis']) require(name)
require('node:module').syncBuiltinESMExports()

export const trace = (name, work) =>
  provider.getTracer('app').startActiveSpan(name, (span) => work().finally(() => span.end()))

export async function takeSpans() {
  await provider.forceFlush()
  const spans = exporter.getFinishedSpans()
  exporter.reset()
  return spans.map(({ attributes, events, name, status }) => ({ attributes, events, name, status }))
}
