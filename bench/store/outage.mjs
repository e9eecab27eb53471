// Prints the seconds from the end of a 15-second network outage until the isolated node of three has caught up.
// It runs in its own network namespace, and needs Linux, iproute2 and nftables.
//
//   node bench/store/outage.mjs [netTickTime=8000] [tcp_rto_max_ms=1000 tcp_retries2=70]
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { silentLogger, startNode } from '../../dist/index.js'

const settings = Object.fromEntries(process.argv.slice(2).map((it) => it.split('=')))
const { isolated, netTickTime = 60_000, ...sysctls } = settings
if (!isolated) {
  execFileSync('unshare', ['-rn', ...process.argv, 'isolated=true'], { stdio: 'inherit', timeout: 120_000 })
  process.exit()
}

execFileSync('ip', ['link', 'set', 'lo', 'up'])
for (const [name, value] of Object.entries(sysctls)) writeFileSync(`/proc/sys/net/ipv4/${name}`, value)

/** @type {Awaited<ReturnType<typeof startNode>>[]} */
const nodes = []
/** @type {Parameters<typeof startNode>[0]} */
const common = {
  cookie: 'bench',
  epmd: false,
  netTickTime: Number(netTickTime),
  stores: 'memory:',
  logger: silentLogger,
}
for (const port of [4000, 4001, 4002]) {
  const connectTo = nodes.map(({ name, listening }) => `${name}:${listening?.port}`)
  const node = await startNode({ ...common, name: `n${port}@127.0.0.1`, listen: { port }, connectTo })
  await node.store().put('started', port)
  nodes.push(node)
}
await sleep(1000 + Math.random() * 1000)

const drop = 'tcp sport 4000 drop; tcp dport 4000 drop;'
execFileSync('nft', [`table inet cut { chain input { type filter hook input priority 0; ${drop} }; }`])
await Promise.all([sleep(15_000), nodes[1]?.store().put('meanwhile', true, { timeout: 15_000 })])
execFileSync('nft', ['delete table inet cut'])

const healedAt = performance.now()
while (!nodes.every((node) => node.store().peek('meanwhile'))) await sleep(50)
console.log(((performance.now() - healedAt) / 1000).toFixed(1))
await Promise.all(nodes.map((node) => node.close()))
