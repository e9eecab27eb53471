/** A process with one node, which has a static list of peers. */
import { once } from 'node:events'
import { staticNodes } from '../../dist/cluster/index.js'
import { silentLogger, startNode } from '../../dist/index.js'
import { serveCommands } from '../harness/serve-commands.mjs'

/** @type {import('../../dist/index.js').TsunagiNode} */
let node

await serveCommands({
  async start(name, cookie, epmdPort, netTickTime, ...names) {
    node = await startNode({
      name,
      cookie,
      epmd: { port: Number(epmdPort) },
      netTickTime: Number(netTickTime),
      topologies: { all: { strategy: staticNodes(names) } },
      logger: silentLogger,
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
