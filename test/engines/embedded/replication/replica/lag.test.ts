import { describe, expect, it } from 'vitest'
import type { SimulatedProcess } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

const others = ['a', 'b', 'c', 'd', 'e']

function write(scene: Scene, { name }: SimulatedProcess, key: string, expected?: 'absent'): void {
  const value = { key, bytes: Buffer.from(key), ttl: undefined, stale: 0, expected }
  scene.simulation.submit(scene.process(name), { kind: 'write', writes: [value] }, 'majority')
}

describe('a store with lag', () => {
  it('batches writes for nodes that are not waiting, and delivers them within the lag', () => {
    const appends = [0, 10].map((lag) => {
      const scene = new Scene({ others, latency: 0, lag })
      const [writer] = scene.others(scene.loader()) as [SimulatedProcess]
      // The first write also records the size of the cluster.
      write(scene, writer, 'k0')
      scene.run(100)
      scene.settlements.length = 0
      scene.sentMessages.length = 0
      for (let i = 0; i < 50; i++) {
        write(scene, writer, `k${i}`)
        scene.run(2)
      }
      scene.run(10)
      expect(scene.settlements).toHaveLength(50)
      for (const { replica } of scene.all) expect(replica.table.size).toBe(50)
      return scene.sentMessages.filter(({ kind }) => kind === 'append').length
    })
    const [exact = 0, gathered = 0] = appends
    expect(gathered).toBeLessThan(exact / 2)
  })

  it('acknowledges a plain write on two nodes, but a conditional write only on a majority', () => {
    for (const [lag, expected, acknowledged] of [
      [0, undefined, 0],
      [10, undefined, 1],
      [10, 'absent', 0],
    ] as const) {
      const scene = new Scene({ others, latency: 0, lag })
      const loader = scene.loader()
      for (const process of scene.others(loader).slice(1)) scene.simulation.pause(process)
      write(scene, loader, 'k', expected)
      scene.run(100)
      expect(scene.settlements).toHaveLength(acknowledged)
    }
  })

  it('sends a conditional write immediately, together with the writes before it', () => {
    const scene = new Scene({ others, latency: 0, lag: 500 })
    const loader = scene.loader()
    for (const key of ['first', 'second']) {
      write(scene, loader, key)
      scene.run(5)
    }
    const sizes = (): number[] => scene.all.map(({ replica }) => replica.table.size).sort()
    expect(Math.min(...sizes())).toBeLessThan(2)
    write(scene, loader, 'slot', 'absent')
    scene.run(5)
    expect(sizes()).toEqual([3, 3, 3, 3, 3])
  })
})
