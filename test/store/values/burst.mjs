// Starts a burst of calls, and prints the distinct outcomes: `node --max-old-space-size=N burst.mjs KIND`
import { startCluster } from 'tsunagi/testing'

const cluster = await startCluster(1)
const [node] = cluster.nodes
const store = node.store()
store.service('last', () => ({ handleCall: (n, { state }) => void state.set('n', n) }))
await node.service('last').call(0)

const patient = { timeout: 100_000 }
const TEXT_BYTES = 100_000
const putText = (i, options) => store.put(`key${i % 9}`, Buffer.alloc(TEXT_BYTES, 'x').toString(), options)
const call = {
  text: (i) => putText(i, patient),
  'text with a kept expiry': (i) => putText(i, { ...patient, ttl: 'keep' }),
  compute: (i) => store.get(`key${i}`, () => i, patient),
  service: (i) => node.service('last').call(i, patient),
}[process.argv[2]]
const length = process.argv[2].startsWith('text') ? 4000 : 40_000
const results = await Promise.allSettled(Array.from({ length }, (_, i) => call(i)))
await call(-1)
process.stdout.write(`${[...new Set(results.map(({ status, reason }) => reason?.code ?? status))]}\n`)
await cluster.close()
