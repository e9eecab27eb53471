/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import type { OpenReplica } from '../../../../../src/engines/embedded/replication/open/open-replica.ts'
import { silentLogger } from '../../../../../src/index.ts'
import { NO_EXPIRY_MS } from '../../../../../src/store/engine/stored-entry.ts'
import { toFencingToken } from '../../../../../src/store/engine/version.ts'
import { type Store, storeInternals } from '../../../../../src/store/store.ts'
import { startCluster } from '../../../../../src/testing/cluster.ts'
import type { SimulationObserver, SimulationOptions } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

/** Starts a cluster that has the key, and returns its nodes with the oldest first. */
function start(count: number, key = 'k', options: Partial<Omit<SimulationOptions, 'members'>> = {}) {
  const scene = new Scene({ others: [...'abcdef'].slice(0, count), latency: 2, ...options })
  scene.put('a', key, 'old')
  scene.run(1000)
  const names = [scene.loader(), ...scene.others(scene.loader())].map(({ name }) => name)
  return { scene, names: names as [string, string, string, string, ...string[]] }
}

function cutOff(scene: Scene, ...side: string[]): void {
  for (const a of side)
    for (const { name } of scene.all) if (!side.includes(name)) scene.simulation.links.block(a, name)
  scene.run(10_000)
}

/** Unlike {@link cutOff}, this leaves the connections open. */
function silence(scene: Scene, name: string, durationMs = 10_000): void {
  for (const other of scene.others(scene.process(name))) {
    scene.simulation.links.mute(name, other.name)
    scene.simulation.links.mute(other.name, name)
  }
  scene.run(durationMs)
}

/** Starts empty nodes that join this node. They meet the other nodes soon afterward, unless the outage continues. */
function addNodes(scene: Scene, to: string, added: string[], outage: 'is over' | 'continues'): void {
  const others = scene.others(scene.process(to))
  for (const name of added) {
    for (const other of others) scene.simulation.links.block(name, other.name)
    scene.simulation.start(name)
  }
  scene.run(2000)
  if (outage === 'is over') scene.simulation.links.unblockAll()
  scene.run(8000)
}

function write(scene: Scene, name: string, key: string, text: string | undefined, ttl?: number): void {
  const writes = [{ key, bytes: text === undefined ? text : Buffer.from(text), ttl, stale: 0, expected: undefined }]
  scene.simulation.submit(scene.process(name), { kind: 'write', writes }, 'majority')
  scene.run(2000)
}

function healAndRead(scene: Scene, key = 'k'): unknown {
  scene.simulation.links.unmuteAll()
  scene.simulation.links.unblockAll()
  scene.run(20_000)
  scene.expectEqual()
  return scene.loader().replica.table.read(key)?.value
}

describe.each([
  ['the oldest', 0],
  ['another', 2],
] as const)('when %s of three nodes is cut off, its write', (_name, index) => {
  it.each([
    ['a plain key', 'k'],
    ["a key that looks like an actor's", 'tasks:1'],
    ['the longest key', 'é'.repeat(4096)],
  ])('loses to the deletion of %s, and is reported', (_what, key) => {
    const { scene, names } = start(3, key)
    cutOff(scene, names[index])
    write(scene, names[1], key, undefined)
    write(scene, names[index], key, 'alone')

    expect(healAndRead(scene, key)).toBeUndefined()
    const conflict = { key, discarded: expect.objectContaining({ value: 'alone' }), kept: undefined }
    expect(scene.conflicts).toContainEqual(conflict)
  })

  it('wins against an expiry', () => {
    const { scene, names } = start(3)
    cutOff(scene, names[index])
    write(scene, names[1], 'k', 'brief', 100)
    write(scene, names[index], 'k', 'alone')

    expect(healAndRead(scene)).toBe('alone')
  })

  it('wins against an eviction, which spares the size records', () => {
    const { scene, names } = start(3, 'k', { cache: { maxEntries: 2, maxBytes: 1e6, isExempt: () => false } })
    cutOff(scene, names[index])
    for (const key of ['x', 'y']) write(scene, names[1], key, 'larger')
    write(scene, names[1], 'x', undefined)
    for (const key of ['k', 'y']) write(scene, names[index], key, 'alone')

    expect([healAndRead(scene), healAndRead(scene, 'y')]).toEqual(['alone', 'larger'])
  })
})

