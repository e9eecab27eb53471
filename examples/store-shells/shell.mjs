// A Node.js shell with `node` and `store`. tmux.sh starts three of them, and app1 is the loader.
//
//   node examples/store-shells/shell.mjs app1
import { start } from 'node:repl'
import { startNode } from 'tsunagi'

const name = process.argv[2] ?? 'app1'
const node = await startNode({ name: `${name}@127.0.0.1`, cluster: 'clustor', stores: 'memory:' })

const from = ['app1@127.0.0.1', 'app2@127.0.0.1', 'app3@127.0.0.1']
const store = node.store({ loader: from[0], functions: { from } })
await store.ready({ timeout: Infinity })

console.log("Try: await store.get('hello', () => 'world')")
console.log("     await store.call('sum', [1, 4], () => (a, b) => a + b)")

const shell = start({ prompt: `${name}> `, useGlobal: true })
Object.assign(shell.context, { node, store })
shell.on('exit', () => node.leave())
