/** @module-tag long */
import { setImmediate, setTimeout } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { Store, Values } from '../../../src/store/index.ts'
import type { TestCluster } from '../../../src/testing/cluster.ts'
import { Random } from '../../support/random.ts'
import { seed } from '../../support/seed.ts'
import { describeEveryEngine, type OpenStores } from '../every-engine.ts'
import { DELETIONS } from '../stores.ts'

/** Clusters per engine and event. Raise it for manual runs. */
const ROUNDS = Number(process.env.TSUNAGI_INVALIDATION_ROUNDS ?? 2)
const RACES_PER_ROUND = 40
const STRICT = { consistent: 'strict', timeout: 60_000 } as const

const EVENTS = Object.entries<(cluster: TestCluster<3>, node: TsunagiNode, store: Store) => unknown>({
  stays: () => {},
  'closes its store': (_cluster, _node, store) => store.close(),
  leaves: (_cluster, node) => node.leave(),
  crashes: (cluster, node) => cluster.stop(node),
  'hangs and crashes': async (cluster, node) => {
    cluster.pause(node)
    await setTimeout(50)
    await cluster.stop(node)
  },
  'hangs and resumes': async (cluster, node, { name }) => {
    cluster.pause(node)
    const other = cluster.nodes.find((it) => it !== node) as TsunagiNode
    await other.store({ name }).put('after the failover', 1, { timeout: 60_000 })
    cluster.resume(node)
  },
})

async function jitter(random: Random): Promise<void> {
  for (let turns = random.below(random.pick([1, 4, 30])); turns > 0; turns--) await setImmediate()
}

/**
 * The model of a cached row. Its source has a revision, and each change of the source is followed by a deletion. Every
 * read must get a value, which is at least the revision whose deletion had been acknowledged when the read began.
 */
class CachedRow {
  readonly violations: string[] = []
  readonly computing = deferred()
  readonly #caches: readonly Values[]
  readonly #random: Random
  readonly #start: Promise<void>
  #revision = 0
  #invalidated = { revision: 0, by: '' }

  constructor(caches: readonly Values[], random: Random, start: Promise<void>) {
    this.#caches = caches
    this.#random = random
    this.#start = start
  }

  async race(): Promise<void> {
    const reads = [this.#read(this.#random.pick(this.#caches))]
    await this.#start
    for (let changes = 1 + this.#random.below(3); changes > 0; changes--) {
      await jitter(this.#random)
      const [revision, [by, remove]] = [++this.#revision, this.#random.pick(DELETIONS)]
      await remove(this.#random.pick(this.#caches))
      this.#invalidated = { revision, by }
      reads.push(this.readEverywhere())
    }
    await Promise.all(reads)
  }

  async readEverywhere(): Promise<void> {
    await Promise.all(this.#caches.map((cache) => this.#read(cache)))
  }

  async #read(cache: Values): Promise<void> {
    const { revision, by } = this.#invalidated
    const value = await cache.get('row', () => this.#compute(), STRICT).catch(String)
    if (typeof value === 'string' || value < revision) this.violations.push(`${value} after ${by} at ${revision}`)
  }

  async #compute(): Promise<number> {
    const revision = this.#revision
    this.computing.resolve()
    await this.#start
    await jitter(this.#random)
    return revision
  }
}

function races(open: OpenStores): void {
  it.each(EVENTS)(
    'leave no outdated value if the loader or a peer %s',
    { timeout: ROUNDS * 60_000 },
    async (title, event) => {
      for (let round = 0; round < ROUNDS; round++) {
        await using scene = await open({ heartbeat: 200 })
        const { cluster, stores } = scene
        const victim = cluster.nodes.find(({ name }) => name === stores[0].status.loader) ?? cluster.nodes[0]
        const survivors = [...stores]
        const [affected] = survivors.splice(cluster.nodes.indexOf(victim), 1) as [Store]
        const [random, start] = [new Random(seed + round), deferred()]
        const rows = Array.from({ length: RACES_PER_ROUND }, (_, i) => {
          const caches = survivors.map((store) => store.namespace(`table${i}`))
          return new CachedRow(caches, random, start.promise)
        })

        const racing = rows.map((row) => row.race())
        await Promise.all(rows.map((row) => row.computing.promise))
        // A handover takes longer than most races, so in every other round they start as it ends.
        if (title === 'leaves' && round % 2 === 0) await event(cluster, victim, affected)
        start.resolve()
        await Promise.all([...racing, jitter(random).then(() => event(cluster, victim, affected))])
        await Promise.all(rows.map((row) => row.readEverywhere()))
        expect(
          rows.flatMap((row) => row.violations),
          `seed ${seed + round}`,
        ).toEqual([])
      }
    },
  )
}

describeEveryEngine('races between computations and deletions', races)
