import { expect } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import type { Store, StoreOptions, Values } from '../../src/store/index.ts'
import type { Cluster } from '../support/cluster.ts'

/** Starts connected nodes, each with a store. A multi-node store is fully formed after the second heartbeat. */
export async function openStores(cluster: Cluster, names: readonly string[], options: StoreOptions = {}) {
  const nodes: TsunagiNode[] = []
  for (const name of names) nodes.push(await cluster.join(name))
  const stores = nodes.map((node) => node.store({ heartbeat: 50, ...options }))
  await Promise.all(stores.map((store) => store.ready({ nodes: names.length - 1 })))
  return { nodes, stores: stores as [Store, Store, Store] }
}

/** The ways to delete the key that {@link expectInvalidation} computes. */
export const DELETIONS = Object.entries<(values: Values) => Promise<unknown>>({
  delete: (values) => values.delete('row'),
  take: (values) => values.take('row'),
  expire: (values) => values.expire('row', 0),
  clear: (values) => values.clear(),
})

/** Deletes a key on one node while another is computing it. Only the earlier caller may get that result. */
export async function expectInvalidation(
  reader: Values,
  deleter: Values,
  remove: (values: Values) => Promise<unknown>,
): Promise<void> {
  const [started, row] = [deferred(), deferred<string>()]
  const before = reader.get('row', () => {
    started.resolve()
    return row.promise
  })
  await started.promise
  expect(await remove(deleter)).toBeFalsy()
  const after = [reader, deleter].map((store) => store.get('row', () => 'new'))
  row.resolve('old')
  expect(await Promise.all([before, ...after])).toEqual([expect.any(String), 'new', 'new'])
  expect(await reader.get('row', { consistent: 'strict' })).toBe('new')
}
