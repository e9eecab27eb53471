/** @module-tag long */
import { fileURLToPath } from 'node:url'
import { describe, expect, it, vi } from 'vitest'
import { type Footprint, MemoryGauge } from '../../../src/engines/embedded/memory-gauge.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import type { Store } from '../../../src/store/index.ts'
import { startNodeProcess } from '../../support/child.ts'
import { Cluster } from '../../support/cluster.ts'
import type { OsProcess } from '../../support/os-process.ts'
import { listKeys, Scene } from './replication/scene.ts'

const SMALL_HEAP = fileURLToPath(new URL('./small-heap.mjs', import.meta.url))
const MiB = 2 ** 20
const WAIT = { timeout: 60_000 }
const BATCH_KEYS = 250

async function startFollower(cluster: Cluster, loader: TsunagiNode, heapMiB: number): Promise<OsProcess> {
  const args = [SMALL_HEAP, 'small@127.0.0.1', String(cluster.epmdPort), loader.name]
  const follower = startNodeProcess([`--max-old-space-size=${heapMiB}`, ...args])
  await follower.waitForOutput(/^ready/, WAIT)
  return follower
}

function batchKeys(batch: number): string[] {
  return Array.from({ length: BATCH_KEYS }, (_, i) => `key${batch * BATCH_KEYS + i}`)
}

async function putBatch(store: Store, batch: number, value: string): Promise<void> {
  await store.putMany(
    batchKeys(batch).map((key) => [key, value]),
    { ...WAIT, durability: 'all' },
  )
}

describe('a follower with a small heap', { timeout: 180_000 }, () => {
  it('copies a store that is larger than its heap', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    for (let batch = 0; batch < 100; batch++) await putBatch(node.store(), batch, 'x'.repeat(4000))

    await using follower = await startFollower(cluster, node, 64)

    expect(follower.output).toContain('ready with 25000 keys')
  })

  it('warns, then stops the store from growing instead of crashing, until keys are deleted', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const store = node.store()
    const value = 'x'.repeat(100)
    await store.increment('counter')
    await using follower = await startFollower(cluster, node, 48)

    let batches = 0
    const fill = async (): Promise<void> => {
      for (; batches < 1000; batches++) await putBatch(store, batches, value)
    }
    const message = expect.stringMatching(/small@127\.0\.0\.1 uses \d+% of its 48 MiB heap limit/)
    await expect(fill()).rejects.toMatchObject({ code: 'ERR_LIMIT', message })
    expect(store.status.full).toEqual(message)
    await follower.waitForOutput(/^error: .* is full/, WAIT)
    expect(follower.output.join('\n')).toMatch(/^warn: .* will reject writes.*^error: /ms)

    await store.put('key0', 'y'.repeat(100))
    await store.increment('counter', 1000)
    expect(await store.lock('lock', () => 'held')).toBe('held')

    // Tombstones take most of the room that these small values free.
    for (let batch = 0; batch < batches * 0.75; batch++) await store.deleteMany(batchKeys(batch), WAIT)
    await vi.waitFor(() => expect(store.status.full).toBeUndefined(), WAIT)
    await store.put('new', value, { durability: 'all' })
    expect(follower.exit).toBeUndefined()
  })
})

