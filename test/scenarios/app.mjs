// The application that the deploy scenarios and test/kubernetes replace under load. It follows docs/deployment.md, and reads the
// same variables as examples/deploy/node.mjs.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { startNode } from 'tsunagi'
import { openWorkload } from './workload.mjs'

const DRAIN_TIMEOUT_MS = 5000
const { DATA_DIR, HOST, JOB_LOG, MEMBERS, NODE_NAME, PORT = 8080 } = process.env

const node = await startNode({ cluster: 'shop', ...(NODE_NAME && { name: NODE_NAME }) })
node.on('nodeup', (name) => console.log(`connected to ${name}`))
const workload = openWorkload(node, { directory: DATA_DIR, members: MEMBERS?.split(','), jobLog: JOB_LOG })

const checks = {
  '/alive': () => true,
  '/ready': () => node.isReady(),
  '/ready?quorum=true': () => node.isReady({ quorum: true }),
}
const server = createServer((request, response) => {
  const check = checks[request.url]
  if (check === undefined) void workload.handle(request, response)
  else response.writeHead(check() ? 200 : 503).end()
}).listen(PORT, HOST)

async function shutDown() {
  // The load generator uses no keep-alive connections.
  await Promise.race([once(server.close(), 'close'), sleep(DRAIN_TIMEOUT_MS)])
  server.closeAllConnections()

  console.log('closing workers')
  await workload.close()

  console.log('leaving')
  await node.leave()
  process.exit()
}
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, shutDown)

// The readiness probe of pm2 (`wait_ready`).
while (!node.isReady()) await sleep(100)
process.send?.('ready')
