import { describe, expect, it } from 'vitest'
import type { VoterReplica } from '../../../../../src/engines/embedded/replication/raft/voter-replica.ts'
import { Scene } from '../scene.ts'

const members = ['a', 'b', 'c', 'd', 'e']
const seeds = [1, 2, 3, 4, 5]

function replicaOf(scene: Scene, name: string): VoterReplica {
  return scene.process(name).replica as VoterReplica
}

/**
 * Member `e` has lost its state twice. The process in between had a clock that was far ahead, and reached only `d`.
 * Its successor has recovered without `d`, with a lower number, and is still cut off from `d`.
 */
function withOutdatedMember(seed: number, durable: boolean): Scene {
  const scene = new Scene({ members, seed, durable, latency: 50 })
  const { simulation } = scene
  const { links } = simulation
  const ahead = replicaOf(scene, 'e').options.incarnation + 1e12

  simulation.kill(scene.process('e'))
  simulation.loseDisk('e')
  replicaOf(scene, 'd').members.learn([['e', ahead]])
  for (const name of members) if (name !== 'd') links.block('d', name)

  simulation.start('e')
  scene.run(30_000)
  expect(replicaOf(scene, 'e').recovered).toBe(true)
  expect(replicaOf(scene, 'a').members.incarnationOf('e')).toBeLessThan(ahead)

  // As after an election, whose votes carry all known incarnations.
  for (const name of ['a', 'b', 'c']) replicaOf(scene, name).members.learn([['e', ahead]])
  return scene
}

function expectWritable(scene: Scene): void {
  for (const { name } of scene.all) scene.put(name, `from ${name}`)
  scene.run(5000)
  expect([...scene.settlements].sort()).toEqual(scene.all.map(({ name }) => name).sort())
  scene.expectEqual()
}

describe.each([false, true])('a member whose dead predecessor had a higher incarnation (durable: %s)', (durable) => {
  it.each(seeds)('keeps up with the next leader (seed %i)', (seed) => {
    const scene = withOutdatedMember(seed, durable)
    scene.simulation.links.unblockAll()
    scene.simulation.kill(scene.loader())
    scene.run(30_000)
    expectWritable(scene)
  })

  it.each(seeds)('completes the majority for the current leader (seed %i)', (seed) => {
    const scene = withOutdatedMember(seed, durable)
    const loader = scene.loader()
    const follower = scene.others(loader).find(({ name }) => name < 'd')
    for (const name of [follower?.name as string, 'd']) scene.simulation.kill(scene.process(name))
    scene.run(30_000)
    expect(scene.loader().name).toBe(loader.name)
    expectWritable(scene)
  })

  it.each(seeds)('completes the majority in an election that it cannot win itself (seed %i)', (seed) => {
    const scene = withOutdatedMember(seed, durable)
    const { simulation } = scene
    const loader = scene.loader()
    simulation.links.block(loader.name, 'e')
    scene.put(loader.name, 'missed by e')
    while (scene.settlements.length === 0) scene.run(10)
    scene.settlements.length = 0

    for (const process of [loader, scene.process('d')]) simulation.kill(process)
    scene.run(30_000)
    expectWritable(scene)
  })

  it('does not use a new number until a majority knows it', () => {
    const scene = withOutdatedMember(1, durable)
    const { links } = scene.simulation
    const loader = scene.loader()
    const incarnation = (): number => replicaOf(scene, 'e').checkpoint().meta.incarnation
    const before = incarnation()

    for (const name of members) if (name !== loader.name && name !== 'e') links.block(name, 'e')
    scene.run(10_000)
    expect(incarnation()).toBe(before)

    links.unblockAll()
    scene.run(30_000)
    expect(incarnation()).toBe(replicaOf(scene, loader.name).members.incarnationOf('e'))
    expectWritable(scene)
  })
})

it('two successive replacements that overtake the same incarnation get different numbers', () => {
  const scene = new Scene({ members, latency: 5 })
  const { simulation } = scene
  const ahead = replicaOf(scene, 'e').options.incarnation + 1e12
  for (const name of members) replicaOf(scene, name).members.learn([['e', ahead]])

  const numbers = ['c', 'd'].map((reached) => {
    simulation.kill(scene.process('e'))
    simulation.links.unblockAll()
    for (const name of members) if (name !== reached) simulation.links.block(name, 'e')
    simulation.start('e')
    scene.run(5000)
    return replicaOf(scene, reached).members.incarnationOf('e')
  })

  expect(Math.min(...numbers)).toBeGreaterThan(ahead)
  expect(numbers[0]).not.toBe(numbers[1])
})
