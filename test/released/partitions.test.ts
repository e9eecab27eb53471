/**
 * The corrections to the merge rules. Each has a program whose result was wrong on a release, and one that relies on a
 * rule of that release and gets the same result on both versions.
 *
 * @module-tag long
 */
import { expect, it, vi } from 'vitest'
import * as current from '../../src/index.ts'
import type { Store } from '../../src/store/index.ts'
import { type PartitionOptions, startCluster } from '../../src/testing/cluster.ts'
import { type Build, describeRelease, requireReleased } from './build.ts'

const EVENTUALLY = { timeout: 40_000 }
const STORE = { name: 'app' }

type Version = Build & { readonly startCluster: typeof startCluster }

/** A cluster whose first node is the oldest, and leads the store. */
async function open(version: Version, size: number) {
  const cluster = await version.startCluster(size, { logger: version.silentLogger })
  const stores: Store[] = []
  for (const node of cluster.nodes) {
    stores.push(node.store(STORE))
    await stores.at(-1)?.put(node.name, 'joined', { durability: 'all' })
  }
  const [oldest, other] = cluster.nodes as [current.TsunagiNode, current.TsunagiNode]
  expect(other.store(STORE).status.loader).toBe(oldest.name)

  async function heal(): Promise<void> {
    await Promise.all(cluster.nodes.map((node) => node.store(STORE).put(node.name, 'merged')))
    await cluster.heal()
    const hasMerged = (store: Store) => cluster.nodes.every(({ name }) => store.peek(name) === 'merged')
    await vi.waitUntil(() => stores.every(hasMerged), EVENTUALLY)
  }
  return { cluster, oldest, other, heal, [Symbol.asyncDispose]: () => cluster.close() }
}

/** Both sides change a counter, and the cut-off node refreshes a session that the others have deleted. */
async function shop(version: Version, size: number) {
  await using scene = await open(version, size)
  const [alone, rest] = [scene.oldest.store(STORE), scene.other.store(STORE)]
  await alone.put('session', 'logged in', { durability: 'all' })

  scene.cluster.partition([scene.oldest])
  await Promise.all([rest.increment('sales', 50), rest.delete('session'), rest.put('order:1', 'tea')])
  await Promise.all([alone.increment('sales'), alone.put('session', 'refreshed'), alone.put('order:2', 'rice')])
  await scene.heal()
  return ['sales', 'session', 'order:1', 'order:2'].map((key) => rest.peek(key))
}

/** The cut-off host keeps billing a subscription that the others have canceled. Returns the tasks that still repeat. */
async function subscription(version: Version, hasCaller: boolean) {
  const runs: string[] = []
  class Plan extends version.Actor {
    override state = { isActive: false }
    readonly #repeat = version.defineTask(this, 'repeat', (key: string) => {
      runs.push(key)
      this.repeat(key)
    })

    setActive(isActive: boolean): void {
      this.state.isActive = isActive
      if (isActive) this.repeat('bill')
      else this.#repeat.cancel('bill')
    }

    repeat(key: string): void {
      this.#repeat.schedule(key, { key, delay: 100 })
    }
  }

  async function nextRuns(key: string): Promise<Set<string>> {
    runs.length = 0
    await expect.poll(() => runs.filter((it) => it === key).length, EVENTUALLY).toBeGreaterThan(3)
    return new Set(runs)
  }

  await using scene = await open(version, 3)
  const { cluster, oldest, other } = scene
  const plan = (node: current.TsunagiNode) => node.actor<Plan>('Plan', 'a', EVENTUALLY)
  await oldest.hostActors({ Plan }, { store: STORE, rebalance: false })
  await plan(oldest).setActive(true)
  for (const node of cluster.nodes.slice(1)) await node.hostActors({ Plan }, { store: STORE, rebalance: false })

  cluster.partition([oldest])
  await plan(other).setActive(false)
  if (hasCaller) await plan(oldest).repeat('remind')
  await nextRuns('bill')
  await scene.heal()

  // The cut-off instance may still be stopping during the first ticks.
  await plan(other).repeat('tick')
  await nextRuns('tick')
  return [...(await nextRuns('tick'))].filter((key) => key !== 'tick')
}

