// Nodes find each other by a database.
import { startNode } from 'tsunagi'
import { postgres } from 'tsunagi/cluster'

const strategy = () => postgres({ connection: process.env.POSTGRES_URL, channel: 'hosts' })
const start = (name) => startNode({ name, cookie: 'hosts', topologies: { app: { strategy: strategy() } } })
await start('a@127.0.0.1')
await (await start('b@127.0.0.1')).ready({ nodes: 1, timeout: 20_000 })
process.exit()
