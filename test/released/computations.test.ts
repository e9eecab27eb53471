/** @module-tag long */
import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { startNode } from '../../src/index.ts'
import type { Store } from '../../src/store/index.ts'
import { HeldComputation } from '../../src/testing/store-checks/trial.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

async function expectOneComputationPerKey(stores: readonly Store[]): Promise<void> {
  await Promise.all(stores.map((store) => store.ready({ nodes: 1, timeout: 30_000 })))
  const keys = Array.from({ length: 50 }, (_, i) => `k${i}`)
  for (const first of stores) {
    const compute = vi.fn(({ key }: { key: string }) => setImmediate(key))
    const reads = [first, ...stores].map((store) => store.getMany(keys, compute, { consistent: true }))
    expect(await Promise.all(reads)).toEqual([keys, keys, keys])
    expect(compute).toHaveBeenCalledTimes(keys.length)
    expect(await first.clear()).toBe(keys.length)
  }
}

describeReleased('a value in a mixed cluster', (released) => {
  it.each([
    ['old', 'new'],
    ['new', 'old'],
  ] as const)(
    'is computed once under the %s loader, and is stored after a handover to the %s one',
    async (from, to) => {
      await using cluster = await Cluster.create()
      const builds = { old: released.startNode, new: startNode }
      const loader = (await cluster.start(from, {}, builds[from])).store()
      await loader.put('first', 1).then(() => loader.delete('first'))
      const store = (await cluster.start(to, { connectTo: `${from}@127.0.0.1` }, builds[to])).store()
      await expectOneComputationPerKey([loader, store])
      expect(loader.status.role).toBe('loader')

      const computation = new HeldComputation<string>()
      const read = store.get('slow', computation.run)
      await computation.begun.promise
      await loader.close()
      computation.value.resolve('value')
      expect([await read, store.peek('slow')]).toEqual(['value', 'value'])
    },
  )

  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'on a server', (server) => {
      it('is computed once', async () => {
        await using cluster = await Cluster.create()
        const options = { stores: server().url }
        const nodes = [await cluster.start('old', options, released.startNode), await cluster.start('new', options)]
        await expectOneComputationPerKey(nodes.map((node) => node.store()))
      })
    })
  }
})
