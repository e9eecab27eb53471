/** @module-tag long */
import { Redis } from 'ioredis'
import { expect, it } from 'vitest'
import { redis } from '../../src/engine-database/redis/index.ts'
import { aborted } from '../../src/roles/roles.ts'
import { RedisServer } from '../support/redis-server.ts'
import { describeServer, holdLock, openStores, REDIS, readyStores } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

function connect(url: string) {
  const client = new Redis(url)
  return Object.assign(client, { [Symbol.dispose]: () => client.disconnect() })
}

const refusal = (pattern: RegExp) => ({ code: 'ERR_STORE_REFUSED', message: expect.stringMatching(pattern) })

describeServer(REDIS, 'the driver', (server) => {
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
      ['reader:hunter3', /WRONGPASS/],
      ['reader:hunter2', /NOPERM/],
    ] as const) {
      await using nodes = await openStores([redis(server().url.replace('//', `//${login}@`))])
      const error = await nodes.stores[0].ready({ timeout: 60_000 }).catch((error: unknown) => error)
      expect(error).toMatchObject(refusal(reason))
      expect(JSON.stringify([`${error}`, error, nodes.warnings, nodes.stores[0].status])).not.toContain('hunter')
    }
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
    // Each node has one key.
    await expect
      .poll(() => Promise.all([client.hlen(`${main}:entries`), client.zcard(`${main}:changes`)]), EVENTUALLY)
      .toEqual([2, 0])
    await nodes.cluster.close()
    expect(await client.keys(`${main}*`)).toEqual([main])
    expect((await client.hkeys(main)).sort()).toEqual(['format', 'id', 'version'])
  })
})
