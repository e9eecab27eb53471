// Workloads for the life of a default store: joins, restarts, failovers, deploys and the upgrade from the last release.
import { join } from 'node:path'
import { released } from '../participants/nodes.mjs'
import { pick, repeat, times, VALUE, WAIT } from './loops.mjs'

/** @typedef {import('../growth.mjs').Run} Run */
/** @typedef {import('../../dist/testing/index.js').TestCluster<0>} TestCluster */

const KEYS_PER_BATCH = 1000

/** @type {import('../growth.mjs').Workload[]} */
export const DIRECTORY_WORKLOADS = [
  { title: 'keys', size: 50_000, work: manyKeys },
  { title: 'keys from the last release', size: 50_000, work: upgrade },
  { title: 'rewrites of 1,000 keys', size: 100_000, work: rewrites },
  { title: 'writes pending at a failover', size: 5000, work: failover },
  { title: 'replaced nodes', size: 10, work: deploys },
].map((workload) => ({ ...workload, setups: ['directory'], isNew: true }))

/** @param {Run} run */
async function manyKeys(run) {
  const cluster = await run.startCluster()
  const { store } = await addNode(run, cluster, 0)
  await run.measure('written key', run.size, () => fill(store, run.size, run.size))
  await run.measure('key that two new nodes copy', run.size, async () => {
    for (const slot of [1, 2]) await addNode(run, cluster, slot)
    await store.put('last', true, { durability: 'all', ...WAIT })
  })

  await cluster.close()
  await run.measure('key at a restart of three nodes', run.size, () => startAll(run, 3, run.size + 1))
}

/** @param {Run} run */
async function upgrade(run) {
  const old = await run.startCluster(released)
  const { node, store } = await addNode(run, old, 0)
  await fill(store, run.size, run.size)
  await node.leave()
  await run.measure('converted key', run.size, () => startAll(run, 1, run.size))
}

/** Compaction keeps the directories small. @param {Run} run */
async function rewrites(run) {
  const store = pick(await run.openStore(3), 0)
  await run.measure('write', run.size, () => fill(store, run.size, KEYS_PER_BATCH))
}

/** The loader freezes, and crashes once the writes have been sent. @param {Run} run */
async function failover(run) {
  const cluster = await run.startCluster()
  const members = await addThreeVoters(run, cluster)
  const loader = pick(
    members.filter(({ node, store }) => store.status.loader === node.name),
    0,
  )
  const { store } = pick(
    members.filter((it) => it !== loader),
    0,
  )

  cluster.pause(loader.node)
  await run.measure('write', run.size, async () => {
    const writes = times(run.size, () => store.increment('counter', 1, WAIT))
    await new Promise(setImmediate)
    run.sample()
    await Promise.all([cluster.stop(loader.node), ...writes])
  })
  expectCount('the counter', await store.get('counter'), run.size)
}

/** Each node is replaced by one with a new name and an empty directory. @param {Run} run */
async function deploys(run) {
  const cluster = await run.startCluster()
  const members = await addThreeVoters(run, cluster)
  await fill(pick(members, 0).store, KEYS_PER_BATCH, KEYS_PER_BATCH)
  await run.measure('replacement', run.size, async () => {
    for (let i = 0; i < run.size; i++) {
      members.push(await addNode(run, cluster, 3 + i))
      await members.shift()?.node.leave()
    }
  })
  expectCount('the store', await pick(members, 0).store.count(), KEYS_PER_BATCH + 1)
}

/** Starts a node on a directory, and waits until it has the data. @param {Run} run @param {TestCluster} cluster @param {number} slot */
async function addNode(run, cluster, slot) {
  const node = await cluster.add({ stores: { directory: join(run.root, `${slot}`) } })
  const store = node.store()
  await store.ready(WAIT)
  return { node, store }
}

/** @param {Run} run @param {TestCluster} cluster */
async function addThreeVoters(run, cluster) {
  const members = []
  for (const slot of [0, 1, 2]) members.push(await addNode(run, cluster, slot))
  const { store } = pick(members, 0)
  do await store.put('formed', true, { durability: 'all', ...WAIT })
  while (store.status.voters?.length !== 3)
  return members
}

/** Starts nodes on the existing directories. @param {Run} run @param {number} count @param {number} keys */
async function startAll(run, count, keys) {
  const stores = (await run.startNodes(count)).map((node) => node.store())
  await Promise.all(stores.map((store) => store.ready(WAIT)))
  for (const store of stores) expectCount('the store', await store.count(), keys)
}

/** @param {import('../../dist/store/index.js').Store} store @param {number} writes @param {number} keys */
function fill(store, writes, keys) {
  /** @param {number} batch */
  const entries = (batch) =>
    times(KEYS_PER_BATCH, (i) => /** @type {const} */ ([`key:${(batch * KEYS_PER_BATCH + i) % keys}`, VALUE]))
  return repeat(writes / KEYS_PER_BATCH, 1, (batch) => store.putMany(entries(batch), WAIT))
}

/** @param {string} what @param {unknown} found @param {number} expected */
function expectCount(what, found, expected) {
  if (found !== expected) throw new Error(`${what} is at ${found}, not ${expected}`)
}
