/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import type { CacheLimits } from '../../../../src/engines/embedded/replication/log/eviction.ts'
import type { TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
import { Scene } from './scene.ts'

const three = ['a', 'b', 'c']
const CACHE: CacheLimits = { maxEntries: 1000, maxBytes: 1 << 20, isExempt: () => false }

/** Also mirrors the table of the non-member `x` from its change events. */
class MirrorScene extends Scene {
  readonly mirror = new Map<string, unknown>()

  override change({ name }: SimulatedProcess, { key, entry }: TableChange): void {
    if (name !== 'x') return
    if (entry === undefined) this.mirror.delete(key)
    else this.mirror.set(key, String(entry.bytes))
  }
}

function fill(scene: Scene, text: string, count: number, writer = scene.loader().name): void {
  for (let i = 0; i < count; i++) {
    scene.put(writer, `k${i}`, text)
    scene.run(20)
  }
  scene.run(1000)
}

function isolate({ all, simulation }: Scene): void {
  for (const { name } of all) if (name !== 'x') simulation.links.block('x', name)
}

function restart(scene: Scene, names: readonly string[]): void {
  for (const name of names) scene.simulation.kill(scene.process(name))
  for (const name of names) scene.simulation.start(name)
  scene.run(20_000)
}

function reconnect(scene: Scene): void {
  scene.simulation.links.unblockAll()
  scene.run(20_000)
}

function valuesOf({ replica }: SimulatedProcess): Map<string, unknown> {
  return new Map(replica.table.values().map(({ key, bytes }) => [key, String(bytes)]))
}

describe.each([[['a']], [three]])('after the members %j have founded a store again, a non-member', (members) => {
  function foundAgain(count: number, cache?: CacheLimits): MirrorScene {
    const scene = new MirrorScene({ members, others: ['x'], compares: true, latency: 2, logEntries: 20, cache })
    fill(scene, 'old', 10)
    isolate(scene)
    scene.simulation.founding.reset()
    restart(scene, members)
    fill(scene, 'new', count)
    reconnect(scene)
    return scene
  }

  it.each([
    ['shorter', 3],
    ['equally long', 10],
    ['longer', 15],
    ['trimmed', 60],
  ])('replaces the values of a cache, and reports the changes, if the new log is %s', (_length, count) => {
    const scene = foundAgain(count, CACHE)
    scene.put('x', 'own')
    scene.run(1000)

    const expected = valuesOf(scene.loader())
    expect([expected.size, expected.get('k0')]).toEqual([count + 1, 'new'])
    expect(valuesOf(scene.process('x'))).toEqual(expected)
    expect(scene.mirror).toEqual(expected)
  })

  it('keeps the values of any other store, and says why it is not ready', () => {
    const scene = foundAgain(15)
    const { replica } = scene.process('x')

    expect([...scene.mirror.values()]).toEqual(new Array(10).fill('old'))
    expect(replica.status.ready).toBe(false)
    expect(replica.lineage.split).toContain('has returned without its data')
    expect(scene.loader().replica.table.size).toBe(15)
  })
})

describe('a non-member keeps its copy', () => {
  const snapshotsTo = (scene: Scene): string[] => scene.fullTransfers.map(({ peer }) => peer)

  it.each([
    ['all members restart from their directories', three, true],
    ['a minority restarts without data', ['a'], false],
  ])('if %s while it is away', (_, restarted, durable) => {
    const scene = new Scene({ members: three, others: ['x'], compares: true, latency: 2, durable })
    fill(scene, 'old', 10)
    isolate(scene)
    restart(scene, restarted)

    reconnect(scene)

    scene.expectEqual()
    expect(snapshotsTo(scene)).not.toContain('x')
  })

  it('if the members restart without data one by one', () => {
    const scene = new Scene({ members: three, others: ['x'], compares: true, latency: 2 })
    fill(scene, 'old', 10)

    for (const name of ['c', 'b', 'a', 'b', 'c']) restart(scene, [name])

    scene.expectEqual()
    expect(snapshotsTo(scene)).not.toContain('x')
  })
})

it.each([
  ['member', { members: ['a', 'b', 'x'] }],
  ['non-member', { members: ['a'], others: ['x'] }],
])('a %s that reconnects within the same term is not ready before it has caught up', (_, setup) => {
  const scene = new Scene({ ...setup, loader: ['a'], latency: 2 })
  fill(scene, 'old', 10)
  const { replica } = scene.process('x')
  isolate(scene)
  scene.run(8000)
  fill(scene, 'new', 15)
  expect(replica.status.ready).toBe(false)

  scene.simulation.links.unblockAll()
  for (let ms = 0; ms < 20_000 && !replica.status.ready; ms++) scene.run(1)

  expect(replica.status.ready).toBe(true)
  expect(replica.table.size).toBe(15)
})
