// A node outside of the cluster reads the configuration of kubectl.
import { startNode } from 'tsunagi'
import { kubernetes } from 'tsunagi/cluster'

await startNode({ name: 'a@127.0.0.1', cookie: 'hosts' })
const strategy = kubernetes({
  kubeconfig: process.env.KUBECONFIG,
  selector: 'app=nodes',
  ipLookupMode: 'pods',
  basename: 'a',
})
const b = await startNode({ name: 'b@127.0.0.1', cookie: 'hosts', topologies: { pods: { strategy } } })
await b.ready({ nodes: 1, timeout: 20_000 })
process.exit()
