/** @module-tag long */
import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { silentLogger, startNode } from '../../src/index.ts'
import type { Store } from '../../src/store/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { HeldComputation } from '../../src/testing/store-checks/trial.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease, describeReleased, requireReleased } from './build.ts'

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

/** Starts a computation on each of the two followers. Any later run of its function returns `again`. */
async function startComputing(version: string, options: { members?: string[] } = {}) {
  const start: typeof startCluster =
    version === 'today' ? startCluster : requireReleased('tsunagi/testing', version).startCluster
  const cluster = await start(3, { logger: silentLogger })
  await Promise.all(cluster.nodes.map((node) => node.store(options).ready({ nodes: 2, timeout: 30_000 })))
  await cluster.nodes[0].store().put('warm', true, { durability: 'all' })
  const loader = cluster.nodes.find((node) => node.store().status.role === 'loader') ?? expect.unreachable()

  const followers = cluster.nodes
    .filter((node) => node !== loader)
    .map(async (node) => {
      const first = new HeldComputation<string>()
      const get = () => node.store().get(node.name, (context) => (first.calls === 0 ? first.run(context) : 'again'))
      const early = get()
      await first.begun.promise
      const late = get()

      /** Resolves with the results of both callers, and the stored value. */
      async function finish(): Promise<unknown[]> {
        first.value.resolve('first')
        return [await early, await late, node.store().peek(node.name)]
      }
      return { node, finish }
    })
  return { cluster, loader, followers: await Promise.all(followers), [Symbol.asyncDispose]: () => cluster.close() }
}

describeRelease('0.7.0', 'a computation whose loader leaves', () => {
  const members = [1, 2, 3].map((i) => `node${i}@127.0.0.1`)
  it.each(['0.7.0', 'today'].flatMap((version) => [{}, { members }].map((options) => [version, options] as const)))(
    'runs once on %s with %j',
    async (version, options) => {
      await using scene = await startComputing(version, options)
      await scene.loader.leave()
      for (const { finish } of scene.followers) expect(await finish()).toEqual(['first', 'first', 'first'])
    },
  )
})

describeRelease('0.8.0', 'a computation whose node misses a deletion in a partition', () => {
  it.each(['0.8.0', 'today'])('runs again on %s', { timeout: 60_000 }, async (version) => {
    await using scene = await startComputing(version)
    const { cluster, followers, loader } = scene
    cluster.partition([loader])
    for (const { node, finish } of followers) {
      await loader.store().delete(node.name, { timeout: 30_000 })
      expect(await finish()).toEqual(['again', 'again', 'again'])
    }
  })
})
