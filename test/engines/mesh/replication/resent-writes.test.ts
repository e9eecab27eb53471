import { describe, expect, it } from 'vitest'
import { ephemeralLifetime, type Write } from '../../../../src/engines/mesh/replication/log.ts'
import type { TableChange } from '../../../../src/engines/mesh/replication/table.ts'
import { toFencingToken, type Version } from '../../../../src/store/engine/version.ts'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
import { Scene } from './scene.ts'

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
])('if the %s loader leads the merge, a resent write does not return', (leader, loader) => {
  it.each<[string, (writer: SimulatedProcess) => Write]>([
    ['replaced by a value that has expired', () => ({ ...deletion, bytes: Buffer.from('revoked'), ttl: 300 })],
    ['deleted', () => deletion],
    ['taken', ({ replica }) => ({ ...deletion, expected: replica.table.read('token')?.version })],
  ])('after it was %s', (_, replacement) => {
    const scene = new WatchedScene({ others: ['a', 'b', 'c'], loader, latency: 1 })
    const { simulation } = scene
    const former = scene.loader()
    const [next, writer] = scene.others(former) as [SimulatedProcess, SimulatedProcess]
    scene.changed = () => {
      scene.changed = undefined
      for (const { name } of [next, writer]) simulation.links.block(former.name, name)
    }
    scene.put(writer.name, 'token', 'valid')
    scene.run(15_000)
    expect(scene.settlements).toEqual([writer.name])

    simulation.submit(writer, { kind: 'write', writes: [replacement(writer)] }, 'majority')
    scene.run(5000)
    const returned: string[] = []
    scene.changed = ({ name }, { entry }) => void (entry && returned.push(name))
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

it('a resent write that the next loader rejects has an unknown outcome, because a merge can keep it', () => {
  const scene = new WatchedScene({ others: ['a', 'b', 'c'], latency: 1 })
  const { simulation } = scene
  const former = scene.loader()
  const [next, writer] = scene.others(former) as [SimulatedProcess, SimulatedProcess]
  const lock = { ...deletion, key: 'lock', bytes: Buffer.from('lock'), ...ephemeralLifetime(former.replica.owner) }
  simulation.submit(former, { kind: 'write', writes: [lock] }, 'all')
  scene.run(1000)
  const fence = toFencingToken(former.replica.table.read('lock')?.version as Version)
  const write = (key: string): void =>
    void simulation.submit(
      writer,
      { kind: 'write', writes: [{ ...deletion, key, bytes: Buffer.from(key) }] },
      'majority',
      { fence },
    )

  // The writer is frozen until the other side has released the lock.
  scene.changed = () => {
    scene.changed = undefined
    for (const { name } of [next, writer]) simulation.links.block(former.name, name)
    simulation.pause(writer)
  }
  write('resent')
  scene.run(30_000)
  simulation.resume(writer)
  scene.run(15_000)
  write('late')
  scene.run(1000)

  expect(scene.refusals).toEqual([`${writer.name} ERR_NO_LOADER`, `${writer.name} ERR_LOCK_LOST`])
  expect(former.replica.table.read('resent')).toBeDefined()
})
