/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { packMessage } from '../../../../../src/engines/embedded/pack-message.ts'
import { FollowerComparison } from '../../../../../src/engines/embedded/replication/log/comparison.ts'
import type { Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { CompareStep, ReplicaMessage } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Scene } from '../scene.ts'

const KEYS = 300
const VALUE_BYTES = 1000
const names = ['a', 'b', 'c']
const value = Buffer.alloc(VALUE_BYTES)

type Setup = ConstructorParameters<typeof Scene>[0]

function write(scene: Scene, name: string, key: string, fields: Partial<Write> = {}): void {
  const writes = [{ key, bytes: value, ttl: undefined, stale: 0, expected: undefined, ...fields }]
  scene.simulation.submit(scene.process(name), { kind: 'write', writes }, 'local')
}

function filled(setup: Setup): Scene {
  const scene = new Scene({ loader: ['a'], compares: true, latency: 2, logEntries: 5, ...setup })
  for (let i = 0; i < KEYS; i++) write(scene, 'a', `k${i}`, { ttl: i < 5 ? 5000 : undefined })
  scene.run(2000)
  return scene
}

/** Overwrites, adds and deletes keys, and waits until the first five have expired. */
function change(scene: Scene): void {
  for (let i = 10; i < 15; i++) {
    write(scene, 'a', `k${i}`)
    write(scene, 'a', `new${i}`)
    write(scene, 'a', `k${i + 10}`, { bytes: undefined })
  }
  scene.run(8000)
}

function isolate({ simulation, all }: Scene, name: string): void {
  for (const other of all) if (other.name !== name) simulation.links.block(name, other.name)
}

/** Returns the bytes that the nodes sent to become equal again. */
function rejoin(scene: Scene, start = () => scene.simulation.links.unblockAll()): number {
  scene.sentMessages.length = 0
  scene.fullTransfers.length = 0
  start()
  scene.run(20_000)
  scene.expectEqual()
  return scene.sentMessages.reduce((bytes, message) => bytes + packMessage(message).length, 0)
}

function tamperWithSteps(change: (step: CompareStep) => CompareStep | undefined): Setup {
  const tamper = (message: ReplicaMessage): ReplicaMessage | undefined => {
    if (message.kind !== 'compare-reply') return message
    const step = change(message.step)
    return step && { ...message, step }
  }
  return { mutation: { tamper } }
}

const reasons = (scene: Scene) => scene.fullTransfers.map(({ reason }) => reason)

describe.each<[string, Setup]>([
  ['a node without members', { others: names, loader: names }],
  ['a member', { members: names }],
  ['a node outside the members', { members: ['a', 'b'], others: ['c'] }],
])('%s', (_, setup) => {
  it.each([false, true])('receives only the differences after a partition (directory: %s)', (durable) => {
    const scene = filled({ ...setup, durable })
    isolate(scene, 'c')
    change(scene)

    expect(rejoin(scene)).toBeLessThan((KEYS * VALUE_BYTES) / 10)
    expect(scene.process('c').replica.table.size).toBe(KEYS - 5)
    expect(scene.fullTransfers).toEqual([])
  })

  it('receives everything if it restarts without data', () => {
    const scene = filled(setup)
    scene.simulation.kill(scene.process('c'))

    rejoin(scene, () => scene.simulation.start('c'))

    expect(scene.fullTransfers).toEqual([{ peer: 'c', reason: undefined }])
  })

  it.each<[string, string, (step: CompareStep) => CompareStep]>([
    ['a checksum differs', 'checksum', (step) => (step.kind === 'selected' ? { ...step, checksum: 1 } : step)],
    [
      'a step is out of order',
      'interrupted',
      (step) => (step.kind === 'sketch' ? { kind: 'selected', checksum: 1 } : step),
    ],
    [
      'a sketch has the wrong size',
      'interrupted',
      (step) => (step.kind === 'sketch' ? { ...step, words: Int32Array.of(1) } : step),
    ],
    [
      'no sketch can be decoded',
      'different',
      (step) => (step.kind === 'sketch' ? { ...step, words: step.words.fill(1) } : step),
    ],
  ])('receives everything if %s', (_title, reason, tamper) => {
    const scene = filled({ ...setup, ...tamperWithSteps(tamper) })
    isolate(scene, 'c')
    change(scene)

    rejoin(scene)

    expect(new Set(reasons(scene))).toEqual(new Set([reason]))
  })
})

