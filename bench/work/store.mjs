/**
 * @typedef {import('../harness/endpoint.mjs').Endpoint} Endpoint
 * @typedef {import('../participants/store.mjs').Keeper} Keeper
 */

/** The number of small keys that a joining node has to sync. */
export const joinerKeys = 1_000_000

/**
 * Runs every benchmark that a store supports.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 * @param {Keeper} keeper
 * @param {number} ms
 * @param {boolean} last whether this is the last round. Slow benchmarks run only then
 * @returns {Promise<{ name: string, values: Record<string, number> }[]>}
 */
export async function runStore(stage, keeper, ms, last) {
  const endpoints = await keeper.open(stage)
  const [first] = /** @type {[Endpoint]} */ (endpoints)
  const results = []
  try {
    for (const work of /** @type {const} */ (['read', 'put', 'cache', 'update', 'lock', 'compute', 'functions'])) {
      if (keeper.works.includes(work)) results.push({ name: `store ${work}`, values: await first.ask(work, ms) })
    }
  } finally {
    await Promise.all(endpoints.map((endpoint) => endpoint.close()))
  }
  if (keeper.works.includes('increment')) {
    results.push({ name: 'store increment', values: await increment(stage, keeper, ms) })
  }
  if (last && keeper.works.includes('join')) results.push({ name: 'store join', values: await join(stage) })
  return results
}

const counters = 4

/**
 * Measures increments per second on one key, from one process and from four concurrently.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 * @param {Keeper} keeper
 * @param {number} ms
 */
async function increment(stage, keeper, ms) {
  const endpoints = await keeper.open(stage, counters)
  try {
    /** @type {Record<string, number>} */
    const rates = {}
    for (const processes of [1, counters]) {
      // The Redis server still has the keys from earlier rounds.
      const key = stage.nodeName(`count-${processes}`)
      const counted = await Promise.all(endpoints.slice(0, processes).map((each) => each.ask('increment', ms, key)))
      const added = counted.reduce((sum, each) => sum + each.added, 0)
      const most = Math.max(...counted.map((each) => each.most))
      if (most !== added) throw new Error(`${added} increments come to ${most}`)
      rates[`of ${processes}/s`] = counted.reduce((sum, each) => sum + each['updates/s'], 0)
    }
    return rates
  } finally {
    await Promise.all(endpoints.map((endpoint) => endpoint.close()))
  }
}

/**
 * Measures how long a joining node takes to sync all keys, and the effect on a writer on a third node.
 *
 * @param {import('../harness/stage.mjs').Stage} stage
 */
async function join(stage) {
  const names = [1, 2, 3].map(() => stage.nodeName('joined'))
  const endpoints = names.map(() => stage.node('store-tsunagi'))
  const [loader, writer, joiner] = /** @type {[Endpoint, Endpoint, Endpoint]} */ (endpoints)
  try {
    for (const [i, endpoint] of endpoints.entries()) {
      await endpoint.ask('start', names[i] ?? '', stage.cookie, await stage.epmd())
      for (const name of names.slice(0, i)) await endpoint.ask('join', name)
    }
    await loader.ask('open', '-', '-', 0)
    await loader.ask('fill', joinerKeys)
    await writer.ask('open', '-', '-', 1)
    // Join sequentially. Only the second join is measured.
    await writer.ask('disturb')
    const begin = performance.now()
    await joiner.ask('open', '-', '-', 2)
    const ms = performance.now() - begin
    const { size } = await joiner.ask('size')
    if (size < joinerKeys) throw new Error(`a joiner is ready with ${size} of ${joinerKeys} keys`)
    return { ms, ...(await writer.ask('calm')) }
  } finally {
    await Promise.all(endpoints.map((endpoint) => endpoint.close()))
  }
}
