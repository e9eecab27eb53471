import { startNode } from 'tsunagi'

try {
  const node = await startNode({ name: 'a@127.0.0.1', cookie: 'c', epmd: false, listen: false, dashboard: { port: 0 } })
  console.log((await fetch(new URL('metrics', node.dashboard.url))).status)
  await node.close()
} catch (error) {
  console.log(error.message)
}