/** Two empty nodes join the oldest of three while it is cut off. Returns the counter that both sides have changed. */
async function scaleOut(version: Version, options: PartitionOptions) {
  await using scene = await open(version, 3)
  const { cluster } = scene
  const [alone, rest] = [scene.oldest.store(STORE), scene.other.store(STORE)]

  cluster.partition(cluster.nodes.slice(1), options)
  await Promise.all([rest.increment('sales', 50, EVENTUALLY), alone.increment('sales', 1, EVENTUALLY)])
  for (let i = 0; i < 2; i++) await (await cluster.add()).store(STORE).ready(EVENTUALLY)
  await scene.heal()
  return rest.peek('sales')
}

/** The older of two nodes is unreachable until the other has taken over. Returns the counter that both have changed. */
async function outage(version: Version, { isSuspended }: { readonly isSuspended: boolean }) {
  await using scene = await open(version, 2)
  const { cluster, oldest, other } = scene

  if (isSuspended) cluster.pause(oldest)
  cluster.partition([oldest], { silent: true })
  await other.store(STORE).increment('sales', 50, EVENTUALLY)
  cluster.resume(oldest)
  await oldest.store(STORE).increment('sales', 1, EVENTUALLY)
  await scene.heal()
  return other.store(STORE).peek('sales')
}

/** Returns a function that runs a program on a release and on today's source, and returns the results in that order. */
function compareWith(release: string, build: Build) {
  const released = () => ({ ...build, ...requireReleased('tsunagi/testing', release) }) as Version
  const today = { ...current, startCluster }
  return <T>(program: (version: Version) => Promise<T>) => Promise.all([program(released()), program(today)])
}

describeRelease('0.8.0', 'after a partition', (build) => {
  const onBoth = compareWith('0.8.0', build)
  // These programs spend their time waiting for leases to expire.
  const options = { concurrent: true, timeout: 90_000 }

  it('empty nodes no longer make a cut-off node win while its old connections are silent', options, async () => {
    expect(await onBoth((version) => scaleOut(version, { silent: true }))).toEqual([1, 50])
  })

  it('empty nodes still count once those connections have closed', options, async () => {
    expect(await onBoth((version) => scaleOut(version, { silent: false }))).toEqual([1, 1])
  })

  it('the older of two nodes no longer wins after it was suspended', options, async () => {
    expect(await onBoth((version) => outage(version, { isSuspended: true }))).toEqual([1, 50])
  })

  it('the older of two nodes still wins if it has only lost its network', options, async () => {
    expect(await onBoth((version) => outage(version, { isSuspended: false }))).toEqual([1, 1])
  })
})

describeRelease('0.7.0', 'after a partition', (build) => {
  const onBoth = compareWith('0.7.0', build)

  it('one node no longer undoes the writes and deletions of two', async () => {
    expect(await onBoth((version) => shop(version, 3))).toEqual([
      [1, 'refreshed', 'tea', 'rice'],
      [50, undefined, 'tea', 'rice'],
    ])
  })

  it('the older of two nodes still wins, and a write still beats a deletion', async () => {
    const expected = [1, 'refreshed', 'tea', 'rice']
    expect(await onBoth((version) => shop(version, 2))).toEqual([expected, expected])
  })

  it('a canceled task no longer returns from a host that had no callers', async () => {
    expect(await onBoth((version) => subscription(version, false))).toEqual([['bill'], []])
  })

  it('a task that a caller scheduled on the losing side is still kept', async () => {
    for (const tasks of await onBoth((version) => subscription(version, true))) expect(tasks).toContain('remind')
  })
})
