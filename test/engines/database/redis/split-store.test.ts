/** @module-tag long */
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { redis } from '../../../../src/engines/database/redis/index.ts'
import type { Store } from '../../../../src/store/index.ts'
import { aborted } from '../../../../src/store/locks/roles.ts'
import { RedisCluster } from '../../../support/redis-cluster.ts'
import type { RedisServer } from '../../../support/redis-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { holdLock, readyStores, type StoreCluster, sessionOf } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

const settings = { appendonly: 'yes', appendfsync: 'always', 'repl-ping-replica-period': '1' }
const TIMES = { heartbeat: 1000, lease: 120_000 }
const BRIEFLY = { timeout: 3000 }
const PATIENTLY = { timeout: 10_000 }
const FAILED = { status: 'rejected' }
const EXPLAINED = { reason: { message: expect.stringContaining('docs/operate/redis-cluster.md') } }

const hasRewound = ({ cluster }: StoreCluster) => cluster.nodes.some((node) => node.conditions.has('store-rewound'))

function expectInvoices(store: Store, count: number): Promise<void> {
  const read = () => store.get('invoices', { consistent: true }).catch(() => 'refused')
  return expect.poll(read, EVENTUALLY).toBe(count)
}

/** Runs `redis-cli --cluster fix`, which closes the slot on its owner, and then fails to move the importer's keys back. */
async function fixHalfway(servers: RedisCluster, importer: RedisServer): Promise<void> {
  await importer.command('acl', 'setuser', 'default', '-migrate')
  const fixing = importer.command('--cluster', 'fix', servers.addressOf(importer), '--cluster-yes')
  expect(await fixing.catch(({ stdout }) => stdout)).toMatch(/Case 2: Moving all.*NOPERM/s)
  await importer.command('acl', 'setuser', 'default', '+migrate')
}

for (const program of ['redis-server', 'valkey-server'] as const) {
  describeTools(`a store whose migration on ${program} is interrupted`, [program], () => {
    describe('while the servers stay up', { timeout: 120_000 }, () => {
      let servers: RedisCluster
      beforeAll(async () => {
        servers = await RedisCluster.start({ program, settings })
      }, 120_000)
      afterAll(() => servers?.[Symbol.asyncDispose]())

      /** The store has every kind of key. Its change log stays, because no heartbeat is due that would trim it. */
      async function openFullStore() {
        const nodes = await readyStores([redis(servers.url), redis(servers.url)], {
          heartbeat: 100_000,
          lease: 500_000,
        })
        const [store] = nodes.stores
        await store.increment('invoices', 100)
        await store.put('offer', 1, { ttl: 3_600_000 })
        return Object.assign(nodes, { store, lock: await holdLock(store, 'job') })
      }

      it.for(['}$', ':entries', ':keys', ':expiries', ':changes', ':sessions', ':watches', ':owned'])(
        'is not served without the key %s during `redis-cli --cluster fix`, and loses nothing',
        async (pattern) => {
          await using nodes = await openFullStore()
          const { store, lock } = nodes
          const { source, target, moveKey } = await servers.beginMigration(store.name)
          expect(await moveKey(new RegExp(pattern))).toBe(true)
          await fixHalfway(servers, target)

          const calls = [store.get('invoices', PATIENTLY), store.increment('invoices', 1, PATIENTLY)]
          const outcomes = await Promise.allSettled([...calls, sessionOf(store).renew()])
          await servers.repair(store.name, source, target)
          await servers.settle()

          expect(outcomes).toMatchObject([EXPLAINED, FAILED, FAILED])
          await expectInvoices(store, 100)
          expect(await store.increment('invoices')).toBe(101)
          expect([hasRewound(nodes), lock.signal.aborted]).toEqual([false, false])
        },
      )

      it('reports the loss of a key that no shard has', async () => {
        await using nodes = await openFullStore()
        const { store, lock } = nodes
        await (await servers.primaryOf(store.name)).command('del', `tsunagi:{${store.name}}:expiries`)

        await vi.waitFor(sessionOf(store).renew, EVENTUALLY)
        expect(hasRewound(nodes)).toBe(true)
        await aborted(lock.signal)
        expect(await store.increment('invoices')).toBe(101)
      })
    })

    describe('by the death of its primary', { timeout: 120_000 }, () => {
      it.for([
        ['its values have moved', /:(entries|owned)/],
        ['all its keys have moved', /./],
        ['its values are on both shards', undefined],
      ] as const)('is unavailable until the repair, if %s', async ([, moved]) => {
        await using servers = await RedisCluster.start({ program, settings })
        await using nodes = await readyStores([redis(servers.url)], { name: 'a', ...TIMES })
        const [store] = nodes.stores
        await store.increment('invoices', 100)
        await holdLock(store, 'job')

        const { source, target, moveKey } = await servers.beginMigration('a')
        if (moved !== undefined) while (await moveKey(moved));
        else await source.command('migrate', target.address, `${target.port}`, 'tsunagi:{a}:entries', '0', '0', 'copy')
        const replica = await servers.replicaOf(source)
        await servers.replicate(source)
        await servers.fail(source)
        await replica.waitFor(/^master/, 'role')
        await replica.waitFor(/cluster_state:ok/, 'cluster', 'info')

        const late = (await nodes.cluster.add()).store({ name: 'a', ...TIMES, engine: redis(replica.url) })
        const calls = [late.lock('job', BRIEFLY), store.increment('invoices', 1, PATIENTLY), late.ready(PATIENTLY)]
        expect(await Promise.allSettled(calls)).toMatchObject([FAILED, EXPLAINED, EXPLAINED])

        await servers.rejoin(source, replica)
        await servers.repair('a', replica, target)
        await expectInvoices(late, 100)
        await vi.waitFor(() => store.put('k', 1), EVENTUALLY)
        expect(hasRewound(nodes)).toBe(false)
      })

      // A Valkey importer that returns after the repair takes the slot, and with it its shard, back with its old data.
      it.for(['rejoined', 'been forgotten'])('is repaired only once a dead importer has %s', async (how) => {
        await using servers = await RedisCluster.start({ program, settings })
        await using nodes = await readyStores([redis(servers.url)], { name: 'b', ...TIMES })
        const [store] = nodes.stores
        await store.increment('invoices', 100)

        const { source, target, moveKey } = await servers.beginMigration('b')
        await moveKey(/:entries/)
        const successor = await servers.replicaOf(target)
        const id = await target.command('cluster', 'myid')
        await servers.replicate(target)
        await servers.fail(target)
        await successor.waitFor(/^master/, 'role')
        await successor.waitFor(/cluster_state:ok/, 'cluster', 'info')
        await source.waitFor(new RegExp(`${servers.addressOf(successor)}\\S* master`), 'cluster', 'nodes')
        await expect(servers.repair('b', source, successor)).rejects.toMatchObject({
          stdout: expect.stringContaining(id),
        })

        if (how === 'rejoined') await servers.rejoin(target, successor)
        else for (const it of servers.servers) if (it !== target) await it.command('cluster', 'forget', id)
        await servers.repair('b', source, successor)
        await expectInvoices(store, 100)
        expect([await store.increment('invoices'), hasRewound(nodes)]).toEqual([101, false])
      })
    })
  })
}
