/** @module-tag long */
import { once } from 'node:events'
import { expect, it } from 'vitest'
import { systemClock } from '../../../../src/base/clock.ts'
import { silentLogger } from '../../../../src/base/logger.ts'
import { redis } from '../../../../src/engines/database/redis/index.ts'
import { aborted } from '../../../../src/store/locks/roles.ts'
import { storeInternals } from '../../../../src/store/store-impl.ts'
import { startCluster } from '../../../../src/testing/cluster.ts'
import { RedisServer } from '../../../support/redis-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { FaultyProxy } from '../faulty-proxy.ts'
import { holdLock, openStores, readyStores, sessionOf } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

const OPTIONS = { name: 'shop', lease: 60_000 }
const STRICT = { consistent: 'strict' } as const
const settings = { 'enable-debug-command': 'local' }

async function saveForReload(server: RedisServer) {
  await server.command('save')
  return () => server.command('debug', 'reload', 'nosave')
}

async function deleteOwned(server: RedisServer): Promise<void> {
  // A session learns of its node's key with its next heartbeat.
  await server.waitFor(/(isListed\\xc3[\s\S]*){2}/, '--no-raw', 'hvals', 'tsunagi:{shop}:sessions')
  const keys = (await server.command('keys', '*:owned:*')).split('\n')
  await server.command('del', 'tsunagi:{shop}:entries', ...keys)
}

const startSentinel = ({ port }: RedisServer) =>
  RedisServer.start({ sentinel: `sentinel monitor shop 127.0.0.1 ${port} 1\n` })

function throughSentinels(sentinels: readonly RedisServer[], name = 'shop') {
  return redis(sentinels[0]?.url, { client: { name, sentinels: sentinels.map(({ host, port }) => ({ host, port })) } })
}

