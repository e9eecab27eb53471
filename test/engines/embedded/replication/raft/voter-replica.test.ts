/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import type { Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import { Scene } from '../scene.ts'

describe('a voter', () => {
  it('follows the leader if its disk has failed, but does not count', () => {
    const scene = new Scene({ members: ['a', 'b', 'c', 'd', 'e'], durable: true })
    for (const victim of [scene.others(scene.loader())[0], scene.loader()]) scene.simulation.failDisk(victim as never)
    scene.run(15_000)
    for (let i = 0; i < 20; i++) scene.put('a', `k${i}`, 'x'.repeat(1 << 20))
    scene.run(10_000)
    expect(scene.settlements).toHaveLength(20)
    scene.expectEqual()
    expect(scene.process('a').replica.table.size).toBe(20)
  })

  it('has no loader after a lease without contact, and follows it again when it is back', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'] })
    const loader = scene.loader()
    const [follower] = scene.others(loader)
    scene.simulation.pause(loader)
    scene.simulation.pause(scene.others(loader)[1] as never)
    scene.run(8000)
    expect(follower?.replica.loader).toBeUndefined()
    for (const process of scene.all) if (process.paused) scene.simulation.resume(process)
    scene.run(20_000)
    scene.expectEqual()
  })

  it.each([false, true])(
    'takes over immediately when the loader disconnects, not after its lease (with disks: %s)',
    (durable) => {
      const scene = new Scene({ members: ['a', 'b', 'c'], durable, latency: 50 })
      const loader = scene.loader()
      scene.put(loader.name, 'before')
      scene.run(1000)
      scene.simulation.kill(loader)
      scene.run(2500)
      expect(scene.loader()).toBeDefined()
      scene.put(scene.loader().name, 'after')
      scene.run(1500)
      expect(scene.settlements).toHaveLength(2)
      expect(scene.loader().replica.table.size).toBe(2)
    },
  )

  it('does not depose a loader that only it cannot reach, and follows that loader again later', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'] })
    const loader = scene.loader()
    const [follower] = scene.others(loader)
    const { leaderTerm } = loader.replica
    for (let i = 0; i < 5; i++) {
      scene.simulation.links.flap(loader.name, follower?.name as string)
      scene.run(5000)
    }
    scene.simulation.links.block(loader.name, follower?.name as string)
    scene.run(20_000)
    expect(follower?.replica.loader).toBeUndefined()
    scene.simulation.links.unblockAll()
    scene.run(5000)
    expect(loader.replica.leaderTerm).toEqual(leaderTerm)
    scene.expectEqual()
  })

  it('without data founds no second store while a learner has the first', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'], others: ['x'] })
    scene.put('x', 'before')
    scene.run(5000)
    const members = ['a', 'b', 'c']
    for (const name of members) scene.simulation.kill(scene.process(name))
    for (const name of members) scene.simulation.start(name)
    scene.run(30_000)

    expect(scene.loader()).toBeUndefined()
    expect(scene.process('a').replica.status.missing).toMatch(/^x has its data, but no quorum/)
    expect(scene.process('x').replica.table.size).toBe(1)
  })

  it.each([0, 5, 50])(
    "whose archive is newer than the majority's stops rather than lose its writes after a restore (%d writes before it starts)",
    (writes) => {
      // A member's archive is its disk at a restart, with the whole log marked as committed. Later restarts restore it.
      const archives = new Map<string, Saved>()
      const load = (found: Saved | undefined, name: string): Saved | undefined => {
        const commitIndex = found?.entries.at(-1)?.version.sequence ?? 0
        if (found !== undefined && !archives.has(name)) archives.set(name, { ...found, commitIndex })
        return archives.get(name)
      }
      const scene = new Scene({ members: ['a', 'b', 'c'], durable: true, mutation: { load } })
      const restart = (...names: string[]): void => {
        for (const process of scene.all) scene.simulation.kill(process)
        for (const name of names) scene.simulation.start(name)
        scene.run(20_000)
      }
      scene.put('a', 'archived')
      scene.run(2000)

      restart('a', 'b', 'c')
      archives.delete('c')
      for (let i = 0; i < 20; i++) scene.put('a', `only on c ${i}`)
      scene.run(2000)

      restart('a', 'b')
      for (let i = 0; i < writes; i++) scene.put('a', `after ${i}`)
      scene.run(2000)
      scene.simulation.start('c')
      scene.run(20_000)

      expect(scene.splits).toEqual(['c'])
      expect(scene.process('c').replica.table.size).toBe(21)
      expect(scene.loader().replica.table.size).toBe(1 + writes)
    },
  )
})
