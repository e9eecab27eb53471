/**
 * The corrections to the merge rules. Each has a program whose result was wrong on 0.7.0, and one that relies on a rule
 * of 0.7.0 and gets the same result on both versions.
 *
 * @module-tag long
 */
import { expect, it } from 'vitest'
import * as current from '../../src/index.ts'
import type { Store } from '../../src/store/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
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
    await expect.poll(() => stores.every(hasMerged), EVENTUALLY).toBe(true)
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

describeRelease('0.7.0', 'after a partition', (build) => {
  const released = () => ({ ...build, ...requireReleased('tsunagi/testing', '0.7.0') }) as Version
  const today = { ...current, startCluster }
  const onBoth = <T>(program: (version: Version) => Promise<T>) => Promise.all([program(released()), program(today)])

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
