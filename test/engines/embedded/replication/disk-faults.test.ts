import { describe, expect, it } from 'vitest'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
import { listKeys, Scene } from './scene.ts'

describe.each([undefined, ['a', 'b']])('a store with automatic voters, and the loader option %j,', (loader) => {
  it.each([
    ['failDisk', 'loader'],
    ['failDisk', 'follower'],
    ['stallDisk', 'loader'],
    ['stallDisk', 'follower'],
  ] as const)('keeps writing on both of two nodes after %s on the %s', (fault, role) => {
    const scene = new Scene({ others: ['a', 'b'], loader, durable: true })
    const victim = scene.all.find(({ replica }) => replica.status.role === role) as SimulatedProcess
    scene.simulation[fault](victim)
    for (const name of ['a', 'b']) scene.put(name, name, name, 'all')
    scene.run(15_000)
    expect(scene.settlements.sort()).toEqual(['a', 'b'])
    expect(victim.replica.status.role).toBe('follower')
    scene.expectEqual()
  })

  it("rejects writes while the only voter's disk has failed, and promotes an empty node after the repair", () => {
    const scene = new Scene({ others: ['a', 'b'], absent: ['b'], loader, durable: true })
    scene.put('a', 'before')
    scene.run(1000)
    scene.simulation.failDisk(scene.process('a'))
    scene.put('a', 'during', 'during', 'local')
    scene.run(1000)
    expect(scene.refusals).toEqual(['a ERR_STORE_DISK'])

    const { replica } = scene.simulation.start('b')
    scene.run(2000)
    scene.simulation.repairDisk(scene.process('a'))
    scene.put('b', 'after')
    scene.run(10_000)
    expect(replica.hasVote).toBe(true)
    expect(listKeys({ replica })).toEqual(['before', 'after'])
    expect(scene.settlements).toEqual(['a', 'b'])
  })
})

describe('a store with members', () => {
  it('replaces a loader whose disk has failed without waiting for its lease', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'], durable: true, latency: 20 })
    scene.simulation.failDisk(scene.loader())
    scene.put('a', 'k')
    scene.run(2000)
    expect(scene.settlements).toEqual(['a'])
  })

  it('does not count the entries that a recovered follower had only in memory', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'], durable: true, latency: 20 })
    const { simulation } = scene
    const [victim, other] = scene.others(scene.loader()) as [SimulatedProcess, SimulatedProcess]
    simulation.failDisk(victim)
    simulation.stallDisk(other)
    // The test confirms the victim's saves itself: the rewrite, but not the entry that follows it.
    simulation.handle(victim, (now) => victim.replica.saveSnapshot(now))
    scene.put(scene.loader().name, 'k')
    scene.run(2000)
    simulation.handle(victim, (now) => victim.replica.saved(victim.saves[0]?.id as number, now))
    scene.run(2000)
    expect(victim.replica.persistence.savedIndex).toBeLessThan(victim.replica.log.last.sequence)
    expect(scene.settlements).toEqual([])
  })
})