describe('the loader of a full store', () => {
  function fullScene(options: ConstructorParameters<typeof Scene>[0] = {}) {
    const scene = new Scene({ others: ['a', 'b'], ...options })
    const follower = scene.others(scene.loader())[0]?.name as string
    scene.put(follower, 'old', 'x'.repeat(100))
    scene.run(2000)
    scene.loader().replica.full = 'full'
    return { scene, follower }
  }

  it.each<[string, boolean, Record<string, number | undefined>]>([
    ['a new key', false, { new: 1 }],
    ['a larger value', false, { old: 101 }],
    ['a value of the same size', true, { old: 100 }],
    ['a deletion', true, { old: undefined }],
    ['a batch that replaces one key with another', true, { old: undefined, new: 100 }],
    ["a service's state", true, { '\0service\0queues\0job': 1000 }],
  ])('decides whether a follower may write %s: %s', (_, isAccepted, sizes) => {
    const { scene, follower } = fullScene()
    const writes = Object.entries(sizes).map(([key, size]) => {
      const bytes = size === undefined ? undefined : Buffer.alloc(size)
      return { key, bytes, ttl: undefined, stale: 0, expected: undefined }
    })

    scene.simulation.submit(scene.process(follower), { kind: 'write', writes }, 'majority')
    scene.run(2000)

    expect(scene.refusals).toEqual(isAccepted ? [] : [`${follower} ERR_LIMIT`])
    expect(scene.settlements).toHaveLength(isAccepted ? 2 : 1)
  })

  it('accepts new keys for a cache that evicts others to make room', () => {
    const cache = { maxEntries: 1, maxBytes: Number.POSITIVE_INFINITY, isExempt: () => false }
    const { scene, follower } = fullScene({ cache })

    scene.put(follower, 'new')
    scene.run(2000)

    expect(listKeys(scene.loader())).toEqual(['new'])
  })
})

describe('the memory gauge', () => {
  function createGauge(memoryMiB = 10_000) {
    const heap = { usedMiB: 0, rssMiB: 0, collect: (): void => {} }
    const gauge = new MemoryGauge({
      heapLimitBytes: () => 100 * MiB,
      heapUsedBytes: () => heap.usedMiB * MiB,
      rssBytes: () => heap.rssMiB * MiB,
      memoryLimitBytes: () => memoryMiB * MiB,
      afterCollection: (callback) => {
        heap.collect = callback
      },
    })
    return { gauge, heap }
  }

  const storeOf = (entries: number, bytes = 0): Footprint => ({ entries, bytes, isLoading: false })

  it('counts the application and all stores, but not garbage', () => {
    const { gauge, heap } = createGauge()
    let second = storeOf(0)
    gauge.add(() => storeOf(70_000))
    gauge.add(() => second)
    heap.usedMiB = 40
    heap.collect()

    heap.usedMiB = 95
    expect(gauge.usage().share).toBeCloseTo(0.4)

    second = storeOf(70_000)
    expect(gauge.usage().share).toBeCloseTo(0.6)
  })

  it('does not double-count data that was being loaded during a collection', () => {
    const { gauge, heap } = createGauge()
    let store = { ...storeOf(0), isLoading: true }
    gauge.add(() => store)
    heap.usedMiB = 40
    heap.collect()

    store = storeOf(140_000)
    heap.usedMiB = 95

    expect(gauge.usage().share).toBeCloseTo(0.4)
  })

  it('does not blame a small store for a full heap', () => {
    const { gauge, heap } = createGauge()
    gauge.add(() => storeOf(1000))
    heap.usedMiB = 90
    heap.collect()

    expect(gauge.usage().share).toBeLessThan(0.01)
  })

  it('counts the whole process once the stores are large, but not memory that deletions have freed', () => {
    const { gauge, heap } = createGauge(1000)
    let store = storeOf(0)
    gauge.add(() => store)
    const percentAt = ([storeMiB, rssMiB]) => {
      store = storeOf(0, storeMiB * MiB)
      heap.rssMiB = rssMiB
      return Math.round(gauge.usage().share * 100)
    }

    const steps = [
      [50, 450],
      [300, 700],
      [200, 700], // The allocator keeps the deleted values' memory,
      [200, 650], // returns some of it,
      [250, 650], // and reuses the rest.
      [250, 800],
    ]
    expect(steps.map(percentAt)).toEqual([5, 70, 60, 60, 65, 80])
  })

  it('compares values outside the heap with the memory of the container', () => {
    const { gauge } = createGauge(1000)
    gauge.add(() => storeOf(800, 800 * MiB))

    expect(gauge.usage()).toEqual({ resource: 'memory', share: expect.closeTo(0.8), limitBytes: 1000 * MiB })
  })
})
