import { startNode } from 'tsunagi'

/** Two nodes of one cluster, in this process. */
export const a = await startNode({ name: 'a@127.0.0.1', cookie: 'hosts' })
export const b = await startNode({ name: 'b@127.0.0.1', cookie: 'hosts', connectTo: a.name })
await b.ready({ nodes: 1 })
