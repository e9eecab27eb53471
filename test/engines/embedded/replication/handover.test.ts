/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
import { Scene } from './scene.ts'

/** Blocks a process's event loop for 200 ms of every second. */
function keepBusy(scene: Scene, process: SimulatedProcess): void {
  scene.simulation.pause(process)
  scene.simulation.at(200, () => scene.simulation.resume(process))
  scene.simulation.at(1000, () => keepBusy(scene, process))
}

describe('a loader that is often busy', () => {
  it('hands over to a responsive node without losing writes', () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], latency: 10 })
    const busy = scene.loader()
    const [writer, alsoBusy] = scene.others(busy) as [SimulatedProcess, SimulatedProcess]
    keepBusy(scene, busy)
    keepBusy(scene, alsoBusy)
    let written = 0
    const terms = new Set<number>()
    for (let time = 0; time < 200_000; time += 100) {
      scene.put(writer.name, 'visits', `${++written}`)
      scene.run(100)
      terms.add(writer.replica.leaderTerm.epoch)
    }
    scene.run(1000)
    expect(scene.loader()).toBe(writer)
    expect(terms.size).toBe(2)
    expect(scene.settlements).toHaveLength(written)
    scene.expectEqual()
  })

  it('stays if all nodes are busy', () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], latency: 10 })
    const loader = scene.loader()
    for (const process of scene.all) keepBusy(scene, process)
    const { leaderTerm } = loader.replica
    scene.run(200_000)
    expect(loader.replica.leaderTerm).toBe(leaderTerm)
  })
})

describe('a snapshot transfer', () => {
  it('does not restart when the leader is blocked for longer than a heartbeat', () => {
    const scene = new Scene({ others: ['a', 'b'], absent: ['b'], latency: 20 })
    for (let i = 0; i < 200; i++) scene.put('a', `key${i}`, 'x'.repeat(64 * 1024))
    scene.run(1000)
    const firstParts = () => scene.sentMessages.filter((message) => message.kind === 'snapshot' && message.index === 0)

    const joiner = scene.simulation.start('b')
    while (firstParts().length === 0) scene.run(1)
    scene.simulation.pause(scene.process('a'))
    scene.run(1400)
    scene.simulation.resume(scene.process('a'))
    scene.run(5000)

    expect(joiner.replica.status.ready).toBe(true)
    expect(firstParts()).toHaveLength(1)
  })
})

describe('a leader that is leaving', () => {
  it('keeps its vote until nodes that were still copying can do without it', () => {
    const joiners = ['b', 'c', 'd']
    const scene = new Scene({ others: ['a', ...joiners], absent: joiners, latency: 20 })
    for (let i = 0; i < 200; i++) scene.put('a', `key${i}`, 'x'.repeat(64 * 1024))
    scene.run(1000)

    const leader = scene.process('a')
    for (const name of joiners) scene.simulation.start(name)
    while (leader.replica.status.successors.length === 0) scene.run(1)
    scene.simulation.handle(leader, () => leader.replica.resign())
    for (let ms = 0; ms < 10_000 && leader.replica.status.isHandingOver; ms++) scene.run(1)
    scene.simulation.kill(leader)
    scene.run(2000)

    expect(scene.loader().replica.table.size).toBe(200)
    scene.expectEqual()
  })
})
