// A visit counter that keeps its count through a deploy. The manifests in this directory run it; see docs/operate/deployment.md.
import { createServer } from 'node:http'
import { startNode } from 'tsunagi'

// statefulset.yaml sets both variables. Without them, nodes name themselves, and the store picks its voters.
const { MEMBERS, NODE_NAME } = process.env

// On Fly.io, `<app>.internal` resolves to all Machines. Elsewhere, the peers come from TSUNAGI_PEERS.
const { FLY_APP_NAME } = process.env
const peers = FLY_APP_NAME && `${FLY_APP_NAME}.internal`

const node = await startNode({ cluster: { name: 'example', peers }, name: NODE_NAME })
console.log(`${node.name} started`)
node.on('nodeup', (name) => console.log(`+ ${name}`))
node.on('nodedown', (name, { reason }) => console.log(`- ${name}: ${reason}`))

// Open stores before answering probes: readiness covers only the stores that are open.
const store = node.store({ members: MEMBERS?.split(',') })

const probes = new Map([
  ['/alive', () => true],
  ['/ready', () => node.isReady()],
  ['/ready?quorum=true', () => node.isReady({ quorum: true })],
])

const server = createServer(async (request, response) => {
  const probe = probes.get(request.url)
  if (probe !== undefined) return response.writeHead(probe() ? 200 : 503).end()

  try {
    response.end(`Visit ${await store.increment('visits')}\n`)
  } catch (error) {
    console.error(error)
    response.writeHead(500).end()
  }
}).listen(process.env.PORT ?? 8080)

async function shutDown() {
  await node.leave({ servers: [server] })
  // Otherwise, a pm2 or `node:cluster` worker would keep running.
  process.exit()
}
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, shutDown)
