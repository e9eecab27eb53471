import { describe, expect, it } from 'vitest'
import { type LifecycleHost, StoreLifecycle } from '../../../../src/engines/embedded/lifecycle.ts'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
import { Scene } from './scene.ts'

/** A cluster whose loader is `a`. */
class Cluster extends Scene {
  readonly errors: (string | undefined)[] = []
  /** The other processes of the application, which may not have opened the store. */
  readonly siblings: string[] = []

  constructor(followers: readonly string[]) {
    super({ others: ['a', ...followers], absent: followers, latency: 20 })
    for (const name of followers) this.simulation.start(name)
    this.run(2000)
    this.put('a', 'shared')
    this.run(3000)
  }

  addLifecycle(process: SimulatedProcess): StoreLifecycle {
    const host: LifecycleHost = {
      name: 'carts',
      options: { directory: undefined },
      logger: { warn() {}, error: (_data: object, message?: string) => void this.errors.push(message) },
      peers: { isStaying: () => true, siblings: this.siblings },
      changes: process.changes,
      openQuestions: () => [],
    }
    process.lifecycle = new StoreLifecycle(process.replica, host, this.simulation.clock(process))
    return process.lifecycle
  }

  /** Runs until the node has left. */
  leave(name: string, deadlineMs = 25_000): void {
    const { simulation } = this
    const process = this.process(name)
    const lifecycle = this.addLifecycle(process)
    const endsAt = simulation.clock(process) + deadlineMs

    for (let isDone = false; !isDone; this.run(20)) {
      simulation.handle(process, (now) => {
        lifecycle.handOver(endsAt - now)
        isDone = !(lifecycle.has('copy') || lifecycle.has('successor')) || now >= endsAt
      })
    }
    simulation.handle(process, (now) => lifecycle.close(now, 1000))
    while (process.alive) this.run(20)
    this.run(10_000)
  }

  has(name: string, key: string): boolean {
    return this.process(name).replica.table.read(key) !== undefined
  }
}

it('a store passes through its phases in order', () => {
  const cluster = new Cluster([])
  const process = cluster.simulation.start('b')
  const lifecycle = cluster.addLifecycle(process)
  const phases = new Set([lifecycle.phase])

  lifecycle.opened(cluster.simulation.clock(process))
  for (let i = 0; i < 10_000; i++, cluster.run(0.1)) phases.add(lifecycle.phase)
  cluster.simulation.kill(cluster.process('a'))
  cluster.run(1000)
  expect([...phases, lifecycle.phase]).toEqual(['opening', 'joining', 'serving', 'serving'])
})

describe('the only voter, when it leaves,', () => {
  it('hands its data to a node that has just connected', () => {
    const cluster = new Cluster([])
    cluster.simulation.start('b')
    while (cluster.process('a').replica.nodes.length === 0) cluster.run(0.05)

    cluster.leave('a')

    expect([cluster.loader()?.name, cluster.has('b', 'shared'), cluster.errors]).toEqual(['b', true, []])
  })

  it('logs its keys if a blocked node has not taken its vote in time', () => {
    const cluster = new Cluster([])
    const successor = cluster.simulation.start('b')
    while (cluster.process('a').replica.nodes.length === 0) cluster.run(0.05)
    cluster.simulation.pause(successor)

    cluster.leave('a', 2000)

    expect(cluster.errors).toEqual([expect.stringContaining('before b has taken its vote. Its 1 keys may be lost')])
  })

  it('logs its keys if another process of the application never opens the store', () => {
    const cluster = new Cluster([])
    cluster.siblings.push('b')
    cluster.leave('a', 2000)
    expect(cluster.errors).toEqual([expect.stringContaining('before b has opened the store')])
  })

  it('logs nothing if the others have left', () => {
    const cluster = new Cluster(['b'])
    cluster.leave('a')
    cluster.put('b', 'later')
    cluster.leave('b')
    expect([cluster.settlements, cluster.errors]).toEqual([['a', 'b'], []])
  })
})

it('a voter that is cut off leaves without an error, because it has no write of its own', () => {
  const cluster = new Cluster(['b', 'c'])
  for (const other of ['b', 'c']) cluster.simulation.links.block('a', other)
  cluster.run(2000)
  cluster.put('a', 'cut off')

  cluster.leave('a')

  expect([cluster.settlements, cluster.errors]).toEqual([['a'], []])
  expect([cluster.has('b', 'shared'), cluster.has('b', 'cut off')]).toEqual([true, false])
})
