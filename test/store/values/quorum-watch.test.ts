/** @module-tag slow */
import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

const members = [1, 2, 3].map((number) => `node${number}@127.0.0.1`)

it.each([
  ['loader', false],
  ['loader', true],
  ['follower', false],
  ['follower', true],
])(
  'a %s without a quorum serves hits, and computes misses without storing them (silent: %s)',
  { tags: ['long'] },
  async (role, silent) => {
    await using cluster = await startCluster(3, { logger: silentLogger })
    const stores = cluster.nodes.map((node) => node.store({ members, heartbeat: 200, lease: 1500 }))
    await Promise.all(stores.map((store) => store.ready({ nodes: 2, timeout: 30_000 })))
    const index = stores.findIndex(({ status }) => status.role === role)
    const [node, store] = [cluster.nodes[index], stores[index]]
    await store.put('hit', 'cached')
    await store.put('stale', 'cached', { ttl: 0, stale: 600_000 })

    const [started, source] = [deferred(), deferred()]
    const running = store.get('running', () => {
      started.resolve()
      return source.promise
    })
    await started.promise
    cluster.partition([node], { silent })
    source.resolve('computed')
    expect(await Promise.all([running, store.get('miss', () => 'computed')])).toEqual(['computed', 'computed'])

    let runs = 0
    const get = (key) => store.get(key, () => ++runs)
    expect(await Promise.all(['hit', 'stale', 'miss', 'miss'].map(get))).toEqual(['cached', 'cached', 1, 1])
    expect([await get('miss'), store.has('miss')]).toEqual([2, false])
    await expect(store.get('miss', () => Promise.reject(new Error('down')))).rejects.toThrow('down')

    await cluster.heal()
    await store.ready({ timeout: 30_000 })
    expect([await get('miss'), await get('miss')]).toEqual([3, 3])
  },
)
