/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import type { SimulatedProcess } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

const nodes = { members: ['a', 'b', 'c'], others: Array.from({ length: 10 }, (_, i) => `x${i}`) }

function write(scene: Scene, { name }: SimulatedProcess, key: string, expected?: 'absent'): void {
  const value = { key, bytes: Buffer.from(key), ttl: undefined, stale: 0, expected }
  scene.simulation.submit(scene.process(name), { kind: 'write', writes: [value] }, 'majority')
}

describe('a store with lag', () => {
  it('batches writes for nodes that are not waiting, and delivers them within the lag', () => {
    const appends = [0, 10].map((lag) => {
      const scene = new Scene({ ...nodes, latency: 0, lag })
      const [writer] = scene.others(scene.loader()) as [SimulatedProcess]
      scene.sentMessages.length = 0
      for (let i = 0; i < 50; i++) {
        write(scene, writer, `k${i}`)
        scene.run(2)
      }
      scene.run(20)
      expect(scene.settlements).toHaveLength(50)
      for (const { replica } of scene.all) expect(replica.table.size).toBe(50)
      // Only a voter can infer a commit, and its appends never wait.
      return scene.sentMessages.filter((it) => it.kind === 'append' && it.commitIfStored === 0).length
    })
    const [exact = 0, gathered = 0] = appends
    expect(gathered).toBeLessThan(exact / 2)
  })

  it('acknowledges no write without a majority', () => {
    const scene = new Scene({ members: ['a', 'b', 'c', 'd', 'e'], latency: 0, lag: 10 })
    const loader = scene.loader()
    for (const process of scene.others(loader).slice(1)) scene.simulation.pause(process)
    write(scene, loader, 'k')
    scene.run(100)
    expect(scene.settlements).toEqual([])
  })

  it('sends a conditional write immediately, together with the writes before it', () => {
    const scene = new Scene({ ...nodes, latency: 0, lag: 500 })
    const loader = scene.loader()
    for (const key of ['first', 'second']) {
      write(scene, loader, key)
      scene.run(5)
    }
    const sizes = (): number[] => scene.all.map(({ replica }) => replica.table.size).sort()
    expect(Math.min(...sizes())).toBeLessThan(2)
    write(scene, loader, 'slot', 'absent')
    scene.run(10)
    expect(sizes()).toEqual(scene.all.map(() => 3))
  })
})