describeTools('Redis: rewinds', ['redis-server'], () => {
  it.for<[string, string | undefined, (server: RedisServer) => Promise<() => Promise<unknown>>]>([
    ['a restore', 'saved', (server) => server.backUp()],
    ['a reload that closes no connection', 'saved', saveForReload],
    ['a flush', undefined, async (server) => () => server.command('flushall')],
    ['the deletion of the values', undefined, async (server) => () => server.command('del', 'tsunagi:{shop}:entries')],
    ['the deletion of the values and their owners', undefined, async (server) => () => deleteOwned(server)],
    ['the deletion of the index', undefined, async (server) => () => server.command('del', 'tsunagi:{shop}:keys')],
  ])('reloads, ends watches and locks, and raises fencing tokens after %s', async ([, value, prepare]) => {
    await using server = await RedisServer.start({ settings })
    await using nodes = await readyStores([redis(server.url), redis(server.url)], OPTIONS)
    const [remote, copy] = nodes.stores
    await remote.put('k', 'saved')
    const watch = remote.watch('other')
    await watch.next()
    const rewind = await copy.lock('released', () => prepare(server))

    // These tokens are far ahead of the server's clock.
    await storeInternals(remote).core.engine.raiseFence?.(2 ** 52)
    const { fence, signal } = await holdLock(remote, 'job')
    await copy.put('k', 'lost')
    await rewind()

    await expect(watch.next()).rejects.toMatchObject({ code: 'ERR_LIMIT', message: expect.stringMatching(/lost data/) })
    await aborted(signal)
    await expect.poll(() => copy.peek('k'), EVENTUALLY).toBe(value)
    expect(await remote.lock('released', (next) => next.fence, { timeout: 60_000 })).toBeGreaterThan(fence)
    await expect(copy.put('k', 'fenced', { fence })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    await remote.put('k', 'new')
    expect(await copy.get('k', STRICT)).toBe('new')
    for (const node of nodes.cluster.nodes) expect(node.conditions.list()).toMatchObject([{ kind: 'store-rewound' }])
  })

  it('notices a single lost write between two heartbeats, on its writer and on a node that applied it', async () => {
    await using server = await RedisServer.start({ settings })
    const rarely = { heartbeat: 100_000, lease: 500_000 }
    await using nodes = await readyStores([redis(server.url), redis(server.url)], rarely)
    const [writer, copy] = nodes.stores
    const rewind = await saveForReload(server)
    await writer.put('k', 'lost')
    expect(await copy.get('k', STRICT)).toBe('lost')
    await rewind()

    await writer.put('later', 1)
    expect(nodes.cluster.nodes[0].conditions.list()).toMatchObject([{ kind: 'store-rewound' }])
    expect(await copy.get('k', STRICT)).toBeUndefined()
  })

  it.for([
    ['has restarted', ['store-rewound']],
    ['has kept running', []],
  ] as const)(
    'knows whether a server that has forgotten a node and %s may have lost its writes',
    async ([event, kinds]) => {
      await using server = await RedisServer.start({ settings: { appendonly: 'yes', appendfsync: 'always' } })
      await using proxy = await FaultyProxy.to(server.url)
      let skippedMs = 0
      const clock = { now: () => systemClock.now() + skippedMs, after: systemClock.after.bind(systemClock) }
      await using cluster = await startCluster(1, { clock, logger: silentLogger })
      const [node] = cluster.nodes
      const store = node.store({ ...OPTIONS, engine: redis(proxy.url) })
      await store.put('k', 1)
      const { joined } = sessionOf(store).ref

      proxy.isolate()
      await server.command('del', 'tsunagi:{shop}:sessions')
      if (event === 'has restarted') await server.stop().then(() => server.resume())
      skippedMs = 84_000
      proxy.cut()
      proxy.heal()

      await expect.poll(() => sessionOf(store).ref.joined, EVENTUALLY).toBeGreaterThan(joined)
      expect(node.conditions.list().flatMap(({ kind }) => (kind === 'store-rewound' ? kind : []))).toEqual(kinds)
    },
  )

  it('keeps copies, watches and locks across a restart that loses nothing', async () => {
    await using server = await RedisServer.start({ settings: { appendonly: 'yes', appendfsync: 'always' } })
    await using nodes = await readyStores([redis(server.url), redis(server.url)], OPTIONS)
    const [remote, copy] = nodes.stores
    await copy.put('unlisted', 1)
    const { fence, signal } = await holdLock(copy, 'job')
    const watch = remote.watch('k')
    await watch.next()
    // A reload would now miss this key.
    await server.command('zrem', 'tsunagi:{shop}:keys', 'unlisted')

    await server.stop()
    await server.resume()
    await copy.put('k', 1, { fence })
    expect((await watch.next()).value).toMatchObject({ type: 'put', value: 1 })
    expect([copy.peek('unlisted'), signal.aborted]).toEqual([1, false])
  })
})

describeTools('Redis: Sentinel', ['redis-server'], () => {
  it('aborts locks and follows a failover, although one Sentinel is frozen and another is out of date', async () => {
    await using primary = await RedisServer.start()
    await using replica = await primary.replica()
    await using decoy = await RedisServer.start()
    await using sentinel = await startSentinel(primary)
    await using outdated = await startSentinel(decoy)
    await using frozen = await startSentinel(decoy)
    frozen.freezeAll()
    await using running = await readyStores([throughSentinels([frozen, sentinel])], OPTIONS)
    const { signal } = await holdLock(running.stores[0], 'job')

    await sentinel.waitFor(/^OK/, 'sentinel', 'failover', 'shop')
    await aborted(signal)
    expect(signal.reason).toMatchObject({ code: 'ERR_LOCK_LOST' })
    await running.stores[0].put('k', 1)
    expect(await replica.command('hexists', 'tsunagi:{shop}:entries', 'k')).toBe('1')

    await using started = await readyStores([throughSentinels([outdated, sentinel])], OPTIONS)
    await expect.poll(() => started.stores[0].get('k'), EVENTUALLY).toBe(1)
  })

  it('follows a failover whose announcement it has missed', async () => {
    await using primary = await RedisServer.start()
    await using replica = await primary.replica()
    await using sentinel = await startSentinel(primary)
    await using proxy = await FaultyProxy.to(sentinel.url)
    const client = { name: 'shop', sentinels: [{ host: '127.0.0.1', port: Number(new URL(proxy.url).port) }] }
    await using nodes = await readyStores([redis(primary.url, { client })], OPTIONS)
    const left = once(nodes.stores[0], 'loader')

    proxy.isolate()
    await sentinel.waitFor(/^OK/, 'sentinel', 'failover', 'shop')
    await sentinel.waitFor(new RegExp(`^port\n${replica.port}$`, 'm'), 'sentinel', 'master', 'shop')
    proxy.cut()
    proxy.heal()
    await left
    await nodes.stores[0].put('k', 1)
    expect(await replica.command('hexists', 'tsunagi:{shop}:entries', 'k')).toBe('1')
  })

  it('aborts locks after a crash of the primary, even if the replica has them', async () => {
    await using primary = await RedisServer.start()
    await using replica = await primary.replica()
    await using sentinel = await startSentinel(primary)
    await using nodes = await readyStores([throughSentinels([sentinel])], { ...OPTIONS, lease: 600_000 })
    const { signal } = await holdLock(nodes.stores[0], 'job')
    await replica.waitFor(/^3$/, 'hlen', 'tsunagi:{shop}:entries')
    await sentinel.waitFor(/master-link-status\sok/, 'sentinel', 'replicas', 'shop')

    await primary.kill()
    await sentinel.waitFor(/^OK/, 'sentinel', 'failover', 'shop')
    await aborted(signal)
    expect(signal.reason).toMatchObject({ code: 'ERR_LOCK_LOST' })
    await nodes.stores[0].put('k', 1)
  })

  it("follows a failover after the Sentinel's epoch was reset", async () => {
    await using primary = await RedisServer.start()
    await using replica = await primary.replica()
    await using sentinel = await startSentinel(primary)
    await using proxy = await FaultyProxy.to(sentinel.url)
    proxy.rewriteReply = (data) => Buffer.from(`${data}`.replace(/(?<=config-epoch\s+\$1\s+)0/, '9'))
    const client = { name: 'shop', sentinels: [{ host: '127.0.0.1', port: Number(new URL(proxy.url).port) }] }
    await using nodes = await readyStores([redis(primary.url, { client })], OPTIONS)
    const left = once(nodes.stores[0], 'loader')
    // Otherwise the Sentinel would eventually close the node's connections.
    await primary.command('acl', 'setuser', 'default', '-client|kill', '-slaveof', '-replicaof')

    let replies = ''
    proxy.rewriteReply = (data) => {
      replies += data
      return data
    }
    proxy.cut()
    await expect.poll(() => replies, EVENTUALLY).toMatch(/config-epoch.*127\.0\.0\.1/s)
    await sentinel.waitFor(/^OK/, 'sentinel', 'failover', 'shop')
    await left
    await nodes.stores[0].put('k', 1)
    expect(await replica.command('hexists', 'tsunagi:{shop}:entries', 'k')).toBe('1')
  })

  it('names a primary that no Sentinel knows', async () => {
    await using primary = await RedisServer.start()
    await using sentinel = await startSentinel(primary)
    await using nodes = await openStores([throughSentinels([sentinel], 'shpo')], OPTIONS)
    await expect(nodes.stores[0].ready()).rejects.toThrow(/no Sentinel names the primary shpo: ERR No such master/)
  })
})
