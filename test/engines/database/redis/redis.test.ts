/** @module-tag long */
import { Redis } from 'ioredis'
import { expect, it, onTestFinished, vi } from 'vitest'
import { redis } from '../../../../src/engines/database/redis/index.ts'
import type { Session } from '../../../../src/engines/database/session.ts'
import { startExport } from '../../../../src/store/backup/store-export.ts'
import { StoreImport } from '../../../../src/store/backup/store-import.ts'
import { aborted } from '../../../../src/store/locks/roles.ts'
import type { Store } from '../../../../src/store/store.ts'
import { storeInternals } from '../../../../src/store/store-impl.ts'
import { Authority } from '../../../support/certificates.ts'
import { freePort } from '../../../support/otp.ts'
import { RedisServer } from '../../../support/redis-server.ts'
import { describeServer, holdLock, openStores, REDIS, readyStores } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

function connect(url: string) {
  const client = new Redis(url)
  return Object.assign(client, { [Symbol.dispose]: () => client.disconnect() })
}

const refusal = (pattern: RegExp) => ({ code: 'ERR_STORE_REFUSED', message: expect.stringMatching(pattern) })

describeServer(REDIS, 'the driver', (shared) => {
  const server = () => shared() as RedisServer

  it('warns once about each setting that can lose writes', async () => {
    await using durable = await readyStores([redis(server().url)])
    expect(durable.warnings).toEqual([])

    for (const [appendonly, warning] of [
      ['no', 'appendonly is off'],
      ['yes', 'appendfsync is not always'],
    ] as const) {
      await using weak = await RedisServer.start({ settings: { appendonly } })
      await using nodes = await readyStores([redis(weak.url)])
      await nodes.cluster.nodes[0].store({ name: 'second', engine: redis(weak.url) }).ready()
      expect(nodes.warnings).toEqual([expect.stringContaining(warning)])
    }
  })

  it('does not mistake a server that is loading its append-only file for one without', async () => {
    const settings = { appendonly: 'yes', appendfsync: 'always', 'loading-process-events-interval-bytes': '1024' }
    await using slow = await RedisServer.start({ settings })
    await using nodes = await readyStores([redis(slow.url)], { lease: 60_000 })
    await slow.command('eval', "for i = 1, 2000 do redis.call('SET', i, string.rep(i, 10)) end", '0')
    await slow.command('bgrewriteaof')
    await slow.waitFor(/aof_rewrite_in_progress:0/, 'info')

    await slow.stop()
    await slow.resume({ 'key-load-delay': '500' })
    expect(nodes.warnings).toEqual([expect.stringContaining('is unreachable')])
  })

  it('refuses a policy that can evict the store, and loses nothing when memory is full', async () => {
    await using small = await RedisServer.start({ settings: { maxmemory: '4mb', 'maxmemory-policy': 'allkeys-lru' } })
    await using nodes = await openStores([redis(small.url)])
    const [store] = nodes.stores
    await expect(store.ready({ timeout: 60_000 })).rejects.toMatchObject(refusal(/allkeys-lru can evict/))

    using client = connect(small.url)
    await client.config('SET', 'maxmemory-policy', 'volatile-lru')
    await store.ready({ timeout: Number.POSITIVE_INFINITY })
    let written = 0
    const fill = async (): Promise<void> => {
      for (; written < 1000; written++) await store.put(`k${written}`, 'x'.repeat(50_000), { ttl: 3_600_000 })
    }
    await expect(fill()).rejects.toMatchObject(refusal(/OOM/))
    expect(await store.count()).toBe(written)

    expect(await store.lock('cleanup', () => store.clear())).toBe(written)
    await store.put('k', 1)
  })

  it('refuses only the writes that need memory when they share a commit with others on a full server', async () => {
    await using full = await RedisServer.start()
    await using nodes = await readyStores([redis(full.url)], { lease: 60_000 })
    const [store] = nodes.stores
    await store.put('old', 1)
    await full.command('config', 'set', 'maxmemory', '1')

    const calls = [store.put('new', 1), store.delete('old'), store.increment('n'), store.lock('job', () => 'held')]
    const refused = { reason: refusal(/OOM/) }
    expect(await Promise.allSettled(calls)).toMatchObject([refused, { value: true }, refused, { value: 'held' }])
    expect(await store.count()).toBe(0)
    expect(await store.clear()).toBe(0)
    await new Promise<void>((started) => store.singleton('cleanup', () => started()))
  })

  it("keeps fencing tokens near the clock after an import of another server's tokens", async () => {
    await using nodes = await readyStores([redis(server().url, { prefix: 'moved:' })])
    const { core } = storeInternals(nodes.stores[0])
    const plan = { checksum: '', fence: Date.now() * 1000, heads: [], functions: [], restart: false }
    await new StoreImport(core, { raiseFence: async (floor) => core.engine.raiseFence(floor) }, plan).start()
    const fence = await nodes.stores[0].lock('job', (lock) => lock.fence)
    expect(fence).toBeGreaterThan(plan.fence)
    expect(fence).toBeLessThan((Date.now() + 1000) * 1000)
  })

  it('can export a full server', async () => {
    await using full = await RedisServer.start()
    await using nodes = await readyStores([redis(full.url)], { lease: 60_000 })
    await nodes.stores[0].put('k', 1)
    await full.command('config', 'set', 'maxmemory', '1')
    const { pages } = await startExport(storeInternals(nodes.stores[0]).core)
    expect((await pages.next()).value).toMatchObject([{ key: 'k' }])
  })

  it('reports an eviction policy that is set while the node is connected', async () => {
    await using changing = await RedisServer.start()
    await using nodes = await readyStores([redis(changing.url)], { heartbeat: 20, lease: 60_000 })
    for (const policy of ['allkeys-lru', 'noeviction']) {
      await changing.command('config', 'set', 'maxmemory-policy', policy)
      const isReported = () => nodes.cluster.nodes[0].conditions.has('store-evictable')
      await expect.poll(isReported, EVENTUALLY).toBe(policy !== 'noeviction')
    }
  })

  it("combines the URL's user name with the client's password", async () => {
    await server().command('acl', 'setuser', 'named', 'on', '>secret', '~*', '&*', '+@all')
    const engine = redis(server().url.replace('//', '//named@'), { client: { password: 'secret' } })
    await using nodes = await readyStores([engine])
    expect(await nodes.stores[0].increment('n')).toBe(1)
  })

  it('reports a full server until it stores data again, although locks and deletions succeed', async () => {
    await using full = await RedisServer.start()
    await using nodes = await readyStores([redis(full.url)], { lease: 60_000 })
    const [store] = nodes.stores
    const { conditions } = nodes.cluster.nodes[0]
    const reportFailure = vi.spyOn(conditions, 'reportFailure')
    await full.command('config', 'set', 'maxmemory', '1')

    await expect(store.put('k', 1)).rejects.toMatchObject(refusal(/OOM/))
    await store.lock('job', () => store.delete('k'))
    expect(reportFailure.mock.calls).toMatchObject([[{ error: refusal(/maxmemory/) }]])
    expect(conditions.has('failing-writes')).toBe(true)

    await full.command('config', 'set', 'maxmemory', '0')
    await store.put('k', 1)
    expect(conditions.has('failing-writes')).toBe(false)
  })

  it('sends only one heartbeat for all stores of an idle node', async () => {
    await using nodes = await readyStores([redis(server().url)], { lease: 60_000 })
    const options = { engine: redis(server().url), heartbeat: 200, lease: 60_000 }
    for (const name of 'abcd') await nodes.cluster.nodes[0].store({ name, ...options }).ready()

    using client = connect(server().url)
    const monitor = await client.monitor()
    onTestFinished(() => monitor.disconnect())
    let storesPerCommand = ''
    monitor.on('monitor', (_, args: string[], source) => {
      if (source !== 'lua') storesPerCommand += args[2]
    })
    await expect.poll(() => storesPerCommand, EVENTUALLY).toContain('555')
  })

  it("keeps a store's lease while the heartbeats of other stores are refused", async () => {
    await server().command('acl', 'setuser', 'picky', 'on', '>secret', '~tsunagi:{ok*', '&*', '+@all')
    await server().command('set', 'tsunagi:{ok-but-damaged}', 'not a hash')
    const engine = redis(server().url.replace('//', '//picky:secret@'))
    await using nodes = await readyStores([engine], { name: 'ok', lease: 60_000 })
    const sessionOf = (store: Store) => storeInternals(store).core.engine.session as Session

    for (const [name, reason] of Object.entries({ 'ok-but-damaged': /WRONGTYPE/, denied: /NOPERM/ })) {
      const other = nodes.cluster.nodes[0].store({ name, engine, lease: 60_000 })
      await expect(other.ready()).rejects.toMatchObject(refusal(reason))
      const outcomes = await Promise.allSettled([nodes.stores[0], other].map((store) => sessionOf(store).renew()))
      expect(outcomes).toMatchObject([{ status: 'fulfilled' }, { reason: refusal(reason) }])
    }
  })

  it("ignores other clients' settings in a URL", async () => {
    const query = 'connectTimeout=5000&pool_size=3&family=0&keyPrefix=app:'
    await using nodes = await readyStores([redis(`${server().url}/3?${query}`)], { name: 'url' })
    expect(await server().command('-n', '3', 'exists', 'app:tsunagi:{url}')).toBe('1')
    expect(nodes.warnings).toEqual([])
  })

  it('verifies the certificate as the URL or the options say, and survives failed handshakes', async () => {
    using authority = new Authority()
    authority.write('server')
    const port = await freePort()
    const files = { 'tls-cert-file': authority.at('server.crt'), 'tls-key-file': authority.at('server.key') }
    await using _ = await RedisServer.start({ settings: { 'tls-port': `${port}`, 'tls-auth-clients': 'no', ...files } })
    const url = `rediss://127.0.0.1:${port}`

    await using _trusting = await readyStores([
      redis(url, { client: { tls: { ca: authority.ca } } }),
      redis(`${url}?ssl_cert_reqs=none`),
      redis(`redis://127.0.0.1:${port}?ssl=true&ssl_ca_certs=${authority.at('ca.crt')}`),
    ])
    await using nodes = await openStores([redis(url)])
    const session = storeInternals(nodes.stores[0]).core.engine.session as Session
    // Each attempt closes its second connection at some point of the handshake. An uncaught error fails the run.
    for (let i = 0; i < 30; i++) await expect(session.renew()).rejects.toThrow(/certificate/)
  })

  it('stops repeating a write that closes the connection once it has timed out', async () => {
    await using strict = await RedisServer.start({ settings: { 'client-query-buffer-limit': '1mb' } })
    await using nodes = await readyStores([redis(strict.url)])
    const [store] = nodes.stores

    const large = store.put('large', 'x'.repeat(4_000_000), { timeout: 1000 })
    await expect(large).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })

    await store.put('small', 1, { timeout: 15_000 })
    expect(await store.get('small')).toBe(1)
  })

  it('reports a wrong password and missing privileges without the password', async () => {
    using client = connect(server().url)
    await client.acl('SETUSER', 'reader', 'on', '>hunter2', '~*', '+@all', '-@scripting')
    for (const [login, reason] of [
      ['reader:hunter3', /WRONGPASS(?!.*colon)/],
      ['reader:hunter2', /NOPERM/],
    ] as const) {
      await using nodes = await openStores([redis(server().url.replace('//', `//${login}@`))])
      const error = await nodes.stores[0].ready({ timeout: 60_000 }).catch((error: unknown) => error)
      expect(error).toMatchObject(refusal(reason))
      expect(JSON.stringify([`${error}`, error, nodes.warnings, nodes.stores[0].status])).not.toContain('hunter')
    }
  })

  it('mentions the colon if a login without one is refused', async () => {
    await using guarded = await RedisServer.start({ settings: { requirepass: 'hunter2' } })
    await using nodes = await openStores([redis(guarded.url.replace('//', '//shop@'))])
    const advice = /WRONGPASS.*colon.* user:@host /
    await expect(nodes.stores[0].ready({ timeout: 60_000 })).rejects.toMatchObject(refusal(advice))
  })

  it('works for a user that is limited to its prefix, and polls if that user has no channels', async () => {
    using client = connect(server().url)
    await client.acl('SETUSER', 'shop', 'on', '>secret', '~shop:*', 'resetchannels', '+@all', '-@dangerous', '+info')
    const engine = redis(server().url.replace('//', '//shop:secret@'), { prefix: 'shop:' })
    await using nodes = await readyStores([engine, engine])

    await nodes.stores[0].lock('job', () => nodes.stores[0].put('k', 1))
    await expect.poll(() => nodes.stores[1].peek('k'), EVENTUALLY).toBe(1)
    expect(nodes.warnings).toContainEqual(expect.stringContaining('polls for changes'))
  })

  it('keeps fencing tokens rising, and tells holders and watchers, when the server loses its data', async () => {
    await using volatile = await RedisServer.start()
    await using nodes = await readyStores([redis(volatile.url), redis(volatile.url)], { lease: 60_000 })
    const [a, b] = nodes.stores
    const { fence, signal } = await holdLock(a, 'job')
    await b.put('lost', 1)
    const watch = a.watch('watched')
    await watch.next()

    await volatile.kill()
    await volatile.resume()
    await expect(watch.next()).rejects.toMatchObject({ code: 'ERR_LIMIT', message: expect.stringMatching(/missed/) })
    expect(await b.lock('job', (next) => next.fence)).toBeGreaterThan(fence)
    await expect(a.put('k', 1, { fence })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    expect(b.has('lost')).toBe(false)
    await aborted(signal)
  })

  it('leaves no expired values, change log or sessions behind', async () => {
    using client = connect(server().url)
    await using nodes = await readyStores([redis(server().url), redis(server().url)])
    const main = `tsunagi:{${nodes.stores[0].name}}`

    await nodes.stores[0].putMany(
      Array.from({ length: 1200 }, (_, i) => [`k${i}`, i]),
      { ttl: 1 },
    )
    // Each node has two keys.
    await expect
      .poll(() => Promise.all([client.hlen(`${main}:entries`), client.zcard(`${main}:changes`)]), EVENTUALLY)
      .toEqual([4, 0])
    await nodes.cluster.close()
    expect(await client.keys(`${main}*`)).toEqual([main])
    expect((await client.hkeys(main)).sort()).toEqual(['format', 'id', 'version'])
  })
})
