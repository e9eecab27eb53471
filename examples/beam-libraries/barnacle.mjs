// barnacle.mjs
import { startNode } from 'tsunagi'
import { localEpmd } from 'tsunagi/cluster'

const node = await startNode({ name: 'js@127.0.0.1', cookie: 'my_cookie' })
process.once('SIGINT', () => node.leave())
node.on('nodeup', (name) => console.log(`${name} is connected`))

const topology = node.topology('my_barnacle', {
  strategy: localEpmd(),
  interval: 1000,
})
topology.on('found', ({ name }) => console.log(`found ${name}`))
topology.on('lost', (name) => console.log(`lost ${name}`))

await topology.refresh()
console.log(`${node.name} is ready`)
