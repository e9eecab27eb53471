import type { TsunagiNode } from '../../src/start/tsunagi.ts'
import type { Store, StoreOptions } from '../../src/store/index.ts'
import type { Cluster } from '../support/cluster.ts'

/** Starts connected nodes, each with a store. A multi-node store is fully formed after the second heartbeat. */
export async function openStores(cluster: Cluster, names: readonly string[], options: StoreOptions = {}) {
  const nodes: TsunagiNode[] = []
  for (const name of names) nodes.push(await cluster.join(name))
  const stores = nodes.map((node) => node.store({ heartbeat: 50, ...options }))
  await Promise.all(stores.map((store) => store.ready({ nodes: names.length - 1 })))
  return { nodes, stores: stores as [Store, Store, Store] }
}
