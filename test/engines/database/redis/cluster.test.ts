/** @module-tag long */
import { join } from 'node:path'
import { Worker } from 'bullmq'
import type { SessionData } from 'express-session'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { createTsunagiBackend } from '../../../../src/adapters/bullmq/index.ts'
import { TsunagiSessionStore } from '../../../../src/adapters/express-session.ts'
import { redis } from '../../../../src/engines/database/redis/index.ts'
import type { Session } from '../../../../src/engines/database/session.ts'
import { Actor, type TsunagiNode } from '../../../../src/index.ts'
import { aborted } from '../../../../src/store/locks/roles.ts'
import { storeInternals } from '../../../../src/store/store-impl.ts'
import { openQueue } from '../../../adapters/bullmq/queue-nodes.ts'
import { Home, runCommand } from '../../../cli/support.ts'
import { read } from '../../../docs/pages.ts'
import { Authority } from '../../../support/certificates.ts'
import { Cluster } from '../../../support/cluster.ts'
import { freePort } from '../../../support/otp.ts'
import { RedisCluster, type RedisClusterOptions } from '../../../support/redis-cluster.ts'
import { RedisServer } from '../../../support/redis-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { FaultyProxy } from '../faulty-proxy.ts'
import { holdLock, openStores, readyStores } from '../servers.ts'
import { EVENTUALLY, Workload } from '../workload.ts'

const DURABLE = { appendonly: 'yes', appendfsync: 'always' }
const LONG_LEASE = { lease: 120_000 }
const WAIT = { timeout: 60_000 }

class Counter extends Actor {
  override state = { count: 0 }

  add(): number {
    return ++this.state.count
  }
}

const refusal = (pattern: RegExp) => ({ code: 'ERR_STORE_REFUSED', message: expect.stringMatching(pattern) })
const complaints = ({ log }: Cluster): string[] =>
  log.filter(({ level }) => level === 'warn' || level === 'error').map(({ text }) => text)

/** Opens `count` stores on each shard, whose names are chosen for their slots. */
async function openOnEachShard(node: TsunagiNode, url: string, count: number, options: object) {
  const stores = ['bfj', 'cgk', 'ade'].map((names) =>
    [...names].slice(0, count).map((name) => node.store({ name, engine: redis(url), ...options })),
  )
  await Promise.all(stores.flat().map((store) => store.ready(WAIT)))
  return stores
}

