// clustorage.mjs
import { startNode } from 'tsunagi'

const loader = 'app1@127.0.0.1'
const node = await startNode({
  name: `${process.argv[2]}@127.0.0.1`,
  cookie: 'hello',
  cluster: 'clustor', // a restarted loader must find the nodes that have the data
  stores: 'memory:', // as in Clustorage; the default is a directory
})

// A node runs functions only from the nodes that it lists in `from`.
const from = [loader, 'app2@127.0.0.1', 'app3@127.0.0.1']
const store = node.store({ loader, functions: { from } })
await store.ready({ timeout: Infinity })
process.once('SIGINT', () => node.leave())

console.log(await store.get('hello', () => `world, from process ${process.pid}`))
console.log(await store.call('sum', [1, 4], () => (a, b) => a + b))
