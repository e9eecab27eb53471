// gen-cluster.mjs
import { startNode } from 'tsunagi'
import { loadConfig } from 'tsunagi/config'

const { options } = await loadConfig({ file: 'sys.config' })
const node = await startNode({ ...options, name: 'b@127.0.0.1', cookie: 'hello' })
process.once('SIGINT', () => node.leave())
node.on('nodeup', (name) => console.log(`connected to ${name}`))
