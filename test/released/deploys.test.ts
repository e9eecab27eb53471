/** @module-tag long */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import type { StartOptions } from '../../src/index.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { type Libraries, loadReleased, today, WAIT } from './application.ts'
import { describeRelease, LAST_RELEASE } from './build.ts'

const NAMES = ['a', 'b', 'c']
const CHANNELS = 4
/** The orders that each node places between two steps of a deploy. */
const ORDERS_PER_STEP = 3
const OPTIONS = { timeout: 280_000 }

type Stores = (name: string) => NonNullable<StartOptions['stores']>

/** Starts a node that places orders until it stops. An order writes a value, a key of an actor, and a job. */
async function startShop(cluster: Cluster, name: string, build: Libraries, options: StartOptions, orders: number[]) {
  class Channel extends build.StorageActor {
    override state = { count: 0 }

    post(order: number): void {
      this.storage.put(`${order}`, order)
      this.state.count++
    }

    async read() {
      return { count: this.state.count, orders: [...(await this.storage.list<number>()).values()] }
    }
  }

  const node = await cluster.start(name, options, build.startNode)
  await node.ready({ nodes: [options.connectTo ?? []].flat().length, ...WAIT })
  const store = node.store({ name: 'shop' })
  await store.ready(WAIT)
  await node.hostActors({ Channel })
  const channel = (id: number) => node.actor<Channel>('Channel', `${id % CHANNELS}`, WAIT)
  const queue = new build.Queue('orders', { connection: { node } }, build.createTsunagiBackend)
  const ship = ({ data }: { data: number }) => Promise.resolve(data)
  const worker = new build.Worker('orders', ship, { connection: { node } }, build.createTsunagiBackend)

  let [placed, isOpen] = [0, true]
  const ordering = (async () => {
    while (isOpen) {
      const order = orders.push(orders.length) - 1
      await Promise.all([store.put(`order:${order}`, order), channel(order).post(order), queue.add('ship', order)])
      placed++
    }
  })()
  // `stopOrdering` and `progress` report a failure.
  ordering.catch(() => {})

  async function stopOrdering(): Promise<void> {
    isOpen = false
    await ordering
  }

  return {
    name: node.name,
    stopOrdering,
    async progress(): Promise<void> {
      const target = placed + ORDERS_PER_STEP
      await Promise.race([ordering, expect.poll(() => placed, WAIT).toBeGreaterThanOrEqual(target)])
    },
    async stop(): Promise<void> {
      await stopOrdering()
      await Promise.all([worker.close(), queue.close()])
      await node.leave()
    },
    async expectAllOrders(): Promise<void> {
      const sorted = (list: readonly number[]): number[] => [...list].sort((a, b) => a - b)
      await store.catchUp()
      expect(await Promise.all(orders.map((order) => store.get(`order:${order}`)))).toEqual(orders)

      for (let id = 0; id < CHANNELS; id++) {
        const posted = orders.filter((order) => order % CHANNELS === id)
        const found = await channel(id).read()
        expect([found.count, sorted(found.orders)]).toEqual([posted.length, posted])
      }

      await expect.poll(() => queue.getCompletedCount(), WAIT).toBe(orders.length)
      expect(sorted((await queue.getCompleted()).map(({ returnvalue }) => returnvalue))).toEqual(orders)
    },
  }
}

/** Replaces three nodes one by one with today's build, and then with the released one. */
async function expectRollingDeploys(stores: Stores): Promise<void> {
  await using cluster = await Cluster.create()
  const released = loadReleased(LAST_RELEASE)
  const orders: number[] = []
  const shops = new Map<string, Awaited<ReturnType<typeof startShop>>>()

  for (const build of [released, today, released]) {
    for (const name of NAMES) {
      await shops.get(name)?.stop()
      shops.delete(name)
      const connectTo = [...shops.values()].map((shop) => shop.name)
      shops.set(name, await startShop(cluster, name, build, { connectTo, stores: stores(name) }, orders))
      await Promise.all([...shops.values()].map((shop) => shop.progress()))
    }
  }

  for (const shop of shops.values()) await shop.stopOrdering()
  for (const shop of shops.values()) await shop.expectAllOrders()
  for (const shop of shops.values()) await shop.stop()

  // Only the stored data is left.
  const restarted = await startShop(cluster, 'c', released, { stores: stores('c') }, orders)
  await restarted.stopOrdering()
  await restarted.expectAllOrders()
  await restarted.stop()
}

describeRelease(LAST_RELEASE, 'a rolling upgrade and a rollback under load', () => {
  const title = "lose no value, no key of an actor's storage and no job"

  it(`${title} with directories`, OPTIONS, async () => {
    const root = mkdtempSync(join(tmpdir(), 'tsunagi-rolling-'))
    onTestFinished(() => rmSync(root, { recursive: true, force: true }))
    await expectRollingDeploys((name) => ({ directory: join(root, name) }))
  })

  describeServer(POSTGRES, 'on a server', (server) => {
    it(title, OPTIONS, () => expectRollingDeploys(() => server().url))
  })
})