describe("the remaining loader's value wins, and a deletion loses,", () => {
  it.each([
    ['between sides of equal size', 4, 2, undefined],
    ['with the loader option', 3, 1, [...'abc']],
  ])('%s', (_name, count, cut, loader) => {
    const { scene, names } = start(count, 'deleted', { loader })
    cutOff(scene, ...names.slice(0, cut))
    for (const name of [names[0], names[2]]) write(scene, name, 'k', name)
    write(scene, names[0], 'deleted', undefined)
    write(scene, names[2], 'deleted', 'written')

    expect([healAndRead(scene), healAndRead(scene, 'deleted')]).toEqual([names[0], 'written'])
  })
})

describe('empty nodes that join while old connections are silent', () => {
  it.each([
    ['the loader', 0, 10_000],
    ['a loader that has not dropped its followers yet', 0, 3000],
    ['a former follower', 2, 10_000],
  ] as const)('do not make the side of %s larger', (_name, index, outageMs) => {
    const { scene, names } = start(3)
    silence(scene, names[index], outageMs)
    addNodes(scene, names[index], ['x', 'y'], 'is over')
    write(scene, names[index], 'k', 'alone')
    write(scene, names[1], 'k', 'larger')

    expect(healAndRead(scene)).toBe('larger')
  })

  it.each([
    ['the loader', 0],
    ['a former follower', 2],
  ] as const)('count on the side of %s if they cannot reach the other side', (_name, index) => {
    const { scene, names } = start(3)
    silence(scene, names[index])
    write(scene, names[index], 'k', 'three')
    addNodes(scene, names[index], ['x', 'y'], 'continues')
    write(scene, names[1], 'k', 'two')

    expect(healAndRead(scene)).toBe('three')
  })

  it('count on a side that is not outnumbered', () => {
    const { scene, names } = start(2)
    silence(scene, names[0])
    addNodes(scene, names[1], ['x'], 'is over')
    write(scene, names[0], 'k', 'alone')
    write(scene, names[1], 'k', 'larger')

    expect(healAndRead(scene)).toBe('larger')
  })

  it('count once those connections have closed', () => {
    const { scene, names } = start(3)
    silence(scene, names[2])
    addNodes(scene, names[2], ['x', 'y'], 'is over')
    write(scene, names[2], 'k', 'three')
    write(scene, names[1], 'k', 'two')
    cutOff(scene, names[0], names[1])

    expect(healAndRead(scene)).toBe('three')
  })
})

it.each([
  ['is right', 0],
  ['was reset', -1_800_000_000_000],
])('the older of two nodes loses the tie after its machine was suspended, if its clock %s', (_name, shiftMs) => {
  const { scene, names } = start(2)
  const older = scene.process(names[0])
  scene.simulation.pause(older)
  silence(scene, older.name, 30_000)
  write(scene, names[1], 'k', 'awake')
  scene.simulation.setClock(older, shiftMs)
  scene.simulation.resume(older)
  scene.run(15_000)
  write(scene, older.name, 'k', 'suspended')

  expect(older.replica.table.read('k')?.value).toBe('suspended')
  expect(healAndRead(scene)).toBe('awake')
})

it.each([0, 7000])('a suspended node loses the tie if its peer disconnects %i ms after it resumes', (delayMs) => {
  let awaitsPeers = false
  const sources = () => ({ awaitsPeers: () => awaitsPeers, awaitsDirectories: () => false })
  const { scene, names } = start(2, 'k', { sources })
  const older = scene.process(names[0])
  scene.simulation.pause(older)
  silence(scene, older.name, 15_000)
  write(scene, names[1], 'k', 'awake')
  awaitsPeers = true
  scene.simulation.resume(older)
  scene.run(delayMs)
  cutOff(scene, older.name)
  expect(older.replica.acceptsWrites).toBe(false)
  awaitsPeers = false
  write(scene, older.name, 'k', 'suspended')

  expect(older.replica.table.read('k')?.value).toBe('suspended')
  expect(healAndRead(scene)).toBe('awake')
})

it.each([1, 2])('the older of two nodes wins the tie if it freezes only after losing its peer (%i times)', (count) => {
  const { scene, names } = start(2)
  const older = scene.process(names[0])
  silence(scene, names[1])
  write(scene, older.name, 'k', 'older')
  write(scene, names[1], 'k', 'cut off')
  for (let i = 0; i < count; i++) {
    scene.simulation.pause(older)
    scene.run(6000)
    scene.simulation.resume(older)
    scene.run(500)
  }
  scene.run(15_000)

  expect(healAndRead(scene)).toBe('older')
})

