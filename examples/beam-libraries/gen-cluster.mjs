// gen-cluster.mjs
import { startNode } from 'tsunagi'
import { loadConfig } from 'tsunagi/config'

const { options } = await loadConfig({ file: 'sys.config' })
const node = await startNode({ ...options, name: 'b@127.0.0.1', cookie: 'hello' })
process.once('SIGINT', () => node.leave())

await node.ready({ nodes: 1, timeout: Infinity })
console.log(`connected to ${node.nodes()}`)
