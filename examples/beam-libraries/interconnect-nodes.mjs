// interconnect-nodes.mjs
import { atom, GenServer, startNode } from 'tsunagi'

class PingPong extends GenServer {
  handleCall() {
    return atom('pong')
  }
}

const node = await startNode({
  name: 'a@127.0.0.1',
  cookie: 'secret_token',
  visible: true,
})
process.once('SIGINT', () => node.leave())
await node.start(PingPong, { name: 'Elixir.PingPong' })

console.log(`${node.name} is ready`)
for await (const { type, node: name } of node.monitorNodes()) {
  console.log(`${type}: ${name}`)
}
