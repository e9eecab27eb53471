import { describe, expect, it } from 'vitest'
import type { Saved } from '../../../../src/engines/embedded/replication/log/actions.ts'
import { Scene } from './scene.ts'

const members = ['a', 'b', 'c']
const keys = ['k1', 'k2', 'k3', 'k4']

/** Members that have all stored `keys`, and then lost power. `dropped`: the entries that each one's repair drops. */
function afterPowerLoss(dropped: Readonly<Record<string, number>>, seed = 1): Scene {
  const pending = new Map(Object.entries(dropped))
  const load = (saved: Saved | undefined, name: string): Saved | undefined => {
    const count = pending.get(name)
    if (saved === undefined || count === undefined) return saved
    pending.delete(name)
    const meta = { ...saved.meta, incarnation: 0, recovered: false }
    return { ...saved, meta, entries: saved.entries.slice(0, Math.max(0, saved.entries.length - count)) }
  }

  const scene = new Scene({ members, durable: true, seed, mutation: { load } })
  for (const key of keys) scene.put('a', key, key, 'all')
  scene.run(10_000)
  expect(scene.settlements).toHaveLength(keys.length)

  for (const process of scene.all) scene.simulation.kill(process)
  return scene
}

function start(scene: Scene, ...names: string[]): void {
  for (const name of names) scene.simulation.start(name)
  scene.run(30_000)
}

function expectAllKeys(scene: Scene): void {
  scene.expectEqual()
  for (const { replica } of scene.all) {
    expect(replica.ready).toBe(true)
    expect(Array.from(replica.table.entries(), ([key]) => key).sort()).toEqual(keys)
  }
}

describe('a member with a truncated log', () => {
  it('does not complete a majority until it has caught up', () => {
    const scene = afterPowerLoss({ a: 2 })

    start(scene, 'a', 'b')
    expect(scene.loader()).toBeUndefined()
    expect(scene.process('a').replica.role).toBe('recovering')

    start(scene, 'c')
    expectAllKeys(scene)

    scene.simulation.kill(scene.process('c'))
    scene.run(30_000)
    expect(scene.loader()).toBeDefined()
  })

  it.each([
    { a: 3, b: 2, c: 0 },
    { a: 3, b: 0, c: 2 },
    { a: 0, b: 2, c: 3 },
    { a: 100, b: 100, c: 0 },
  ])('lets the longest log win if all logs are damaged, and lack %o entries', (dropped) => {
    for (let seed = 1; seed <= 5; seed++) {
      const scene = afterPowerLoss(dropped, seed)
      start(scene, ...members)
      expectAllKeys(scene)
    }
  })
})
