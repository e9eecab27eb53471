/** A process with one node, which discovers its peers through EPMD. */
import { once } from 'node:events'
import { localEpmd } from '../../dist/cluster/index.js'
import { startNode } from '../../dist/index.js'
import { serveCommands } from '../harness/serve-commands.mjs'

/** @type {import('../../dist/index.js').TsunagiNode} */
let node

await serveCommands({
  async start(name, cookie, epmdPort) {
    node = await startNode({
      name: `${name}@127.0.0.1`,
      cookie,
      epmd: { port: Number(epmdPort) },
      mesh: false,
      topologies: { local: { strategy: localEpmd() } },
    })
  },

  /** Resolves when at least the given number of peers are connected. */
  async reach(count) {
    await node.ready({ nodes: Number(count), timeout: 50_000 })
  },

  /** Resolves when at most the given number of peers are connected. */
  async shrink(count) {
    while (node.nodes().length > Number(count)) await once(node, 'nodedown')
  },
})
