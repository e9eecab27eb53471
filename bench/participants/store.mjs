/**
 * @typedef {import('../harness/endpoint.mjs').Endpoint} Endpoint
 * @typedef {import('../harness/stage.mjs').Stage} Stage
 *
 * @typedef {object} Keeper a key-value store implementation
 * @property {string} name for `--only`
 * @property {string} title for tables
 * @property {readonly string[]} needs programs on the path
 * @property {readonly ('read' | 'put' | 'cache' | 'update' | 'lock' | 'compute' | 'functions' | 'increment' | 'join')[]} works the supported benchmarks
 * @property {number} nodes the number of nodes
 * @property {(stage: Stage, processes?: number) => Promise<Endpoint[]>} open processes that share a store
 */

const nodes = 3

/** @param {Stage} stage @param {boolean} onDisk @param {number} [processes] those above three do not vote */
async function mesh(stage, onDisk, processes = nodes) {
  const names = Array.from({ length: processes }, () => stage.nodeName('store'))
  const endpoints = names.map(() => stage.node('store-tsunagi'))
  for (const [i, endpoint] of endpoints.entries()) {
    await endpoint.ask('start', names[i] ?? '', stage.cookie, await stage.epmd())
    for (const name of names.slice(0, i)) await endpoint.ask('join', name)
  }
  const opened = await Promise.all(
    endpoints.map((endpoint, i) =>
      endpoint.ask('open', names.join(), onDisk ? stage.folder(names[i] ?? '') : '-', processes - 1),
    ),
  )
  // Send writes to a follower, which is the common case.
  const first = opened.findIndex(({ loader }, i) => loader !== names[i])
  return [...endpoints.splice(first, 1), ...endpoints]
}

/** @param {Stage} stage @param {string} program */
async function client(stage, program, port = 0) {
  const endpoint = stage.node(program)
  await endpoint.ask('open', port)
  return [endpoint]
}

/** @type {readonly Keeper[]} */
export const keepers = [
  {
    name: 'tsunagi',
    title: `Tsunagi, ${nodes} nodes in memory`,
    needs: [],
    works: ['read', 'put', 'cache', 'update', 'lock', 'compute', 'functions', 'increment', 'join'],
    nodes,
    open: (stage, processes) => mesh(stage, false, processes),
  },
  {
    name: 'tsunagi-disk',
    title: `Tsunagi, ${nodes} nodes with disks`,
    needs: [],
    works: ['put', 'update', 'lock', 'compute'],
    nodes,
    open: (stage) => mesh(stage, true),
  },
  {
    name: 'nats',
    title: 'JetStream KV by nats.js',
    needs: ['nats-server'],
    works: ['read', 'put'],
    nodes: 1,
    open: async (stage) => client(stage, 'store-nats', await stage.natsServer()),
  },
  {
    name: 'redis',
    title: 'ioredis via redis-server',
    needs: ['redis-server'],
    works: ['read', 'put', 'cache', 'update', 'lock', 'increment'],
    nodes: 1,
    async open(stage, processes = 1) {
      const port = await stage.redisServer()
      return (await Promise.all(Array.from({ length: processes }, () => client(stage, 'store-redis', port)))).flat()
    },
  },
]
