/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { decode } from '../../../../../src/erlang/term/index.ts'
import { Scene } from '../scene.ts'

const increment = { kind: 'increment', key: 'n', by: 1, ttl: undefined, stale: 0 } as const
const ROUNDS = 20

function countOnAll(scene: Scene): void {
  for (const process of scene.all) scene.simulation.submit(process, increment, 'majority')
}

describe('an increment that a paused loader has appended but not sent', () => {
  /** The writer's increment reaches only the loader. Its successor then applies one increment of its own first. */
  function pauseInIncrement(writer: string) {
    const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'b'], latency: 1 })
    const { simulation } = scene
    simulation.submit(scene.process(writer), increment, 'majority')
    simulation.pauseBeforeSend(scene.process('a'))
    scene.run(100)
    expect(scene.all.map(({ replica }) => replica.log.last.sequence - replica.commitIndex)).toEqual([1, 0, 0])

    simulation.submit(scene.process('b'), increment, 'majority')
    scene.run(10_000)
    simulation.resume(scene.process('a'))
    scene.run(10_000)
    scene.expectEqual()
    const sum = decode(scene.loader().replica.table.read('n')?.bytes as Uint8Array)
    return { sum, acknowledged: scene.settlements.sort(), refusals: scene.refusals }
  }

  it.each(['a', 'c'])('is counted once when %s resends it', (writer) => {
    expect(pauseInIncrement(writer)).toEqual({ sum: 2, acknowledged: [writer, 'b'].sort(), refusals: [] })
  })
})

describe('increments from several nodes', () => {
  it('are acknowledged in sequence, without waiting for a heartbeat', () => {
    const scene = new Scene({ members: ['a', 'b', 'c'], others: ['d'], latency: 5 })
    for (let i = 0; i < 5; i++) countOnAll(scene)
    scene.run(900)
    expect(scene.settlements).toHaveLength(20)
  })

  it('do not wait for each other', () => {
    const others = Array.from({ length: 16 }, (_, i) => `d${i}`)
    const scene = new Scene({ members: ['a', 'b', 'c'], others, latency: 20 })
    scene.run(3000)
    for (const process of scene.all) {
      if (others.includes(process.name)) scene.simulation.submit(process, increment, 'majority')
    }
    // Two round trips
    scene.run(80)
    expect(scene.settlements).toHaveLength(16)
  })

  it.each([
    ['with members', { members: ['a', 'b', 'c'], others: ['d'] }],
    ['without members', { others: ['a', 'b', 'c', 'd'] }],
  ])('are counted once if the loader is killed, %s', (_name, nodes) => {
    for (let seed = 1; seed <= 20; seed++) {
      const scene = new Scene({ ...nodes, seed, latency: 20 })
      const killed = scene.loader()
      for (let i = 0; i < 2 * ROUNDS; i++) {
        if (i === ROUNDS) scene.simulation.kill(killed)
        countOnAll(scene)
        scene.run(scene.simulation.random.below(10))
      }
      scene.run(30_000)
      scene.expectEqual()
      const acknowledged = scene.settlements.filter((name) => name !== killed.name)
      expect(acknowledged).toHaveLength(3 * 2 * ROUNDS)
      const sum = Number(decode(scene.loader().replica.table.read('n')?.bytes as Uint8Array))
      // The killed node's increments may have been applied without being acknowledged.
      expect(sum).toBeGreaterThanOrEqual(scene.settlements.length)
      expect(sum).toBeLessThanOrEqual(acknowledged.length + ROUNDS)
    }
  })
})
