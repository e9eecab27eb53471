// The application that the deploy scenarios, the ordinary year and test/kubernetes run under load. It reads the same variables as
// examples/deploy/node.mjs. install.mjs appends the shutdown and readiness code from the manual.
import { existsSync } from 'node:fs'
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { startNode } from 'tsunagi'
import { openCoordination } from './coordination.mjs'
import { openValues } from './values.mjs'
import { openWorkload } from './workload.mjs'

const { ACTORS, AUTHORS, DATA_DIR, HOST, JOB_LOG, MEMBERS, NODE_NAME, PORT = 8080, VALUES } = process.env

// A broken release never starts its node.
while (existsSync(`${process.env.HOME}/broken`)) await sleep(600_000)

const stores = DATA_DIR && { directory: DATA_DIR, members: MEMBERS?.split(',') }
const node = await startNode({ cluster: 'shop', name: NODE_NAME, stores })
node.on('nodeup', (name) => console.log(`connected to ${name}`))
const workload = openWorkload(node, {
  jobLog: JOB_LOG,
  hasActors: ACTORS === 'true',
  more: [
    AUTHORS && openCoordination(node, { authors: AUTHORS.split(','), jobLog: JOB_LOG, port: PORT }),
    VALUES && openValues(node, { jobLog: JOB_LOG, port: PORT }),
  ],
})

const checks = {
  '/alive': () => true,
  '/ready': () => node.isReady(),
  '/ready?quorum=true': () => node.isReady({ quorum: true }),
}
const server = createServer((request, response) => {
  const check = checks[request.url]
  if (check === undefined) void workload.handle(request, response)
  else response.writeHead(check() ? 200 : 503).end()
})
if (ACTORS === 'true') workload.acceptSockets(server)
server.listen(PORT, HOST)
