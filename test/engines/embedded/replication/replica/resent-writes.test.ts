import { describe, expect, it } from 'vitest'
import { ephemeralLifetime, type Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { TableChange } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { toFencingToken, type Version } from '../../../../../src/store/engine/version.ts'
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

describe.each([
  ['former', ['a', 'b']],
  ['new', undefined],
])('if the %s loader leads the merge', (leader, loader) => {
  const everywhere = (value: string | undefined): (string | undefined)[] => [value, value, value]
  const put = (key: string, expected?: Write['expected']): Write => ({
    ...deletion,
    key,
    bytes: Buffer.from('resent'),
    expected,
  })

  /** Only the former loader has the key `unseen`, and only the new one has deleted `revoked`. Both have `shared`. */
  function partition() {
    const scene = new Scene({ others: ['a', 'b', 'c'], loader, latency: 1 })
    const { simulation } = scene
    const former = scene.loader()
    const [next, writer] = scene.others(former) as [SimulatedProcess, SimulatedProcess]
    for (const key of ['shared', 'revoked']) scene.put(former.name, key)
    scene.run(1000)
    for (const { name } of [next, writer]) simulation.links.block(former.name, name)
    scene.put(former.name, 'unseen', 'acknowledged', 'local')
    simulation.submit(next, { kind: 'write', writes: [{ ...deletion, key: 'revoked' }] }, 'majority')
    scene.put(next.name, 'shared', 'replaced')
    scene.run(1)
    expect(scene.settlements).toEqual([former.name, former.name, former.name])

    return {
      scene,
      writer,
      versionOf: (key: string) => former.replica.table.read(key)?.version,
      /** Submits a request that reaches the former loader, whose reply is lost. The writer resends it after the failover. */
      submit(writes: Write[], fate: 'refused' | 'abandoned' | 'applied' = 'refused'): void {
        simulation.pause(writer)
        const [request, operation] = [writer.request + 1, { kind: 'write', writes } as const]
        const sent = { client: writer.client, request, floor: request, lease: undefined, fence: undefined, all: false }
        simulation.handle(former, (now) =>
          former.replica.receive(writer.name, { kind: 'submit', requests: [{ ...sent, operation }] }, now),
        )
        scene.run(15_000)
        expect(former.replica.table.outcome(writer.client, request)?.changed).toContain(true)
        simulation.resume(writer)
        simulation.submit(writer, operation, 'majority')
        if (fate === 'abandoned') writer.replica.requests.forget(request)
        scene.run(15_000)
        const outcome = next.replica.table.outcome(writer.client, request)
        expect(outcome?.changed).toEqual({ refused: [], abandoned: undefined, applied: [true] }[fate])
      },
      /** Heals the partition, and returns the key's value on each node. */
      heal(key: string): (string | undefined)[] {
        if (leader === 'new') simulation.pause(former)
        scene.run(10_000)
        simulation.links.unblockAll()
        if (leader === 'new') simulation.resume(former)
        scene.run(15_000)
        expect(scene.loader() === former).toBe(leader === 'former')
        return scene.all.map(({ replica }) => replica.table.read(key)).map((it) => it && `${Buffer.from(it.bytes)}`)
      },
    }
  }

  describe.each([
    ['is its latest', 0],
    ['is below its floor', 3],
  ])("and a client's refused request %s", (_, laterWrites) => {
    function refuse(key: string, writes: (versionOf: (key: string) => Version | undefined) => Write[]) {
      const { scene, writer, versionOf, submit, heal } = partition()
      submit(writes(versionOf))
      for (let i = 0; i < laterWrites; i++) {
        scene.put(writer.name, 'later')
        scene.run(100)
      }
      return heal(key)
    }

    it('a compare-and-set does not delete a key that the new loader never saw', () => {
      expect(refuse('unseen', (versionOf) => [put('unseen', versionOf('unseen'))])).toEqual(everywhere('resent'))
    })

    it('a batch does not delete a key that the new loader never saw', () => {
      const values = refuse('unseen', (versionOf) => [put('shared', versionOf('shared')), put('unseen')])
      expect(values).toEqual(everywhere('resent'))
    })

    it('a compare-and-set does not restore a key that the new loader has deleted', () => {
      expect(refuse('revoked', (versionOf) => [put('revoked', versionOf('revoked'))])).toEqual(everywhere(undefined))
    })
  })

  it.each([
    ['compare-and-set', true],
    ['plain write', false],
  ])('an abandoned %s does not delete a key that the new loader never saw', (_, isConditional) => {
    const { scene, writer, versionOf, submit, heal } = partition()
    submit([put('unseen', isConditional ? versionOf('unseen') : undefined)], 'abandoned')
    scene.put(writer.name, 'later')
    expect(heal('unseen')).toEqual(everywhere('resent'))
  })

  it('a write that replaced an unseen value does not return after the new loader has applied and deleted it', () => {
    const { scene, writer, submit, heal } = partition()
    submit([put('unseen')], 'applied')
    scene.simulation.submit(writer, { kind: 'write', writes: [{ ...deletion, key: 'unseen' }] }, 'majority')
    scene.run(100)
    scene.put(writer.name, 'later')
    expect(heal('unseen')).toEqual(everywhere(undefined))
  })
})