it('a suspended node still wins against a peer that has restarted empty', () => {
  const { scene, names } = start(2)
  const older = scene.process(names[0])
  scene.simulation.pause(older)
  cutOff(scene, older.name)
  scene.simulation.kill(scene.process(names[1]))
  scene.simulation.start(names[1])
  Object.assign(scene.process(names[1]).replica.options, { openedAt: scene.simulation.now })
  scene.run(10_000)
  write(scene, names[1], 'k', 'empty')
  scene.simulation.resume(older)
  scene.run(15_000)

  expect(healAndRead(scene)).toBe('old')
})

it('nodes that started empty do not win by their number', () => {
  const winners = [1, 2, 3, 4, 5, 6, 7, 8].map((seed) => {
    const { scene } = start(1, 'k', { seed })
    for (const name of 'bc') {
      scene.simulation.links.block('a', name)
      scene.simulation.start(name)
    }
    scene.run(10_000)
    write(scene, 'b', 'k', 'new')

    const winner = healAndRead(scene)
    expect(winner).toBe(scene.loader().name === 'a' ? 'old' : 'new')
    return winner
  })
  expect(winners).toContain('old')
})

it.each([1, 2, 3, 4, 5, 6])('the largest of three sides wins when all merge at once (seed %i)', (seed) => {
  const { scene, names } = start(6, 'k', { seed })
  cutOff(scene, names[0])
  cutOff(scene, names[1], names[2])
  write(scene, names[1], 'k', 'two')
  write(scene, names[3], 'k', 'three')

  expect(healAndRead(scene)).toBe('three')
})

it('size records appear in no count, listing or change', async () => {
  await using cluster = await startCluster(2, { logger: silentLogger })
  const stores = cluster.nodes.map((node) => node.store()) as [Store, Store]
  const changed: string[] = []
  for (const store of stores) await store.on('change', ({ key }) => changed.push(key)).ready()

  await stores[0].put('k', 1, { durability: 'all' })
  await stores[0].delete('k', { durability: 'all' })

  expect(changed).toEqual(['k', 'k', 'k', 'k'])
  for (const store of stores) {
    expect(store.status).toMatchObject({ size: 0, bytes: 0 })
    // Backups and all listings read these entries.
    expect([...storeInternals(store).core.table.entries()]).toEqual([])
  }
})

describe("a lock holder on the smaller side cannot overwrite the larger side's value", () => {
  function holdLock(scene: Scene, name: string): () => void {
    const process = scene.process(name)
    const value = { bytes: Buffer.from('alone'), ttl: undefined, stale: 0, expected: undefined }
    const lock = { ...value, key: 'lock', ttl: NO_EXPIRY_MS, stale: process.replica.owner }
    scene.simulation.submit(process, { kind: 'write', writes: [lock] }, 'majority')
    scene.run(1000)
    const fence = toFencingToken(process.replica.table.read('lock')?.version ?? expect.unreachable())
    const writes = [{ ...value, key: 'k' }]
    return () => scene.simulation.submit(process, { kind: 'write', writes }, 'majority', { fence })
  }

  it('during the merge', () => {
    const { scene, names } = start(3)
    for (let i = 0; i < 50; i++) scene.put(names[1], `filler${i}`)
    scene.run(1000)
    // After a broken connection, the loader would hold all conditional writes until it has the peer's data.
    silence(scene, names[0])
    write(scene, names[1], 'k', 'larger')
    const writeWithFence = holdLock(scene, names[0])
    writeWithFence()

    const applied = vi.spyOn(scene as SimulationObserver, 'applied').mockImplementation((_process, { operation }) => {
      if (operation.kind !== 'merge' || operation.discarded.length === 0) return
      applied.mockRestore()
      scene.simulation.at(0, writeWithFence)
    })

    expect(healAndRead(scene)).toBe('larger')
    expect(scene.refusals).toEqual([`${names[0]} ERR_LOCK_LOST`])
  })

  it('after the merge, even if its epoch is the higher one', () => {
    const { scene, names } = start(3)
    cutOff(scene, names[0])
    write(scene, names[1], 'k', 'larger')
    const { replica } = scene.process(names[0])
    ;(replica as OpenReplica).startTerm(100)
    const writeWithFence = holdLock(scene, names[0])

    healAndRead(scene)
    writeWithFence()
    expect(healAndRead(scene)).toBe('larger')
    expect(scene.refusals).toEqual([`${names[0]} ERR_LOCK_LOST`])
  })
})
