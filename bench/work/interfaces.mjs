// The operations of `interfaces.mjs`. They use only names that today's build and the last release share.

/** @typedef {Awaited<ReturnType<typeof openInterfaces>>} Side */
/**
 * @typedef {object} Workload
 * @property {(side: Side) => unknown} [prepare] runs before each round
 * @property {(side: Side) => Promise<any>} run
 * @property {boolean} [timesItself] `run` returns its own milliseconds per operation, without a program's startup
 */

const row = (/** @type {number} */ id) => ({ id, sku: `sku-${id}`, price: id / 4, isSold: id % 2 === 0, tags: ['a'] })
const rows = (/** @type {number} */ length) => Array.from({ length }, (_, id) => row(id))
const INPUTS = { '1 row': rows(1), '3,000 rows': rows(3000) }
const CATALOG = rows(20_000).map((it) => [`catalog:${it.id}`, it])

/**
 * Opens the stores, adapters, actors and services on one node.
 *
 * @param {any} node
 * @param {NodeJS.Require} load requires files of the node's build
 * @param {(program: string, ...args: string[]) => Promise<string>} run runs a program that can reach the node
 * @param {number} size the number of nodes
 */
export async function openInterfaces(node, load, run, size) {
  const store = node.store()
  await store.ready({ nodes: size - 1, timeout: 60_000 })
  store.service('cart', () => ({
    handleCall(/** @type {keyof typeof INPUTS} */ input, /** @type {any} */ { state }) {
      const cart = state.get(input) ?? { items: INPUTS[input], visits: 0 }
      state.set(input, { ...cart, visits: cart.visits + 1 })
    },
  }))

  class Cart extends load('./index.js').Actor {
    state = { items: /** @type {unknown} */ (null), visits: 0 }
    visit() {
      this.state.items ??= INPUTS[/** @type {keyof typeof INPUTS} */ (this.id)]
      return ++this.state.visits
    }
  }
  await node.hostActors({ Cart })

  const limiter = new (load('./adapters/rate-limit.js').TsunagiRateLimitStore)(node)
  limiter.init({ windowMs: 60_000 })
  const { createTsunagiBackend } = load('./adapters/bullmq/index.js')
  const queue = new (load('bullmq').Queue)('mails', { connection: { node } }, createTsunagiBackend)
  // Otherwise, `tsunagi status` fails because the queue has no worker.
  await queue.pause()
  return {
    node,
    store,
    limiter,
    sessions: new (load('./adapters/express-session.js').TsunagiSessionStore)(node),
    cache: new (load('keyv').Keyv)({ store: new (load('./adapters/keyv.js').KeyvTsunagi)(node) }),
    queue,
    cli: (/** @type {string[]} */ ...args) => run(process.execPath, load.resolve('./cli/main.js'), ...args),
    /** Times a request to the store's GenServer. @param {string} request */
    async elixir(request) {
      const script = `call = fn -> {:ok, _} = GenServer.call({:tsunagi_store, :"${node.name}"}, ${request}) end
        call.()
        IO.puts(elem(:timer.tc(fn -> for _ <- 1..40, do: call.() && nil end), 0) / 40_000)`
      const options = ['--name', 'caller@127.0.0.1', '--cookie', 'bench', '--hidden', '--erl', '-start_epmd false']
      return Number(await run('elixir', ...options, '-e', script))
    },
  }
}

/** @param {Side} side */
async function fillCatalog({ store }) {
  if ((await store.get('catalog:0')) !== undefined) return
  for (let i = 0; i < CATALOG.length; i += 1000) await store.putMany(CATALOG.slice(i, i + 1000))
}

/** @param {string} input @param {object[]} items @returns {Record<string, Workload>} */
function sizedWorkloads(input, items) {
  const cart = { items, visits: 0 }
  const session = { cookie: { originalMaxAge: null }, items }
  const put = (/** @type {Side} */ { store }) => store.put(input, cart)
  const setSession = (/** @type {Side} */ { sessions }) => sessions.set(input, session)
  const setCache = (/** @type {Side} */ { cache }) => cache.set(input, cart)
  const visit = (/** @type {typeof cart} */ it) => ({ ...it, visits: it.visits + 1 })
  const elixirRows = `Enum.map(1..${items.length}, &%{id: &1, sku: "sku", price: 1.5})`
  return {
    [`\`put\` of ${input}`]: { run: put },
    [`\`get\` of ${input}`]: { prepare: put, run: ({ store }) => store.get(input) },
    [`Consistent \`get\` of ${input}`]: { prepare: put, run: ({ store }) => store.get(input, { consistent: true }) },
    [`\`update\` of ${input}`]: { prepare: put, run: ({ store }) => store.update(input, visit) },
    [`A service changes ${input}`]: { run: ({ node }) => node.service('cart').call(input) },
    [`An actor changes ${input}`]: { run: ({ node }) => node.actor('Cart', input).visit() },
    [`Session \`set\` of ${input}`]: { run: setSession },
    [`Session \`get\` of ${input}`]: { prepare: setSession, run: ({ sessions }) => sessions.get(input) },
    [`Keyv \`set\` of ${input}`]: { run: setCache },
    [`Keyv \`get\` of ${input}`]: { prepare: setCache, run: ({ cache }) => cache.get(input) },
    [`BullMQ \`add\` of ${input}`]: {
      prepare: ({ queue }) => queue.drain(),
      run: ({ queue }) => queue.add('mail', cart),
    },
    [`CLI \`store get\` of ${input}`]: { prepare: put, run: ({ cli, node }) => cli('store', 'get', node.name, input) },
    [`Elixir \`put\` of ${input}`]: { timesItself: true, run: ({ elixir }) => elixir(`{:put, "ex", ${elixirRows}}`) },
    [`Elixir \`get\` of ${input}`]: {
      timesItself: true,
      prepare: put,
      run: ({ elixir }) => elixir(`{:get, "${input}"}`),
    },
  }
}

/** @type {Record<string, Workload>} */
export const WORKLOADS = {
  ...Object.assign({}, ...Object.entries(INPUTS).map(([input, items]) => sizedWorkloads(input, items))),
  '`increment`': { run: ({ store }) => store.increment('visits') },
  'A `put` under a lock': { run: ({ store }) => store.lock('job', () => store.put('done', true)) },
  'A rate limiter counts': { run: ({ limiter }) => limiter.increment('ada') },
  '`putMany` of 1,000 keys': { run: ({ store }) => store.putMany(CATALOG.slice(-1000)) },
  '`scan` of 20,000 keys': {
    prepare: fillCatalog,
    async run({ store }) {
      for await (const _ of store.scan({ prefix: 'catalog:' }));
    },
  },
  'CLI `store export` of 20,000 keys': {
    prepare: fillCatalog,
    run: ({ cli, node }) => cli('store', 'export', node.name, `${performance.now()}.backup`),
  },
  'CLI `status`': { run: ({ cli, node }) => cli('status', node.name) },
}
