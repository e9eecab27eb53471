/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { redis } from '../../../../src/engines/database/redis/index.ts'
import type { Store } from '../../../../src/store/index.ts'
import { aborted } from '../../../../src/store/locks/roles.ts'
import { RedisCluster } from '../../../support/redis-cluster.ts'
import { RedisServer } from '../../../support/redis-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { holdLock, openStores, readyStores, sessionOf } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

const settings = { appendonly: 'yes', appendfsync: 'always', 'repl-ping-replica-period': '1' }
const SHOP = { name: 'a', heartbeat: 1000, lease: 120_000 }
const BRIEFLY = { timeout: 3000 }
const PATIENTLY = { timeout: 60_000 }
const TIMEOUT = { code: 'ERR_TIMEOUT' }

/** The primary then lists no replica, as after a partition, although the replica is alive and could take over. */
async function cutReplication(primary: RedisServer): Promise<void> {
  await primary.command('acl', 'setuser', 'default', '-psync', '-sync')
  await primary.command('client', 'kill', 'type', 'replica')
}

/** Returns the primary of a new cluster's store, once its replica no longer counts as receiving its initial copy. */
async function settledPrimary(servers: RedisCluster): Promise<RedisServer> {
  const primary = await servers.primaryOf(SHOP.name)
  await primary.waitFor(/state=online,offset=[1-9]/, 'info', 'replication')
  return primary
}

async function expectNoAnswers(store: Store): Promise<void> {
  const calls = [store.put('k', 'unconfirmed', BRIEFLY), store.get('other', { consistent: true, ...BRIEFLY })]
  expect(await Promise.allSettled(calls)).toMatchObject([{ reason: TIMEOUT }, { reason: TIMEOUT }])
}

