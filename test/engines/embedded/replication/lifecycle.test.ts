import { describe, expect, it } from 'vitest'
import { type LifecycleHost, StoreLifecycle } from '../../../../src/engines/embedded/lifecycle.ts'
import type { OpenReplica } from '../../../../src/engines/embedded/replication/open/open-replica.ts'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
import { Scene } from './scene.ts'

/** A cluster whose loader is `a`. */
class Cluster extends Scene {
  readonly errors: (string | undefined)[] = []
  readonly leaving = new Set<string>()

  constructor(followers: readonly string[], loader?: readonly string[]) {
    super({ others: ['a', ...followers], absent: followers, latency: 20, loader })
    for (const name of followers) this.simulation.start(name)
    this.run(2000)
    this.put('a', 'shared')
    this.run(3000)
  }

  addLifecycle(process: SimulatedProcess): StoreLifecycle {
    const host: LifecycleHost = {
      name: 'carts',
      options: { directory: undefined, members: undefined },
      logger: { warn() {}, error: (_data: object, message?: string) => void this.errors.push(message) },
      peers: { isStaying: (peer) => !this.leaving.has(peer), siblings: [] },
      changes: process.changes,
      openQuestions: () => [],
      announceClose() {},
    }
    process.lifecycle = new StoreLifecycle(process.replica, host, this.simulation.clock(process))
    return process.lifecycle
  }

  /** Runs until the node has left. `beforeClose` runs between the two phases. */
  leave(name: string, deadlineMs = 25_000, beforeClose = (): void => {}): void {
    const { simulation } = this
    const process = this.process(name)
    const lifecycle = this.addLifecycle(process)
    const endsAt = simulation.clock(process) + deadlineMs
    this.leaving.add(name)

    for (let isDone = false; !isDone; this.run(20)) {
      simulation.handle(process, (now) => {
        isDone = lifecycle.handOver(endsAt - now) === 'done' || now >= endsAt
      })
    }
    beforeClose()
    simulation.handle(process, (now) => lifecycle.close(now, endsAt))
    while (process.alive) this.run(20)
    this.run(10_000)
  }

  isolate(name: string, keys: readonly string[]): void {
    for (const other of this.others(this.process(name))) this.simulation.links.block(name, other.name)
    this.run(2000)
    for (const key of keys) this.put(name, key)
    this.run(1000)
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
  expect([...phases, lifecycle.phase]).toEqual(['opening', 'searching', 'catching-up', 'serving', 'serving'])
})

describe('a node that leaves with unmerged writes', () => {
  it('hands them over through a follower of a loader that it cannot reach', () => {
    const cluster = new Cluster(['b', 'c'])
    const { links } = cluster.simulation
    cluster.isolate('c', ['theirs'])
    // It has stepped down for a loader that disappeared before the merge.
    Object.assign(cluster.process('c').replica.options, { openedAt: 5000 })
    links.unblockAll()
    while (cluster.process('c').replica.role !== 'joining') cluster.run(0.05)
    links.mute('c', 'a')
    cluster.run(200)
    links.block('a', 'c')
    cluster.run(200)
    expect([cluster.has('a', 'theirs'), cluster.process('c').replica.role]).toEqual([false, 'joining'])

    cluster.leave('c')
    expect([cluster.has('a', 'theirs'), cluster.errors]).toEqual([true, []])
  })

  it.each(['a', 'b'])('logs them if it is cut off (%s)', (name) => {
    const cluster = new Cluster(['b'])
    cluster.isolate(name, ['x', 'y'])
    cluster.leave(name)
    expect(cluster.errors).toEqual([expect.stringContaining('has received its writes to 2 keys. They may be lost')])
  })
})

describe('the last node logs nothing', () => {
  it('if it has not written since it was cut off', () => {
    const cluster = new Cluster(['b'])
    cluster.isolate('b', [])
    cluster.leave('b')
    expect(cluster.errors).toEqual([])
  })

  it('if the others have left', () => {
    const cluster = new Cluster(['b'])
    cluster.leave('a')
    cluster.put('b', 'later')
    cluster.leave('b')
    expect(cluster.errors).toEqual([])
  })
})

it("a merge that takes the whole deadline leaves time to confirm the loader's last writes", () => {
  const cluster = new Cluster(['b', 'c'], ['a', 'b', 'c'])
  const { simulation } = cluster
  cluster.isolate('c', ['theirs'])
  simulation.links.unblockAll()
  while (!(cluster.process('a').replica as OpenReplica).isMerging) cluster.run(0.05)
  simulation.pause(cluster.process('c'))
  cluster.leaving.add('c')

  cluster.leave('a', 3000, () => {
    simulation.links.mute('a', 'b')
    simulation.at(300, () => simulation.links.unmuteAll())
    cluster.put('a', 'last', 'last', 'local')
  })
  expect([cluster.has('b', 'last'), cluster.errors]).toEqual([true, []])
})

it('a loader whose successor leaves too waits for the slow merge of the node that stays', () => {
  const cluster = new Cluster(['b', 'c'], ['a', 'b', 'c'])
  const { simulation } = cluster
  const [a, c] = [cluster.process('a'), cluster.process('c')]
  cluster.isolate('c', [])
  for (let i = 0; i < 200; i++, cluster.run(10)) cluster.put('c', `theirs${i}`)
  simulation.links.unblockAll()
  while (!(a.replica as OpenReplica).isMerging) cluster.run(0.05)

  // The upload outlasts a lease, but never stalls for as long as one.
  for (let ms = 0; ms < 8000; ms += 2000) {
    simulation.at(ms, () => simulation.pause(c))
    simulation.at(ms + 1999, () => simulation.resume(c))
  }
  cluster.leave('a', 25_000, () => {
    simulation.links.mute('b', 'a')
    simulation.at(300, () => simulation.links.unmuteAll())
    cluster.put('a', 'last', 'last', 'local')
    simulation.at(100, () => cluster.leaving.add('b'))
  })
  expect([cluster.has('c', 'last'), cluster.errors]).toEqual([true, []])
})
