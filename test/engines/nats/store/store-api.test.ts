/** @module-tag long */
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { systemClock } from '../../../../src/base/clock.ts'
import { Bucket } from '../../../../src/engines/nats/store/bucket.ts'
import { nats } from '../../../../src/engines/nats/store/index.ts'
import { Expiries } from '../../../../src/store/engine/expiries.ts'
import { DELETIONS, expectInvalidation } from '../../../store/stores.ts'
import { Cluster } from '../../../support/cluster.ts'
import { NatsServer } from '../../../support/nats-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { InterruptibleProxy } from '../interruptible-proxy.ts'
import { engineContext } from './engine-context.ts'

describeTools('a store on NATS, like one on any other engine,', ['nats-server'], () => {
  let server: NatsServer
  let cluster: Cluster
  let nodes = 0
  beforeAll(async () => {
    server = await NatsServer.start('jetstream: { store_dir: "js" }')
    cluster = await Cluster.create()
  })
  afterAll(async () => {
    await cluster[Symbol.asyncDispose]()
    await server[Symbol.asyncDispose]()
  })

  async function open(name: string, storage: 'memory' | 'file' = 'memory') {
    const node = await cluster.start(`n${++nodes}`)
    const store = node.store({ name, engine: nats({ servers: server.address, storage }) })
    await store.ready({ timeout: 60_000 })
    return { node, store }
  }
  const log = () => cluster.log.map(({ text }) => text).join('\n')

  it.each(DELETIONS)('invalidates a running computation on %s', async (name, remove) => {
    await expectInvalidation((await open(name)).store, (await open(name)).store, remove)
  })

  it('applies the writes to a key in the order of their calls', async () => {
    const { store } = await open('order')
    await store.put('k', 0)
    await Promise.all([store.delete('k'), store.put('k', 1), store.put('k', 2)])
    expect(store.peek('k')).toBe(2)
  })

  it('replaces a silent connection within the timeout that the manual recommends', async () => {
    await using proxy = await InterruptibleProxy.to(server.port)
    const node = await cluster.start('silenced')
    await using store = node.store({ name: 'silent', engine: nats({ servers: proxy.address }) })
    await store.ready({ timeout: 60_000 })
    proxy.silence()
    await store.put('k', 1, { timeout: 30_000 })
    expect(store.peek('k')).toBe(1)
  }, 100_000)

  it('reads the replicas from a URL, and warns about other parameters', async () => {
    await expect(cluster.start('even', { stores: `nats://${server.address}?replicas=2` })).rejects.toThrow('1, 3 or 5')
    await (await cluster.start('url', { stores: `nats://${server.address}?bucket=x` })).store().ready()
    expect(log()).toContain('Pass these options to nats(): bucket')
  })

  it('does not let stores that share a bucket clear each other', async () => {
    const node = await cluster.start('sharing', {
      stores: { engine: nats({ servers: server.address, bucket: 'staging' }) },
    })
    const [orders, cache] = [node.store({ name: 'orders' }), node.store({ name: 'cache' })]
    await orders.put('k', 1)
    expect((await open('staging')).store.peek('k')).toBe(1)
    expect(log()).toContain('shares the NATS bucket staging')
    await expect(cache.clear()).rejects.toMatchObject({ code: 'ERR_STORE_REFUSED' })
    await cache.close()
    expect(await orders.clear()).toBe(1)
  })

  it.each([false, true])('removes old deletion markers, with deny_delete: %s', async (deny_delete) => {
    let skippedMs = 0
    const clock: typeof systemClock = {
      now: () => systemClock.now() + skippedMs,
      // The purger runs once a minute.
      after: (ms, run) => systemClock.after(ms === 60_000 ? 50 : ms, run),
    }
    const engine = nats({ servers: server.address }).open(engineContext(`markers-${deny_delete}`, { clock }))
    const admin = await connect({ servers: server.address })
    try {
      await engine.ready()
      const [{ streams }, stream] = [await jetstreamManager(admin), `KV_markers-${deny_delete}`]
      await streams.update(stream, { deny_delete })
      for (const key of ['gone', 'kept']) {
        await engine.submit({ kind: 'put', key, value: 1 })
        await engine.submit({ kind: 'delete', key })
      }
      const { version } = await engine.submit({ kind: 'put', key: 'kept', value: 2 })

      skippedMs = 3_600_000
      await expect
        .poll(() => streams.info(stream), { timeout: 20_000 })
        .toMatchObject({ state: { messages: 1, first_seq: version.sequence } })
    } finally {
      await Promise.all([engine.close(), admin.close()])
    }
  })

  it('does not resend a put after a later put to its key', async () => {
    const { store } = await open('resend')
    const admin = await connect({ servers: server.address })
    using publish = vi.spyOn(Object.getPrototypeOf(jetstream(admin)), 'publish')
    await admin.close()

    publish.mockRejectedValueOnce(Object.assign(new Error('not the leader'), { code: 10009 }))
    const first = store.put('job', 'running')
    await setImmediate()
    await Promise.all([first, store.put('job', 'done')])
    expect(await store.get('job', { consistent: 'strict' })).toBe('done')
    await expect(store.put('job', '', { expected: await first })).rejects.toMatchObject({ code: 'ERR_VERSION' })
  })

  it('replaces a lost value whose revision a restored server has reused', { timeout: 120_000 }, async ({
    onTestFinished,
  }) => {
    const root = mkdtempSync(join(tmpdir(), 'tsunagi-restore-'))
    onTestFinished(() => rmSync(root, { recursive: true }))
    const settings = (name: string) => `jetstream: { store_dir: "${join(root, name)}" }`
    const wait = { timeout: 50_000 }
    await using own = await NatsServer.start(settings('live'))
    await using proxy = await InterruptibleProxy.to(own.port)
    const node = await cluster.start('late')
    await using late = node.store({ engine: nats({ servers: proxy.address }) })
    await late.put('k', 'saved', wait)
    cpSync(join(root, 'live'), join(root, 'backup'), { recursive: true })
    await late.put('k', 'lost')

    proxy.cut()
    await own.stop()
    await own.resume(settings('backup'))
    await using early = (await cluster.start('early')).store({ engine: nats({ servers: own.address }) })
    await early.put('k', 'new', wait)
    proxy.mend()
    expect(await late.get('k', { consistent: 'strict', ...wait })).toBe('new')
    expect(node.conditions.has('store-rewound')).toBe(true)
  })

  it('does not take a duplicate without a revision for an acknowledgment', async () => {
    const { store } = await open('uncommitted')
    const admin = await connect({ servers: server.address })
    using publish = vi.spyOn(Object.getPrototypeOf(jetstream(admin)), 'publish')
    await admin.close()

    publish.mockResolvedValueOnce({ seq: 0, duplicate: true })
    await store.put('k', 1)
    expect(store.peek('k')).toBe(1)
  })

  it('loads a bucket whose last message has been removed', async () => {
    await (await open('trimmed', 'file')).store.putMany(Object.entries({ a: 1, b: 2 }))
    const admin = await connect({ servers: server.address })
    await (await jetstreamManager(admin)).streams.deleteMessage('KV_trimmed', 2, false)
    await admin.close()
    expect([...(await open('trimmed', 'file')).store.keys()]).toEqual(['a'])
  })

  it('confirms the missing keys of a batch together', async () => {
    const { store } = await open('missing')
    using confirm = vi.spyOn(Bucket.prototype, 'catchUpAll')
    await store.deleteMany(['a', 'b', 'c'])
    expect(confirm).toHaveBeenCalledOnce()
  })

  it('finishes pending writes before its node leaves', async () => {
    const { node, store } = await open('leaving')
    const keys = Array.from({ length: 200 }, (_, i) => `k${i}`)
    await store.putMany(keys.map((key) => [key, 1]))
    expect((await Promise.all([store.deleteMany(keys), node.leave()]))[0]).toBe(200)
  })

  it('forgets the expiry times of overwritten values', async () => {
    const { store } = await open('sessions')
    using add = vi.spyOn(Expiries.prototype, 'add')
    for (let i = 0; i < 20; i++)
      await store.putMany(
        Array.from({ length: 100 }, (_, k) => [`k${k}`, i]),
        { ttl: 1e9 },
      )
    expect((add.mock.contexts[0] as Expiries).size).toBeLessThan(1500)
  })

  it('warns that the server is less durable than requested', async () => {
    await open('single')
    await open('single', 'file')
    expect(log()).toContain('keeps its settings: replicas 1, storage memory')
  })

  it('reports that the server has lost its data', async () => {
    const { node, store } = await open('lost')
    await store.put('k', 1)
    const admin = await connect({ servers: server.address })
    await (await jetstreamManager(admin)).streams.delete('KV_lost')
    await admin.close()
    await expect.poll(() => store.has('k'), { timeout: 50_000 }).toBe(false)
    expect(node.conditions.has('store-rewound')).toBe(true)
  })
})
