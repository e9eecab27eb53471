import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Log } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Scene } from '../scene.ts'

/** Records how many nodes have the key `k` when a write is acknowledged. */
class CountingScene extends Scene {
  copies: number | undefined

  override settled(): void {
    this.copies = this.all.filter(({ replica }) => replica.table.read('k') !== undefined).length
  }
}

const startScene = (seed: number) => new CountingScene({ others: ['a', 'b', 'c', 'd'], seed, latency: 50 })

describe.each([
  { durability: 'majority', afterCrash: 2, afterPause: 3 },
  { durability: 'all', afterCrash: 3, afterPause: 4 },
] as const)('a new loader does not acknowledge a $durability write before its peers have joined', (expected) => {
  it.each([1, 2, 3])('after the previous loader has crashed, with seed %d', (seed) => {
    const scene = startScene(seed)
    scene.simulation.kill(scene.loader())
    while (scene.loader() === undefined) scene.run(1)
    scene.put(scene.loader().name, 'k', 'v', expected.durability)
    scene.run(1000)
    expect(scene.copies).toBeGreaterThanOrEqual(expected.afterCrash)
  })

  it.each([1, 2, 3])('after it has stepped down in a pause, with seed %d', (seed) => {
    const scene = startScene(seed)
    const loader = scene.loader()
    scene.simulation.pause(loader)
    scene.run(3000)
    scene.simulation.resume(loader)
    scene.put(loader.name, 'k', 'v', expected.durability)
    scene.run(3000)
    expect(scene.copies).toBeGreaterThanOrEqual(expected.afterPause)
  })
})

it('a new loader waits at most a lease for a peer that does not join', () => {
  const scene = new Scene({ others: ['a', 'b', 'c'], latency: 50 })
  scene.simulation.kill(scene.loader())
  while (scene.loader() === undefined) scene.run(1)
  for (const peer of scene.others(scene.loader())) scene.simulation.pause(peer)
  scene.put(scene.loader().name, 'k', 'v', 'all')
  scene.run(4000)
  expect(scene.settlements).toEqual([])
  scene.run(2000)
  expect(scene.settlements).toEqual([scene.loader().name])
})

it('a new loader commits what it has inherited, so that a joining node is not ready without it', () => {
  const scene = startScene(1)
  scene.put(scene.loader().name, 'k', 'v', 'all')
  scene.run(1000)
  const inherited = scene.loader().replica.table.lastApplied.sequence
  scene.simulation.kill(scene.loader())
  scene.sentMessages.length = 0
  scene.run(1000)
  const commits = scene.sentMessages.flatMap((message) => (message.kind === 'append' ? [message.commitIndex] : []))
  expect(commits.length).toBeGreaterThan(0)
  expect(Math.min(...commits)).toBeGreaterThan(inherited)
})

describe.each([false, true])('followers that have joined a new loader twice (durable: %s)', (durable) => {
  it.each([1, 4, 9])('stop joining although writes continue, with seed %d', (seed) => {
    const scene = new Scene({ others: ['a', 'b', 'c', 'd'], seed, durable, notice: 1, logEntries: 1000 })
    const skipRepeated = vi.spyOn(Log.prototype, 'skipRepeated')
    onTestFinished(() => skipRepeated.mockRestore())
    scene.simulation.kill(scene.loader())
    scene.sentMessages.length = 0
    while (scene.loader() === undefined) scene.run(1)
    for (let i = 0; i < 100; i++) {
      for (const { name } of scene.all) {
        scene.put(name, 'k')
        scene.run(20)
      }
    }
    scene.run(3000)

    expect(skipRepeated).toHaveBeenCalled()
    // Each of the two followers joins when it selects the loader, and again when the loader announces itself.
    expect(scene.sentMessages.filter(({ kind }) => kind === 'join')).toHaveLength(4)
    expect(scene.settlements).toHaveLength(300)
    scene.expectEqual()
  })
})
