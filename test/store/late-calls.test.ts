/** @module-tag long */
import { describe, it, vi } from 'vitest'
import { ConnectError } from '../../src/erlang/link/errors.ts'
import { Actor, silentLogger, type TsunagiNode } from '../../src/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { MemoryNetwork } from '../../src/testing/memory-network.ts'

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
      for (const node of [large, small]) await node.store(STORE).ready({ nodes: 2 })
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

/** Makes new clusters refuse connections between any two of the nodes in `names`, even after `heal()`. */
function keepApart(names: ReadonlySet<string>): Disposable {
  const { attach } = MemoryNetwork.prototype
  return vi.spyOn(MemoryNetwork.prototype, 'attach').mockImplementation(function (this: MemoryNetwork, host) {
    const network = attach.call(this, host)
    return {
      ...network,
      dial(peer) {
        if (names.has(host.name) && names.has(peer)) throw new ConnectError('ERR_CONNECT_TIMEOUT', peer, 'still cut')
        return network.dial(peer)
      },
    }
  })
}

const hostsSeenBy = (node: TsunagiNode): string[] =>
  [...node.pg('tsunagi_service').members('flag'), ...node.pg('tsunagi_actor_hosts').members('Flag')].map(
    (pid) => pid.node,
  )

describe.each(Object.entries(targets))('when links heal one at a time, a call to the %s', (_, { host, add }) => {
  it.for([0, 1, 2])('stays on the larger side until node %i has merged', async (index, { expect }) => {
    const loaders = new Set<string>()
    using _network = keepApart(loaders)
    await using cluster = await startCluster(3, { logger: silentLogger })
    const small = cluster.nodes[index] as TsunagiNode
    const large = cluster.nodes.filter((node) => node !== small)
    const withRole = (role: string) => large.find((node) => node.store(STORE).status.role === role) as TsunagiNode
    for (const node of cluster.nodes) {
      await host(node)
      await node.store(STORE).put(node.name, true, { durability: 'all' })
    }
    for (const node of large) await node.store(STORE).ready()
    await add(small, 'first')
    for (const node of large) await add(node)

    cluster.partition([small])
    await expect.poll(() => withRole('loader') && withRole('follower')?.name, PATIENT).toBeDefined()
    const [loader, follower] = [withRole('loader'), withRole('follower')]
    await add(loader, 'apart')
    await add(small)
    await small.store(STORE).put('merged', true)

    loaders.add(small.name).add(loader.name)
    const healing = cluster.heal().catch(() => {})
    await follower.connect(small.name)
    await expect.poll(() => hostsSeenBy(follower), PATIENT).toContain(small.name)
    expect(await add(follower, 'healing')).toEqual(['first', 'apart', 'healing'])

    loaders.clear()
    await healing
    await cluster.heal()
    await expect.poll(() => follower.store(STORE).peek('merged'), PATIENT).toBe(true)
    await expect.poll(() => add(small), PATIENT).toEqual(['first', 'apart', 'healing'])

    // Calls fail over normally again.
    await loader.leave()
    expect(await add(follower)).toEqual(['first', 'apart', 'healing'])
  })

  it('reaches the larger side from a lone node', async ({ expect }) => {
    const loaders = new Set<string>()
    using _network = keepApart(loaders)
    await using cluster = await startCluster(3, { logger: silentLogger })
    const [loader, server, small] = cluster.nodes
    await loader.store(STORE).ready()
    await host(server)
    await add(small, 'first')
    await host(small)
    await small.store(STORE).put('joined', true, { durability: 'all' })

    cluster.partition([small])
    await add(server, 'apart')
    await add(small)

    loaders.add(small.name).add(loader.name)
    void cluster.heal().catch(() => {})
    await server.connect(small.name)
    await expect.poll(() => hostsSeenBy(small), PATIENT).toContain(server.name)
    // An actor's caller chooses a host again only after its route has been idle.
    await expect.poll(() => add(small), { interval: 1000, timeout: 10_000 }).toEqual(['first', 'apart'])

    await expect.poll(() => hostsSeenBy(server), PATIENT).toContain(small.name)
    expect(await add(server)).toEqual(['first', 'apart'])
  })
})
