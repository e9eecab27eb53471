import { describe, expect, it } from 'vitest'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import { Random } from '../../../support/random.ts'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
import { Scene } from './scene.ts'

const three = ['a', 'b', 'c']

/** Also mirrors the table of the non-member `x` from its change events. */
class MirrorScene extends Scene {
  readonly mirror = new Map<string, unknown>()

  override change({ name }: SimulatedProcess, { key, entry }: TableChange): void {
    if (name !== 'x') return
    if (entry === undefined) this.mirror.delete(key)
    else this.mirror.set(key, entry.value)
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
  return new Map(replica.table.values().map(({ key, value }) => [key, value]))
}

/** Makes the leaders behave like those before 0.6.0. */
const withoutAnnouncements = {
  tamper: (message: ReplicaMessage) =>
    message.kind === 'recover-reply' && message.incarnation === 0 ? undefined : message,
}

describe.each([[['a']], [three]])('after the members %j have lost their data, a non-member', (members) => {
  const setup = { members, others: ['x'], loader: ['a'], compares: true, latency: 2, logEntries: 20 }

  describe.each([
    ['the same term', false],
    ['a later term', true],
  ])('that returns in %s', (_, isLater) => {
    it.each([
      ['shorter', 3],
      ['equally long', 10],
      ['longer', 15],
      ['trimmed', 60],
    ])('replaces its values and reports the changes if the new log is %s', (_length, count) => {
      const scene = new MirrorScene(setup)
      fill(scene, 'old', 10)
      const before = scene.process('x').replica.table.lastApplied
      isolate(scene)
      restart(scene, members)
      fill(scene, 'new', count)
      const loader = scene.loader()
      if (isLater) scene.simulation.handle(loader, () => loader.replica.startTerm(before.epoch))
      scene.run(5000)

      reconnect(scene)
      scene.put('x', 'own')
      scene.run(1000)

      expect(valuesOf(scene.process('x'))).toEqual(valuesOf(loader))
      expect(scene.mirror).toEqual(valuesOf(loader))
      expect(scene.settlements.at(-1)).toBe('x')
      expect(loader.replica.leaderTerm.epoch).toBeGreaterThan(before.epoch)
    })
  })

  it('does not compare its table, although every client that it knows has written again', () => {
    const scene = new Scene({ ...setup, others: ['w', 'x'] })
    fill(scene, 'old', 10, 'w')
    isolate(scene)
    restart(scene, members)
    fill(scene, 'new', 60, 'w')
    scene.fullTransfers.length = 0

    reconnect(scene)

    expect(valuesOf(scene.process('x'))).toEqual(valuesOf(scene.loader()))
    expect(scene.fullTransfers).toMatchObject([{ peer: 'x', reason: 'unrelated' }])
  })

  it('notices the reused term of a leader before 0.6.0', () => {
    const scene = new Scene({ ...setup, mutation: withoutAnnouncements })
    fill(scene, 'old', 10)
    isolate(scene)
    restart(scene, members)
    fill(scene, 'new', 10)

    reconnect(scene)

    expect(valuesOf(scene.process('x'))).toEqual(valuesOf(scene.loader()))
  })

  it('that has had no announcement is recognized by one unknown client', () => {
    const scene = new Scene({ ...setup, others: ['w', 'x'], mutation: withoutAnnouncements })
    fill(scene, 'old', 10, 'w')
    fill(scene, 'old', 1, 'a')
    isolate(scene)
    restart(scene, members)
    fill(scene, 'new', 60, 'w')
    const loader = scene.loader()
    scene.simulation.handle(loader, () => loader.replica.startTerm(10))
    scene.run(5000)
    scene.fullTransfers.length = 0

    reconnect(scene)

    expect(scene.fullTransfers).toMatchObject([{ peer: 'x', reason: 'unrelated' }])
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
  expect(replica.ready).toBe(false)

  scene.simulation.links.unblockAll()
  for (let ms = 0; ms < 20_000 && !replica.ready; ms++) scene.run(1)

  expect(replica.ready).toBe(true)
  expect(replica.table.size).toBe(15)
})

it('all nodes converge in random schedules in which any number of members lose their data', { tags: ['long'] }, () => {
  for (let seed = 1; seed <= 100; seed++) {
    const random = new Random(seed)
    const members = ['a', 'b', 'c', 'd', 'e'].slice(0, 1 + random.below(5))
    const logEntries = random.chance(0.5) ? 5 : 100
    const scene = new MirrorScene({ seed, members, others: ['w', 'x'], compares: random.chance(0.5), logEntries })
    for (let round = 0; round < 5; round++) {
      fill(scene, `round ${round}`, random.below(12), 'w')
      if (random.chance(0.6)) isolate(scene)
      else reconnect(scene)
      const share = random.chance(0.5) ? 1 : 0.5
      const restarted = members.filter(() => random.chance(share))
      restart(scene, restarted)
    }
    fill(scene, 'last', random.below(12), 'w')

    reconnect(scene)

    const expected = valuesOf(scene.loader())
    for (const process of scene.all) expect(valuesOf(process), `${process.name}, seed ${seed}`).toEqual(expected)
    expect(scene.mirror, `seed ${seed}`).toEqual(expected)
  }
})
