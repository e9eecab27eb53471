/** @module-tag long */
import { describe, it } from 'vitest'
import { Actor, silentLogger, type TsunagiNode } from '../../src/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'

const STORE = { name: 'app' }
const PATIENT = { timeout: 60_000 }

class Flag extends Actor {
  override state = { values: [] as string[] }

  add(value?: string): string[] {
    if (value !== undefined) this.state.values.push(value)
    return this.state.values
  }
}

type Add = (node: TsunagiNode, value?: string, options?: { timeout: number }) => Promise<unknown>

const targets: Record<string, { host(node: TsunagiNode): unknown; add: Add }> = {
  service: {
    host: (node) =>
      node.store(STORE).service<string | null>('flag', () => ({
        handleCall(value, { state }) {
          const values = (state.get('values') ?? []) as string[]
          if (value !== null) state.set('values', [...values, value])
          return state.get('values')
        },
      })),
    add: (node, value, options = PATIENT) => node.service('flag').call(value ?? null, options),
  },
  actor: {
    host: (node) => node.hostActors({ Flag }, { store: STORE, rebalance: false }),
    add: (node, value, options = PATIENT) => node.actor<Flag>('Flag', 'a', options).add(value),
  },
}

describe.concurrent.each(Object.entries(targets))(
  'a call that is stuck in a cut link to its %s',
  (_, { host, add }) => {
    it('does not run once its caller has given up', async ({ expect }) => {
      await using cluster = await startCluster(3, { logger: silentLogger })
      const [server, , caller] = cluster.nodes
      await host(server)
      await Promise.all(cluster.nodes.map((node) => node.store(STORE).ready({ nodes: 2 })))
      await add(caller, 'first')

      cluster.partition([caller], { silent: true })
      await expect(add(caller, 'late', { timeout: 5000 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
      await add(server, 'larger')
      await cluster.heal()

      expect(await add(caller)).toEqual(['first', 'larger'])
    })

    it('runs once and in order if its caller is still waiting', async ({ expect }) => {
      await using cluster = await startCluster(3, { logger: silentLogger })
      const [server, caller, observer] = cluster.nodes
      await host(server)
      await add(caller, 'first')
      await Promise.all([caller, observer].map((node) => node.store(STORE).ready({ nodes: 2 })))

      cluster.partition([caller, observer], { silent: true })
      const early = add(caller, 'early')
      await expect.poll(() => observer.store(STORE).status.loader, PATIENT).toBeOneOf([caller.name, observer.name])
      const recent = add(caller, 'recent')
      await cluster.heal()

      await Promise.all([early, recent])
      expect(await add(caller)).toEqual(['first', 'early', 'recent'])
    })
  },
)

describe.concurrent.each(Object.entries(targets))('in a partition, a call to the %s', (_, { host, add }) => {
  it.for([0, 1, 2])('is answered only by the larger side, if node %i is cut off', async (index, { expect }) => {
    await using cluster = await startCluster(3, { logger: silentLogger })
    const small = cluster.nodes[index] as TsunagiNode
    const [large] = cluster.nodes.filter((node) => node !== small)
    for (const node of cluster.nodes) await host(node)
    await Promise.all(cluster.nodes.map((node) => node.store(STORE).ready({ nodes: 2 })))
    await add(small, 'first')

    cluster.partition([small])
    const waiting = add(small, 'smaller')
    expect(await add(large, 'larger')).toEqual(['first', 'larger'])
    await cluster.heal()

    expect(await waiting).toEqual(['first', 'larger', 'smaller'])
    expect(await add(large)).toEqual(['first', 'larger', 'smaller'])
  })
})