it.each<[string, Setup]>([
  ['without members', { others: names }],
  ['with members', { members: names }],
])('a node that restarts from its directory receives only the differences, %s', (_, setup) => {
  const scene = filled({ ...setup, durable: true })
  const { simulation } = scene
  const { replica } = scene.process('c')
  simulation.handle(scene.process('c'), (now) => replica.saveSnapshot(now))
  scene.run(500)
  simulation.kill(scene.process('c'))
  change(scene)

  expect(rejoin(scene, () => simulation.start('c'))).toBeLessThan((KEYS * VALUE_BYTES) / 10)
  expect(scene.fullTransfers).toEqual([])
})

it('a node receives everything if more than a quarter of the data differs', () => {
  const scene = filled({ members: names })
  isolate(scene, 'c')
  for (let i = 0; i < 10; i++) write(scene, 'a', `k${i}`, { bytes: Buffer.alloc(150_000) })
  scene.run(3000)

  rejoin(scene)

  expect(reasons(scene)).toEqual(['different'])
})

it('a cache that yields keeps no value of its own history, although its table is as large', () => {
  const cache = { maxEntries: 1000, maxBytes: Number.POSITIVE_INFINITY, isExempt: () => false }
  const scene = filled({ others: names, loader: undefined, cache, absent: ['b', 'c'] })
  isolate(scene, 'c')
  scene.simulation.founding.reset()
  scene.simulation.start('c')
  scene.run(5000)
  for (let i = 0; i < KEYS; i++) write(scene, 'c', `k${i}`, { bytes: Buffer.alloc(VALUE_BYTES, 1) })
  scene.run(2000)

  rejoin(scene)

  expect([scene.yields, reasons(scene)]).toEqual([['c'], ['unrelated']])
  expect(scene.process('c').replica.table.read('k9')?.bytes[0]).toBe(0)
})

it('a comparison that takes longer than the lease is not restarted', { tags: ['long'] }, () => {
  const scene = filled({ others: names, loader: names })
  for (let first = 0; first < 40_000; first += 1000) {
    const fields = { bytes: Buffer.from('v'), ttl: undefined, stale: 0, expected: undefined }
    const writes = Array.from({ length: 1000 }, (_, i) => ({ key: `small${first + i}`, ...fields }))
    scene.simulation.submit(scene.process('a'), { kind: 'write', writes }, 'local')
    scene.run(50)
  }
  isolate(scene, 'c')
  change(scene)
  scene.sentMessages.length = 0

  scene.simulation.links.unblockAll()
  scene.run(100_000)

  const steps = scene.sentMessages.flatMap((message) => (message.kind === 'compare' ? message.step.kind : []))
  expect(steps.filter((kind) => kind === 'start')).toHaveLength(1)
  expect(steps.filter((kind) => kind === 'alive').length).toBeGreaterThan(20)
  expect(scene.process('c').replica.status.ready).toBe(true)
})

it("a member that restarts from its directory within the leader's term is not ready before it has caught up", () => {
  const scene = filled({ members: names, durable: true })
  const { simulation } = scene
  simulation.handle(scene.process('c'), (now) => scene.process('c').replica.saveSnapshot(now))
  scene.run(500)
  simulation.kill(scene.process('c'))
  change(scene)

  const { replica } = simulation.start('c')
  for (let ms = 0; ms < 10_000 && !replica.status.ready; ms++) scene.run(1)

  expect(replica.status.ready).toBe(true)
  expect(replica.table.size).toBe(KEYS - 5)
})

it("a comparison is void once the follower's table has changed", () => {
  const scene = filled({ members: names })
  const { replica } = scene.process('c')
  const start = { kind: 'start', vector: replica.table.vector.copy(), seed: 1 } as const
  const comparison = new FollowerComparison(replica, 'a', 1, start, false)
  expect(comparison.isVoid).toBe(false)

  write(scene, 'a', 'later')
  scene.run(1000)

  expect(comparison.isVoid).toBe(true)
})

it('a snapshot that is open while differences are applied keeps its entries', () => {
  const scene = filled({ members: names })
  const { table } = scene.process('c').replica
  const before = table.values()
  const snapshot = table.snapshot()
  isolate(scene, 'c')
  change(scene)

  rejoin(scene)

  const entries: typeof before = []
  while (!snapshot.done) entries.push(...snapshot.next(KEYS, Number.POSITIVE_INFINITY))
  const label = ({ key, version }: (typeof before)[number]): string => `${key} ${version}`
  expect(entries.map(label).sort()).toEqual(before.map(label).sort())
  expect(scene.fullTransfers).toEqual([])
})
