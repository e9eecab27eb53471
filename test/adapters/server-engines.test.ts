/** @module-tag long */
// What differs on PostgreSQL and Redis. The adapters' other tests run on these engines with `TSUNAGI_TEST_STORE`.
import { Worker } from 'bullmq'
import type { SessionData } from 'express-session'
import { expect, it } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import { KeyvTsunagi } from '../../src/adapters/keyv.ts'
import { createRunCoordinator } from '../../src/adapters/node-cron.ts'
import { TsunagiRateLimitStore } from '../../src/adapters/rate-limit.ts'
import { RateLimiterTsunagi } from '../../src/adapters/rate-limiter-flexible.ts'
import { TsunagiThrottlerStorage } from '../../src/adapters/throttler.ts'
import { deferred } from '../../src/base/wait.ts'
import { atom, type Term, type TsunagiNode, tuple } from '../../src/index.ts'
import { runCommand } from '../cli/support.ts'
import { describeServer } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { openProcess } from '../support/scene.ts'
import { createDatabase, STORE_SERVERS } from '../support/store-server.ts'
import { openQueue, WAIT } from './bullmq/queue-nodes.ts'

/** Counts one visit in every adapter. */
async function visit(node: TsunagiNode): Promise<unknown[]> {
  const [sessions, cache] = [new TsunagiSessionStore(node), new KeyvTsunagi(node)]
  await sessions.set(node.name, { cookie: { originalMaxAge: null } } as SessionData)
  await cache.set('visits', Number((await cache.get('visits')) ?? 0) + 1)

  return [
    await sessions.length(),
    await cache.get('visits'),
    (await new TsunagiRateLimitStore(node).increment('ada')).totalHits,
    (await new RateLimiterTsunagi({ storeClient: node, points: 9, duration: 600 }).consume('ada')).consumedPoints,
    (await new TsunagiThrottlerStorage(node).increment('ada', 600_000, 9, 0, 'default')).totalHits,
    await createRunCoordinator(node).shouldRun('report', 600_000),
  ]
}

for (const [kind, serverKind] of Object.entries(STORE_SERVERS)) {
  describeServer(serverKind, 'a node that keeps all its stores in the server', (server) => {
    it("keeps no values for the adapters, and shares them with nodes that it isn't connected to", async () => {
      await using cluster = await Cluster.create()
      const stores = await createDatabase(server())
      const [a, b] = [await cluster.start('a', { stores }), await cluster.start('b', { stores })]

      expect(await visit(a)).toEqual([1, 1, 1, 1, 1, true])
      expect(await visit(b)).toEqual([2, 2, 2, 2, 2, false])
      expect(a.stores().map(({ engine, keep }) => [engine, keep])).toEqual(new Array(6).fill([kind, 'none']))
    })

    it('lets the application choose `keep` for an adapter', async () => {
      await using cluster = await Cluster.create()
      const node = await cluster.start('a', { stores: await createDatabase(server()) })
      const opened = node.store({ name: 'rate-limit' })
      await new TsunagiRateLimitStore(node, { prefix: '' }).increment('ada')
      await new KeyvTsunagi(node, { keep: 'all', consistent: false }).set('tea', '4')
      expect([opened.peek('ada'), node.store({ name: 'keyv' }).peek('tea')]).toEqual([1, '4'])
    })

    it('keeps its jobs when it stops', async () => {
      await using cluster = await Cluster.create()
      const stores = await createDatabase(server())
      const a = await cluster.start('a', { stores })
      const queue = openQueue('emails', a)
      await queue.add('welcome', { to: 'ada' })
      expect(a.store({ name: 'bullmq' })).toMatchObject({ engine: kind, keep: 'all' })
      await queue.close()
      await a.close()

      const processed = deferred<unknown>()
      const connection = await cluster.start('b', { stores })
      const worker = new Worker(
        'emails',
        async (job) => processed.resolve(job.data),
        { connection },
        createTsunagiBackend,
      )
      expect(await processed.promise).toEqual({ to: 'ada' })
      await worker.close()
      expect(cluster.lines('warn', 'only in memory')).toEqual([])
    })

    it("answers Elixir's reads and watches from the server, with atoms intact", async () => {
      await using cluster = await Cluster.create()
      const store = { keep: 'none', atoms: 'strings' } as const
      const client = await openProcess(await cluster.start('a', { stores: await createDatabase(server()), store }))
      const call = (request: string, ...args: Term[]) => {
        return client.call('tsunagi_store', tuple(atom(request), ...args), WAIT)
      }
      const [ok, tea] = [atom('ok'), atom('tea')]

      const [, version] = (await call('put', 'drink', tea)) as [unknown, string]
      expect(await call('get', 'drink')).toEqual(tuple(ok, tea))
      expect(await call('entry', 'drink')).toEqual(tuple(ok, tea, version))
      expect(await call('get', 'food')).toBe(atom('error'))
      expect([await call('has', 'drink'), await call('has', 'food')]).toEqual([true, false])
      expect(await call('keys', 'dr')).toEqual(tuple(ok, ['drink']))

      await call('watch', 'drink')
      expect(((await client.receive()) as unknown[])[2]).toEqual(tuple(atom('put'), 'drink', tea, version))
    })

    it('is reported if its peer uses another database, with the server but not the password', async () => {
      await using cluster = await Cluster.create()
      const withPassword = async (): Promise<string> => {
        const url = new URL(await createDatabase(server()))
        // Neither test server checks passwords.
        return Object.assign(url, { username: url.username || 'default', password: 'hunter2' }).href
      }
      const a = await cluster.start('a', { stores: await withPassword(), store: {} })
      await cluster.join('b', { stores: await withPassword(), store: {} })
      await expect.poll(() => cluster.lines('error', 'holds different data'), WAIT).toHaveLength(2)

      const { code, text } = await runCommand(['status', a.name, '--timeout', '30000'], cluster)
      expect(text).toContain('✖ store tsunagi_store is divided')
      expect(text).toMatch(new RegExp(`^  ${kind}://\\S*127\\.0\\.0\\.1:\\d+\\S* holds tsunagi_store$`, 'm'))
      expect(text + JSON.stringify(cluster.log)).not.toContain('hunter2')
      expect(code).toBe(1)
    })
  })
}
