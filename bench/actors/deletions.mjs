/**
 * `node bench/actors/deletions.mjs [--actors 10000] [--only memory,postgres,redis] [--released]`: whether a host removes
 * the storage of deleted actors as fast as 64 callers delete them. Needs both servers, and `npm run build` in the root.
 */
import { execFileSync } from 'node:child_process'
import { createRequire } from 'node:module'
import { parseArgs } from 'node:util'
import { startPostgres, startRedis } from '../harness/servers.mjs'
import { thisBuild } from '../participants/actor-host.mjs'
import { released } from '../participants/nodes.mjs'

const CALLERS = 64
const KEYS = 5
/** @type {Record<string, typeof startRedis>} */
const SERVERS = { postgres: startPostgres, redis: startRedis }

const { values } = parseArgs({
  options: {
    actors: { type: 'string', default: '10000' },
    only: { type: 'string', default: 'memory,postgres,redis' },
    released: { type: 'boolean' },
  },
})
const load = createRequire(values.released ? released : thisBuild)
/** @type {typeof import('../../dist/index.js')} */
const { StorageActor, silentLogger } = load('./index.js')
/** @type {typeof import('../../dist/testing/index.js')} */
const { startCluster } = load('./testing/index.js')

class Cart extends StorageActor {
  fill() {
    for (let key = 0; key < KEYS; key++) this.storage.put(`${key}`, 'item')
  }
}

/** @param {(id: string) => Promise<unknown>} call */
async function callAll(call) {
  let next = 0
  async function work() {
    while (next < Number(values.actors)) await call(`${next++}`)
  }
  await Promise.all(Array.from({ length: CALLERS }, work))
}

/** A deleted actor has a marker until its keys are gone. @param {import('../../dist/store/index.js').Store} store */
async function untilRemoved(store) {
  const markers = new Set()
  let isSynced = false
  for await (const event of store.watch({ prefix: 'actor-trash:' })) {
    if (event.type === 'synced') isSynced = true
    else markers[event.type === 'put' ? 'add' : 'delete'](event.key)
    if (isSynced && markers.size === 0) return
  }
}

console.log('| Store | Actors deleted after, s | Storage removed after, s |\n|---|--:|--:|')
for (const engine of values.only.split(',')) {
  const server = await SERVERS[engine]?.()
  const cluster = await startCluster(1, { logger: silentLogger, ...(server && { stores: server.url }) })
  const [node] = cluster.nodes
  await node.hostActors({ Cart }, { store: { name: 'carts', lease: 30_000 } })
  await callAll((id) => /** @type {import('../../dist/index.js').Remote<Cart>} */ (node.actor('Cart', id)).fill())
  // Until autovacuum has analyzed a new table, PostgreSQL scans the whole store to read a group of keys.
  if (server && engine === 'postgres') execFileSync('psql', [server.url, '-c', 'analyze'])

  const startedAt = performance.now()
  const seconds = () => ((performance.now() - startedAt) / 1000).toFixed(1)
  await callAll((id) => node.deleteActor('Cart', id))
  const deleted = seconds()
  await untilRemoved(node.store({ name: 'carts' }))
  console.log(`| ${engine} | ${deleted} | ${seconds()} |`)
  await cluster.close()
  await server?.stop()
}