for (const program of ['redis-server', 'valkey-server'] as const) {
  const start = (options: RedisClusterOptions = {}) => RedisCluster.start({ program, settings: DURABLE, ...options })

  describeTools(`Redis Cluster of ${program}`, [program], () => {
    describe('that stays up', { timeout: 120_000 }, () => {
      let servers: RedisCluster
      beforeAll(async () => {
        servers = await start()
      }, 120_000)
      afterAll(() => servers?.[Symbol.asyncDispose]())

      const twoNodes = (options: object = {}) =>
        readyStores([redis(servers.url), redis(servers.url)], { ...LONG_LEASE, ...options })

      it('spreads stores over the shards, with two connections each, from the URL of a replica', async () => {
        const url = `redis://${servers.addressOf(await servers.replicaOf(await servers.primaryOf('a')))}`
        await using cluster = await Cluster.create()
        const stores = await openOnEachShard(await cluster.start('a'), `${url}?connectionName=spread`, 2, LONG_LEASE)
        await Promise.all(stores.flat().map((store) => store.put('k', 1)))

        for (const primary of await servers.primaries()) {
          const connections = async () => (await primary.command('client', 'list')).match(/name=spread/g)?.length
          await expect.poll(connections, EVENTUALLY).toBe(4)
          expect((await primary.command('keys', 'tsunagi:{?}:entries')).split('\n')).toHaveLength(2)
        }
        expect(complaints(cluster)).toEqual([])
      })

      const moves: Record<string, (store: string) => Promise<unknown>> = {
        'a resharding': async (store) => (await servers.beginMigration(store)).finish(),
        'a manual failover': async (store) => servers.failOver(await servers.primaryOf(store)),
        ...(program === 'valkey-server' && { 'an atomic migration': (store) => servers.migrateAtomically(store) }),
      }

      it.for(Object.entries(moves))('applies each write once, and keeps locks, through %s', async ([, move]) => {
        await using nodes = await twoNodes()
        const { signal } = await holdLock(nodes.stores[0], 'job')
        const workload = new Workload(nodes.stores)
        for (let round = 0; round < 3; round++) {
          await workload.progress()
          await move(nodes.stores[0].name)
        }
        await workload.progress()
        await workload.verify()
        expect([signal.aborted, nodes.warnings]).toEqual([false, []])
        for (const node of nodes.cluster.nodes) expect(node.conditions.list()).toEqual([])
      })

      it.for(Object.entries(moves))(
        'notices %s without a heartbeat, and is woken on the new primary',
        async ([, move]) => {
          await using nodes = await twoNodes({ heartbeat: 100_000, lease: 500_000 })
          const [writer, copy] = nodes.stores
          const { pool } = storeInternals(copy).core.engine.session as Session
          const before = pool.connection
          await move(writer.name)
          await vi.waitUntil(() => pool.connection !== before, EVENTUALLY)
          await copy.get('k', { consistent: 'strict' })
          for (let i = 0; i < 5; i++) {
            await writer.put('k', i)
            await expect.poll(() => copy.peek('k'), EVENTUALLY).toBe(i)
          }
          const primary = await servers.primaryOf(writer.name)
          expect(await primary.command('info', 'commandstats')).not.toContain('cmdstat_publish')
        },
      )

      it('starts no commit while a slot is migrating, and says what a stalled store waits for', async () => {
        await using nodes = await twoNodes()
        const [store] = nodes.stores
        const migration = await servers.beginMigration(store.name)
        // This write needs a key that does not exist yet, after it has changed others.
        const write = store.put('k', 1, { ttl: 3_600_000, ...WAIT })
        write.catch(() => {})
        do {
          await expect(store.get('other', { timeout: 200 })).rejects.toThrow(/slot is migrating.*redis-cluster\.md/)
        } while (await migration.moveKey())
        await migration.finish()

        await write
        expect(await migration.target.command('zcard', `tsunagi:{${store.name}}:expiries`)).toBe('1')
      })

      it('runs actors, queues and sessions under load while their slots move', async () => {
        await using cluster = await Cluster.create()
        const stores = servers.url
        const [a, b] = [await cluster.join('a', { stores }), await cluster.join('b', { stores })]
        await Promise.all([a, b].map((node) => node.hostActors({ Counter })))
        const [queue, sessions, processed] = [openQueue('jobs', a), new TsunagiSessionStore(b), [] as number[]]
        const process = async ({ data }: { data: number }) => void processed.push(data)
        const worker = new Worker('jobs', process, { connection: b as never }, createTsunagiBackend)
        await using _ = { [Symbol.asyncDispose]: async () => void (await Promise.all([worker.close(), queue.close()])) }

        let [rounds, isRunning] = [0, true]
        const load = (async () => {
          for (; isRunning; rounds++) {
            const [count] = await Promise.all([
              b.actor<Counter>('Counter', 'visits', WAIT).add(),
              queue.add('job', rounds),
              sessions.set(`${rounds}`, { cookie: { originalMaxAge: null } } as SessionData),
            ])
            expect(count).toBe(rounds + 1)
          }
        })()
        const progress = (goal = rounds + 10) => Promise.race([load, vi.waitUntil(() => rounds > goal, EVENTUALLY)])
        await progress()
        const names = new Set([...a.stores(), ...b.stores()].map(({ name }) => name))
        expect(names.size).toBeGreaterThanOrEqual(3)
        for (const name of names) {
          await (await servers.beginMigration(name)).finish()
          await progress()
        }
        isRunning = false
        await load

        await expect.poll(() => queue.getCompletedCount(), EVENTUALLY).toBe(rounds)
        expect(processed).toEqual(Array.from({ length: rounds }, (_, i) => i))
        expect(await sessions.length()).toBe(rounds)
        expect(complaints(cluster)).toEqual([])
      })

      it('exports a store, and imports it on another shard', { tags: ['build'] }, async () => {
        using home = new Home()
        await using cluster = await Cluster.create()
        const node = await cluster.start('a')
        const open = (prefix: string) => node.store({ name: prefix, engine: redis(servers.url, { prefix }) })
        await open('{a}').put('k', 1)
        const run = (command: string, name: string) =>
          runCommand(
            ['store', command, servers.url, join(home.path, 'file'), '--store', name, '--prefix', name],
            cluster,
          )

        expect(await run('export', '{a}')).toMatchObject({ code: 0 })
        expect(await run('import', '{b}')).toMatchObject({ code: 0 })
        expect(await open('{b}').get('k', { consistent: 'strict' })).toBe(1)
      })

      it("works with a `keyPrefix`, for a user with the manual's ACL", async () => {
        const rules = /`(~tsunagi.*?)`/.exec(read('docs/operate/postgres-and-redis.md'))?.[1]?.split(' ') ?? []
        for (const server of servers.servers) await server.command('acl', 'setuser', 'shop', 'on', '>secret', ...rules)
        const engine = redis(`${servers.url.replace('//', '//shop:secret@')}?keyPrefix=tsunagi:app:`)
        await using nodes = await readyStores([engine, engine], { heartbeat: 100_000, lease: 500_000 })
        await nodes.stores[0].put('k', 1)
        await expect.poll(() => nodes.stores[1].peek('k'), EVENTUALLY).toBe(1)
        expect(nodes.warnings).toEqual([])
      })

      it.for([
        ['another database', () => redis(`${servers.url}/3`), /SELECT is not allowed|DB index is out of range/],
        ['an empty hash tag', () => redis(servers.url, { prefix: '{}' }), /empty hash tag/],
      ] as const)('refuses %s', async ([, engine, reason]) => {
        await using nodes = await openStores([engine()])
        await expect(nodes.stores[0].ready(WAIT)).rejects.toMatchObject(refusal(reason))
      })

      it('connects through `natMap`', async () => {
        const primary = await servers.primaryOf('mapped')
        await using proxy = await FaultyProxy.to(primary.url)
        const natMap = { [servers.addressOf(primary)]: { host: '127.0.0.1', port: Number(new URL(proxy.url).port) } }
        let replies = ''
        proxy.rewriteReply = (data) => {
          replies += data
          return data
        }
        await using nodes = await readyStores([redis(servers.url, { client: { natMap } })], { name: 'mapped' })
        await nodes.stores[0].put('k', 'through the proxy')
        await nodes.stores[0].get('k')
        expect(replies).toContain('through the proxy')
      })

      it("keeps reporting a shard's eviction policy while one of its stores is open", async () => {
        const primary = await servers.primaryOf('a')
        await primary.command('config', 'set', 'maxmemory-policy', 'allkeys-lru')
        await using _ = {
          [Symbol.asyncDispose]: async () =>
            void (await primary.command('config', 'set', 'maxmemory-policy', 'noeviction')),
        }
        await using cluster = await Cluster.create()
        const node = await cluster.start('a')
        const stores = (await openOnEachShard(node, servers.url, 3, LONG_LEASE)).flat()
        const problems = () => node.conditions.list().map(({ subject }) => subject)

        for (const store of stores.toSorted((x, y) => y.name.localeCompare(x.name))) {
          expect(problems()).toEqual([`${servers.url} (shard ${servers.addressOf(primary)})`])
          await store.close()
        }
        expect([problems(), complaints(cluster).length]).toEqual([[], 1])
      })
    })

    describe('that loses a server', { timeout: 120_000 }, () => {
      it.for(['kill', 'freeze'] as const)("follows a failover after a %s of the URL's server", async (how) => {
        await using servers = await start()
        await using cluster = await Cluster.create()
        const node = await cluster.start('a')
        const [onFailed = [], ...others] = await openOnEachShard(node, servers.url, 3, { heartbeat: 500, lease: 4000 })
        const { signal } = await holdLock(others[0]?.[0] as never, 'job')

        const [primary, ...rest] = servers.servers as [RedisServer, ...RedisServer[]]
        const replica = await servers.replicaOf(primary)
        await replica.command('config', 'set', 'cluster-replica-no-failover', 'yes')
        for (const server of rest) await server.command('config', 'resetstat')

        // The failover starts only once the stores have tried the old primary again.
        await servers.fail(primary, how)
        const countLookups = async (): Promise<number> => {
          const stats = (await Promise.all(rest.map((server) => server.command('info', 'commandstats')))).join()
          return [...stats.matchAll(/cluster\|slots:calls=(\d+)/g)].reduce((sum, [, calls]) => sum + Number(calls), 0)
        }
        await expect.poll(countLookups, EVENTUALLY).toBeGreaterThanOrEqual(2 * onFailed.length)
        await replica.command('config', 'set', 'cluster-replica-no-failover', 'no')
        await Promise.all(onFailed.map((store) => store.increment('n', 1, WAIT)))
        await node.store({ name: 'opened later', engine: redis(servers.url) }).put('k', 1, WAIT)

        const outage = () => complaints(cluster).filter((line) => !line.includes('rewound'))
        const shard = `${servers.url} (shard ${servers.addressOf(primary)})`
        await expect
          .poll(outage, EVENTUALLY)
          .toEqual([
            expect.stringContaining(`${shard} is unreachable`),
            expect.stringContaining(`${servers.url} (shard ${servers.addressOf(replica)}) is available again`),
          ])
        expect(outage()[0], 'no attempt has waited for its timeout').not.toContain('does not respond')
        expect(signal.aborted).toBe(false)
      })

      it('reports the writes that a failover has lost on a server without WAIT, and aborts locks', async () => {
        await using servers = await start()
        await using nodes = await readyStores([redis(servers.url), redis(servers.url)], { name: 'a', ...LONG_LEASE })
        const [remote, copy] = nodes.stores
        const primary = await servers.primaryOf('a')
        await copy.put('k', 'replicated')
        await servers.detachReplica(primary)
        await copy.put('k', 'lost')
        const { fence, signal } = await holdLock(remote, 'job')

        await servers.fail(primary)
        await aborted(signal)
        await expect.poll(() => copy.peek('k'), EVENTUALLY).toBe('replicated')
        expect(await copy.lock('job', (next) => next.fence, WAIT)).toBeGreaterThan(fence)
        for (const node of nodes.cluster.nodes)
          expect(node.conditions.list()).toMatchObject([{ kind: 'store-rewound' }])
      })

      it('shows a failed shard as one problem in `tsunagi status`', { tags: ['build'] }, async () => {
        await using servers = await start({ hasReplicas: false })
        await using cluster = await Cluster.create()
        const node = await cluster.start('a')
        const [healthy = [], , onFailed = []] = await openOnEachShard(node, servers.url, 3, {
          heartbeat: 500,
          lease: 3000,
        })
        const primary = await servers.primaryOf('a')

        await servers.fail(primary)
        await vi.waitUntil(() => onFailed.every(({ status }) => status.failure !== undefined), EVENTUALLY)
        await Promise.all(healthy.map((store) => store.put('k', 1)))
        const problems = async () =>
          JSON.parse((await runCommand(['status', node.name, '--json'], cluster)).text).problems
        const text = expect.stringContaining(`(shard ${servers.addressOf(primary)}) is unreachable`)
        await expect.poll(problems, EVENTUALLY).toMatchObject([{ kind: 'store', count: 3, text }])
        expect(onFailed[0]?.status.server?.address, 'groups the problems').toContain(servers.addressOf(primary))

        await servers.recover()
        await Promise.all(onFailed.map((store) => store.put('k', 1, WAIT)))
        await expect.poll(() => complaints(cluster), EVENTUALLY).toHaveLength(2)
      })
    })

    it('verifies the name in the URL when the shards announce IP addresses', { timeout: 120_000 }, async () => {
      using authority = new Authority()
      authority.write('server', { names: ['DNS:localhost'] })
      const files = { 'tls-cert-file': authority.at('server.crt'), 'tls-key-file': authority.at('server.key') }
      const tlsPorts: number[] = []
      const settingsOf = async () => ({ 'tls-port': `${tlsPorts[tlsPorts.push(await freePort()) - 1]}` })
      const settings = { ...DURABLE, ...files, 'tls-auth-clients': 'no' }
      await using servers = await start({ hasReplicas: false, settings, settingsOf })
      // Redis 7.0 announces its TLS ports only if the cluster bus uses TLS too.
      const natMap = Object.fromEntries(
        servers.servers.map((server, i) => [servers.addressOf(server), { host: '127.0.0.1', port: tlsPorts[i] }]),
      )

      const engine = redis(`rediss://localhost:${tlsPorts[0]}?family=4`, {
        client: { natMap, tls: { ca: authority.ca } },
      })
      await using nodes = await readyStores([engine], { name: 'a' })
      expect(await nodes.stores[0].increment('n')).toBe(1)
    })
  })
}

describeTools('a Redis server that restricts scripts', ['redis-server'], () => {
  it.for([
    ['TIME', ['~*', '-time'], /does not let scripts call TIME/],
    ['undeclared keys', ['~tsunagi:{shop}'], /does not let scripts use undeclared keys/],
  ] as const)('is refused with the cause if it rejects %s', async ([, rules, reason]) => {
    await using server = await RedisServer.start()
    await server.command('acl', 'setuser', 'shop', 'on', '>secret', '&*', '+@all', ...rules)
    await using nodes = await openStores([redis(server.url.replace('//', '//shop:secret@'))], { name: 'shop' })
    await expect(nodes.stores[0].ready(WAIT)).rejects.toMatchObject(refusal(reason))
  })
})