for (const program of ['redis-server', 'valkey-server'] as const) {
  const start = () => RedisServer.start({ program, settings })

  describeTools(`a single ${program} and its replicas`, [program], () => {
    it('acknowledges nothing while a replica is silent, and then applies each write once', async () => {
      await using primary = await start()
      await using replica = await primary.replica()
      await using nodes = await readyStores([redis(primary.url), redis(primary.url)], { ...SHOP, lease: 4000 })
      const [remote, copy] = nodes.stores
      const { signal } = await holdLock(remote, 'job')

      replica.freezeAll()
      const increment = remote.increment('n', 1, PATIENTLY)
      await Promise.all([expectNoAnswers(remote), expectNoAnswers(copy), aborted(signal)])
      expect(copy.peek('n'), 'a copy has only confirmed writes').toBeUndefined()
      await expect.poll(() => nodes.warnings.join(), EVENTUALLY).toMatch(/waiting for its replicas: 0 of its 1/)

      await replica.resume()
      expect([await increment, await copy.get('n', { consistent: true, ...PATIENTLY })]).toEqual([1, 1])
    })

    it('waits for a replica that joins later, and keeps writing and its locks once that replica is dead', async () => {
      await using primary = await start()
      await using nodes = await readyStores([redis(primary.url)], SHOP)
      const [store] = nodes.stores
      const { signal } = await holdLock(store, 'job')
      expect(await primary.command('info', 'commandstats')).not.toContain('cmdstat_wait')

      await using replica = await primary.replica()
      await expect.poll(() => primary.command('info', 'commandstats'), { timeout: 20_000 }).toContain('cmdstat_wait')
      await replica.kill()
      expect([await store.increment('n', 1, PATIENTLY), signal.aborted]).toEqual([1, false])
    })

    it('does not wait for a replica that has yet to receive the data', async () => {
      await using primary = await start()
      await using replica = await start()
      await primary.command('config', 'set', 'repl-diskless-sync-delay', '600')
      await replica.command('replicaof', primary.host, `${primary.port}`)
      await primary.waitFor(/state=wait_bgsave/, 'info', 'replication')

      await using nodes = await readyStores([redis(primary.url)], SHOP)
      expect(await nodes.stores[0].increment('n')).toBe(1)
    })

    it.for(['set', 'del'])('refuses a user who may not run %s, which a confirmation needs', async (command) => {
      await using primary = await start()
      await using _replica = await primary.replica()
      await primary.command('acl', 'setuser', 'default', `-${command}`)
      await using nodes = await openStores([redis(primary.url)], SHOP)

      const refused = { code: 'ERR_STORE_REFUSED', message: expect.stringContaining('SET and DEL') }
      await expect(nodes.stores[0].ready({ timeout: 10_000 })).rejects.toMatchObject(refused)
    })

    it('does not call a write refused if only its confirmation was', async () => {
      await using primary = await start()
      await using _replica = await primary.replica()
      await using nodes = await readyStores([redis(primary.url)], { ...SHOP, heartbeat: 30_000 })
      await primary.command('acl', 'setuser', 'default', '-set')

      await expect(nodes.stores[0].put('k', 1, BRIEFLY)).rejects.toMatchObject(TIMEOUT)
    })

    it('tells a node that was given the replica to use the primary', async () => {
      await using primary = await start()
      await using replica = await primary.replica()
      await using nodes = await openStores([redis(replica.url)], SHOP)

      await expect(nodes.stores[0].ready(BRIEFLY)).rejects.toThrow(/is read-only: it is a replica.*primary's address/)
    })

    it('says what is at risk if the server rejects WAIT', async () => {
      await using primary = await start()
      await using _replica = await primary.replica()
      await primary.command('acl', 'setuser', 'default', '-wait')
      await using nodes = await readyStores([redis(primary.url)], SHOP)

      expect(await nodes.stores[0].increment('n')).toBe(1)
      await expect.poll(() => nodes.warnings, { timeout: 20_000 }).toEqual([expect.stringContaining('rejects WAIT')])
    })
  })

  describeTools(`${program} with Sentinels`, [program], () => {
    it('waits for a replica that the primary has lost, until most Sentinels consider it dead', async () => {
      await using primary = await start()
      await using replica = await primary.replica()
      const startSentinel = () =>
        RedisServer.start({ program, sentinel: `sentinel monitor shop 127.0.0.1 ${primary.port} 3\n` })
      await using first = await startSentinel()
      await using second = await startSentinel()
      await using third = await startSentinel()
      const all = [first, second, third]
      for (const it of all) await it.waitFor(/master-link-status\sok/, 'sentinel', 'replicas', 'shop')
      const client = { name: 'shop', sentinels: all.map(({ host, port }) => ({ host, port })) }
      await using nodes = await readyStores([redis('redis://shop', { client })], SHOP)
      const giveUpReplica = async (sentinel: RedisServer): Promise<void> => {
        await sentinel.command('sentinel', 'set', 'shop', 'down-after-milliseconds', '1500')
        await sentinel.waitFor(/s_down/, 'sentinel', 'replicas', 'shop')
      }

      await replica.kill()
      await giveUpReplica(first)
      await expectNoAnswers(nodes.stores[0])

      await giveUpReplica(second)
      expect(await nodes.stores[0].increment('n', 1, PATIENTLY)).toBe(1)
    })

    /** Starts a Sentinel and a store, and stops a replica whose next start takes several seconds. */
    async function stopLargeReplica(primary: RedisServer, replica: RedisServer) {
      await primary.command('eval', "for i = 1, 1000 do redis.call('set', i, string.rep('x', 500)) end", '0')
      const config = `sentinel monitor shop 127.0.0.1 ${primary.port} 1\nsentinel failover-timeout shop 3000\n`
      const sentinel = await RedisServer.start({ program, sentinel: config })
      await sentinel.waitFor(/master-link-status\sok/, 'sentinel', 'replicas', 'shop')
      const client = { name: 'shop', sentinels: [{ host: sentinel.host, port: sentinel.port }] }
      const nodes = await readyStores([redis('redis://shop', { client })], SHOP)
      await nodes.stores[0].increment('n')
      await replica.stop()

      const slowly = { 'key-load-delay': '10000', 'loading-process-events-interval-bytes': '1024' }
      return {
        sentinel,
        store: nodes.stores[0],
        restart: () => replica.resume({ ...slowly, replicaof: `${primary.host} ${primary.port}` }),
        [Symbol.asyncDispose]: () => nodes[Symbol.asyncDispose]().finally(() => sentinel[Symbol.asyncDispose]()),
      }
    }

    it('waits for a replica that is loading its data, which Sentinel promotes without the later writes', async () => {
      await using primary = await start()
      await using replica = await primary.replica()
      await using setup = await stopLargeReplica(primary, replica)
      const { sentinel, store } = setup
      const loading = setup.restart()

      await expect(store.get('n', { consistent: true, ...BRIEFLY })).rejects.toThrow('loading its data')
      await primary.command('set', 'unconfirmed', '1')
      await primary.kill()
      await sentinel.command('sentinel', 'set', 'shop', 'down-after-milliseconds', '1500')
      await loading
      await replica.waitFor(/^master/, 'role')

      expect(await replica.command('exists', 'unconfirmed')).toBe('0')
      expect(await store.increment('n', 1, PATIENTLY)).toBe(2)
    })

    it('does not wait for a loading replica that Sentinel has forgotten, and so cannot promote', async () => {
      await using primary = await start()
      await using replica = await primary.replica()
      await using setup = await stopLargeReplica(primary, replica)
      await setup.sentinel.command('sentinel', 'reset', 'shop')
      const loading = setup.restart()

      expect(await setup.store.increment('n', 1, PATIENTLY)).toBe(2)
      await expect.poll(() => replica.command('ping').catch(String), EVENTUALLY).toContain('LOADING')
      expect(await setup.sentinel.command('sentinel', 'replicas', 'shop')).toBe('')
      await loading
      await setup.sentinel.waitFor(/master-link-status\sok/, 'sentinel', 'replicas', 'shop')
    })

    it('counts a replica once, although a Sentinel lists it by name and by address', async () => {
      await using primary = await start()
      await using replica = await primary.replica()
      const config = [
        'resolve-hostnames yes',
        'announce-hostnames yes',
        `monitor shop 127.0.0.1 ${primary.port} 1`,
        `known-replica shop localhost ${replica.port}`,
      ]
      await using sentinel = await RedisServer.start({
        program,
        sentinel: config.map((line) => `sentinel ${line}\n`).join(''),
      })
      await sentinel.waitFor(/(master-link-status\sok.*){2}/s, 'sentinel', 'replicas', 'shop')
      const client = { name: 'shop', sentinels: [{ host: sentinel.host, port: sentinel.port }] }
      await using nodes = await readyStores([redis('redis://shop', { client })], SHOP)

      expect(await nodes.stores[0].increment('n')).toBe(1)
    })

    it('waits for a silent replica that Sentinel hides, but not for one that it has declared dead', async () => {
      await using primary = await start()
      await using listed = await primary.replica()
      await using hidden = await primary.replica()
      await hidden.command('config', 'set', 'replica-announced', 'no')
      const config = `sentinel monitor shop 127.0.0.1 ${primary.port} 2\nsentinel down-after-milliseconds shop 1500\n`
      await using sentinel = await RedisServer.start({ program, sentinel: config })
      await sentinel.waitFor(/num-slaves\s2/, 'sentinel', 'master', 'shop')
      const askForReplicas = () => sentinel.command('sentinel', 'replicas', 'shop')
      await expect.poll(askForReplicas, EVENTUALLY).not.toContain(`:${hidden.port}`)
      const client = { name: 'shop', sentinels: [{ host: sentinel.host, port: sentinel.port }] }
      await using nodes = await readyStores([redis('redis://shop', { client })], SHOP)
      const [store] = nodes.stores

      listed.freezeAll()
      expect(await store.increment('n', 1, { timeout: 20_000 })).toBe(1)

      hidden.freezeAll()
      await primary.waitFor(new RegExp(`port=${hidden.port},.*lag=([3-9]|\\d\\d)`), 'info', 'replication')
      await expectNoAnswers(store)

      await hidden.resume()
      expect(await store.increment('n', 1, PATIENTLY)).toBe(2)
    })

    it('does not wait for the dead primary that a failover lists as a replica', async () => {
      await using primary = await start()
      await using _replica = await primary.replica()
      const config = `sentinel monitor shop 127.0.0.1 ${primary.port} 1\nsentinel down-after-milliseconds shop 600000\n`
      await using sentinel = await RedisServer.start({ program, sentinel: config })
      await sentinel.waitFor(/master-link-status\sok/, 'sentinel', 'replicas', 'shop')
      const client = { name: 'shop', sentinels: [{ host: sentinel.host, port: sentinel.port }] }
      await using nodes = await readyStores([redis('redis://shop', { client })], SHOP)
      await nodes.stores[0].increment('n')

      await primary.kill()
      await sentinel.waitFor(/^OK/, 'sentinel', 'failover', 'shop')
      expect(await nodes.stores[0].increment('n', 1, PATIENTLY)).toBe(2)
    })
  })

  describeTools(`a cluster of ${program} and its replicas`, [program], () => {
    it('acknowledges nothing that a live replica lacks, so a failover loses no write', async () => {
      await using servers = await RedisCluster.start({ program, settings })
      const primary = await settledPrimary(servers)
      await using nodes = await readyStores([redis(servers.url), redis(servers.url)], SHOP)
      const [remote, copy] = nodes.stores
      await remote.increment('n')

      await cutReplication(primary)
      const increment = remote.increment('n', 1, PATIENTLY)
      await expectNoAnswers(copy)
      await servers.fail(primary)

      expect([await increment, await copy.increment('n', 1, PATIENTLY)]).toEqual([2, 3])
      for (const node of nodes.cluster.nodes) expect(node.conditions.has('store-rewound')).toBe(false)
    })

    it.for(['kill', 'freeze'] as const)('continues once the cluster has noticed the %s of a replica', async (how) => {
      await using servers = await RedisCluster.start({ program, settings })
      const primary = await settledPrimary(servers)
      await using nodes = await readyStores([redis(servers.url)], SHOP)
      const [store] = nodes.stores
      const { signal } = await holdLock(store, 'job')

      await servers.fail(await servers.replicaOf(primary), how)
      expect([await store.increment('n', 1, { timeout: 30_000 }), signal.aborted]).toEqual([1, false])
      expect(await primary.command('cluster', 'nodes')).toContain('slave,fail ')

      await servers.recover()
      await primary.command('config', 'resetstat')
      await vi.waitUntil(async () => {
        await sessionOf(store)
          .renew()
          .catch(() => {})
        return (await primary.command('info', 'commandstats')).includes('cmdstat_wait')
      }, EVENTUALLY)
    })
  })
}
