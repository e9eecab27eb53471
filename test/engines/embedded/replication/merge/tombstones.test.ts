import { describe, expect, it } from 'vitest'
import { MergeHistory, Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { Scene } from '../scene.ts'

it('keeps up to 100,000 tombstones, and drops the oldest together', () => {
  const tombstones = new Tombstones()
  for (let i = 0; i < 100_000; i++) tombstones.add(`key ${i}`, new Version(1, 'a', i), true)
  tombstones.add('key 0', new Version(2, 'a', 1), true)
  expect(tombstones.get('key 1')?.version.sequence).toBe(1)
  tombstones.add('one more', new Version(2, 'a', 2), true)
  expect(tombstones.get('key 0')?.version.epoch).toBe(2)
  expect(tombstones.get('key 1')).toBeUndefined()
  expect(tombstones.get('key 10000')).toBeUndefined()
  expect(tombstones.get('key 10001')?.version.sequence).toBe(10_001)
})

it('a merge history keeps the latest 32 sides of partitions', () => {
  const history = new MergeHistory()
  const write = (loader: number): Version => new Version(1, `loader ${loader}`, 1)
  for (let loader = 0; loader < 33; loader++) history.add([{ epoch: 1, loader: `loader ${loader}`, sequence: 1 }])
  expect(history.isConflict(write(0), new Version(2, 'x', 1))).toBe(false)
  expect(history.isConflict(write(1), new Version(2, 'x', 1))).toBe(true)
})

describe('a discarded deletion is reported', () => {
  const deletion = { key: 'k', bytes: undefined, ttl: undefined, stale: 0, expected: undefined }
  const report = { key: 'k', discarded: undefined, kept: expect.objectContaining({ value: 'new' }) }
  const sentKinds = (scene: Scene): string[] => scene.sentMessages.map(({ kind }) => kind)

  /** Connects only the nodes within each group. Every node's name is one letter. */
  function regroup(scene: Scene, ...groups: string[]): void {
    const { links } = scene.simulation
    for (const { name: a } of scene.all) {
      for (const { name: b } of scene.all) {
        if (a >= b) continue
        if (groups.some((group) => group.includes(a) && group.includes(b))) links.unblock(a, b)
        else links.block(a, b)
      }
    }
  }

  function overflowLog(scene: Scene, name: string): void {
    for (let i = 0; i < 50; i++) scene.put(name, `filler ${name}`, `${i}`, 'local')
    scene.run(100)
  }

  /** Separates a and b from c and d. One node deletes the key and restarts, so only its partner has the tombstone. */
  function deletedOn(name: string): Scene {
    const scene = new Scene({ others: [...'abcd'], loader: [...'abcd'], logEntries: 20, latency: 1 })
    scene.put('a', 'k', 'old')
    scene.run(3000)
    regroup(scene, 'ab', 'cd')
    scene.run(10_000)
    scene.simulation.submit(scene.process(name), { kind: 'write', writes: [deletion] }, 'majority')
    overflowLog(scene, name)
    scene.simulation.kill(scene.process(name))
    scene.simulation.start(name)
    scene.run(15_000)
    return scene
  }

  const seeds = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]
  it.each(seeds)('and never defeats a write, with three sides and the loader option (seed %i)', (seed) => {
    const loader = [...'abcdeabcde'.slice(seed % 5, (seed % 5) + 5)]
    const scene = new Scene({ others: [...'abcde'], loader, seed })
    // A key spells out what a, c and e do with it: put, delete, both, or nothing.
    const plans = ['', 'p', 'd', 'pd']
    const keys = plans.flatMap((a) => plans.flatMap((c) => plans.map((e) => `${a},${c},${e}`)))
    for (const key of keys) scene.put('a', key, 'old')
    scene.run(3000)
    regroup(scene, 'ab', 'cd')
    scene.run(seed % 2 === 0 ? 15_000 : 0)
    for (const key of keys) {
      for (const [side, name] of [...'ace'].entries()) {
        for (const step of key.split(',')[side] as string) {
          if (step === 'p') scene.put(name, key, 'new')
          else
            scene.simulation.submit(scene.process(name), { kind: 'write', writes: [{ ...deletion, key }] }, 'majority')
        }
      }
    }
    scene.run(15_000)
    regroup(scene, 'ab', 'cd', ['abcd', 'abe', 'cde', 'bd', 'be', 'abcde'][(seed >> 1) % 6] as string)
    scene.run(15_000)
    regroup(scene, 'abcde')
    scene.run(30_000)

    scene.expectEqual()
    const written = keys.filter((key) => key.split(',').includes('p'))
    expect(written.filter((key) => scene.process('a').replica.table.read(key)?.value !== 'new')).toEqual([])
    expect(scene.conflicts).toContainEqual(expect.objectContaining({ ...report, key: 'p,d,' }))
  })

  it('when the value comes from a node whose side was merged through another node', () => {
    const scene = deletedOn('a')
    scene.put('c', 'k', 'new')
    scene.run(3000)
    regroup(scene, 'ad', 'cd')
    scene.run(15_000)
    scene.sentMessages.length = 0
    regroup(scene, 'acd')
    scene.run(15_000)
    expect(sentKinds(scene)).not.toContain('merge-request')
    expect(scene.conflicts).toEqual([])

    regroup(scene, 'bc')
    scene.run(15_000)
    expect(scene.conflicts).toEqual([report])
  })

  it('when the value comes from a follower that got a snapshot instead of the merge', () => {
    const scene = deletedOn('c')
    const { links } = scene.simulation
    // The link is only slow, so b stays a follower. Its window is full before the write.
    links.mute('a', 'b')
    for (let i = 0; i < 8; i++) scene.put('a', 'filler', 'x'.repeat(1024 * 1024), 'local')
    scene.run(100)
    scene.put('a', 'k', 'new', 'local')
    scene.put('c', 'merged')
    regroup(scene, 'ab', 'ac')
    while (scene.process('a').replica.table.read('merged') === undefined) scene.run(10)
    scene.run(100)
    overflowLog(scene, 'a')
    scene.sentMessages.length = 0
    links.unmuteAll()
    scene.run(1000)
    expect(sentKinds(scene)).toContain('snapshot-received')
    expect(scene.conflicts).toEqual([])

    regroup(scene, 'bd')
    scene.run(15_000)
    expect(scene.conflicts).toEqual([report])
  })
})

it('a merge history keeps equal vectors once, and different ones with the same sum apart', () => {
  const history = new MergeHistory()
  const term = (epoch: number, sequence: number) => ({ epoch, loader: 'a', sequence })
  history.add([term(1, 2), term(2, 3)])
  history.add([term(2, 3), term(1, 2)])
  history.add([term(1, 1), term(2, 4)])
  history.add([term(1, 1)])
  expect(history.beyond([])).toEqual([[term(1, 2), term(2, 3)], [term(1, 1), term(2, 4)], [term(1, 1)]])
})
