import { describe, expect, it } from 'vitest'
import type { Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { TableChange } from '../../../../../src/engines/embedded/replication/log/table.ts'
import type { SimulatedProcess } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

class WatchedScene extends Scene {
  /** Undefined while the cluster forms. */
  changed: ((process: SimulatedProcess, change: TableChange) => void) | undefined

  override change(process: SimulatedProcess, change: TableChange): void {
    this.changed?.(process, change)
  }
}

const deletion: Write = { key: 'token', bytes: undefined, ttl: undefined, stale: 0, expected: undefined }

describe.each([
  ['former', ['a', 'b']],
  ['new', undefined],
])('if the %s loader leads after a partition, a resent write does not return', (leader, loader) => {
  it.each<[string, (writer: SimulatedProcess) => Write]>([
    ['replaced by a value that has expired', () => ({ ...deletion, bytes: Buffer.from('revoked'), ttl: 300 })],
    ['deleted', () => deletion],
    ['taken', ({ replica }) => ({ ...deletion, expected: replica.table.read('token')?.version })],
  ])('after it was %s', (_, replacement) => {
    const scene = new WatchedScene({ others: ['a', 'b', 'c'], loader, latency: 1 })
    const { simulation } = scene
    const former = scene.loader()
    const [next, writer] = scene.others(former) as [SimulatedProcess, SimulatedProcess]
    // The write reaches the former loader's log, and nothing comes back.
    const { last } = former.replica.log
    scene.put(writer.name, 'token', 'valid')
    while (former.replica.log.last === last) scene.run(0.1)
    for (const { name } of [next, writer]) simulation.links.block(former.name, name)
    scene.run(15_000)
    expect(scene.settlements).toEqual([writer.name])

    simulation.submit(writer, { kind: 'write', writes: [replacement(writer)] }, 'majority')
    scene.run(5000)
    const returned: string[] = []
    // The former loader passes through the value as it catches up.
    scene.changed = (process, { entry }) => void (entry && process !== former && returned.push(process.name))
    if (leader === 'new') simulation.pause(former)
    scene.run(10_000)
    simulation.links.unblockAll()
    if (leader === 'new') simulation.resume(former)
    scene.run(15_000)

    expect(scene.loader() === former).toBe(leader === 'former')
    expect(returned).toEqual([])
    expect(scene.all.map(({ replica }) => replica.table.read('token'))).toEqual([undefined, undefined, undefined])
  })
})

it('a write whose refusal was lost does not undo a later one when it is resent', () => {
  const scene = new Scene({ members: ['a', 'b', 'c', 'd', 'e'], durable: true, latency: 1 })
  const { simulation } = scene
  const loader = scene.loader()
  const [writer, missing] = scene.others(loader) as [SimulatedProcess, SimulatedProcess]
  simulation.kill(missing)
  scene.run(1000)

  // The loader refuses the first write because a member is missing, and applies the second. The writer hears of neither.
  simulation.links.mute(loader.name, writer.name)
  scene.put(writer.name, 'k', 'first', 'all')
  scene.put(writer.name, 'k', 'second')
  scene.run(100)
  simulation.start(missing.name)
  scene.run(1000)
  simulation.links.flap(loader.name, writer.name)
  simulation.links.unmuteAll()
  scene.run(15_000)

  expect(new Set(scene.all.map(({ replica }) => String(replica.table.read('k')?.bytes)))).toEqual(new Set(['second']))
  expect([scene.refusals, scene.settlements]).toEqual([[`${writer.name} ERR_NO_LOADER`], [writer.name]])
})
