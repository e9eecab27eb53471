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

type Add = (node: TsunagiNode, value?: string) => Promise<unknown>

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
    add: (node, value) => node.service('flag').call(value ?? null, PATIENT),
  },
  actor: {
    host: (node) => node.hostActors({ Flag }, { store: STORE, rebalance: false }),
    add: (node, value) => node.actor<Flag>('Flag', 'a', PATIENT).add(value),
  },
}

describe.concurrent.each(Object.entries(targets))(
  'a call that is stuck in a cut link to its %s',
  (_, { host, add }) => {
    it('does not run again once the smaller side has answered it', async ({ expect }) => {
      await using cluster = await startCluster(3, { logger: silentLogger })
      const [large, , small] = cluster.nodes
      await host(large)
      await add(large, 'first')
      for (const node of cluster.nodes.slice(1)) await host(node)
      await small.store(STORE).ready({ nodes: 2 })
      await add(small)

      cluster.partition([small], { silent: true })
      await add(small, 'smaller')
      await add(large, 'larger')
      await small.store(STORE).put('merged', true)
      await cluster.heal()

      await expect.poll(() => large.store(STORE).peek('merged'), PATIENT).toBe(true)
      await expect.poll(() => add(small), { timeout: 20_000 }).toContain('larger')
      expect(await add(large)).toEqual(['first', 'larger'])
    })

    it('runs once and in order if its caller is still waiting', async ({ expect }) => {
      await using cluster = await startCluster(3, { logger: silentLogger })
      const [server, caller, observer] = cluster.nodes
      await host(server)
      await add(caller, 'first')
      await observer.store(STORE).ready({ nodes: 1 })

      cluster.partition([caller, observer], { silent: true })
      const early = add(caller, 'early')
      await expect.poll(() => observer.store(STORE).status.role, PATIENT).toBe('loader')
      const recent = add(caller, 'recent')
      await cluster.heal()

      await Promise.all([early, recent])
      expect(await add(caller)).toEqual(['first', 'early', 'recent'])
    })
  },
)
