/** @module-tag long */
import { describe, expect, it } from 'vitest'
import type * as tsunagi from '../../src/index.ts'
import type { LockHandle, Store } from '../../src/store/index.ts'
import { connect } from '../engines/database/postgres-admin.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { RedisCluster } from '../support/redis-cluster.ts'
import { createDatabase } from '../support/store-server.ts'
import { describeTools } from '../support/tools.ts'
import { WAIT } from './application.ts'
import { expectRecording, restoreDirectory, restorePostgres, restoreRedis } from './recordings.ts'
import { fillSemaphore, KEEPER, SEMAPHORE } from './semaphores.ts'

const OPTIONS = { timeout: 120_000 }

type Stores = NonNullable<tsunagi.StartOptions['stores']>

/** Takes the lock that `fillSemaphore` has used. Resolves when its holders and its waiter are gone. */
async function expectLockAlone(store: Store): Promise<void> {
  const inspect = ({ fence }: LockHandle) => ({ fence, roles: [...store.roles] })
  const { fence, roles } = await store.lock(SEMAPHORE, inspect, WAIT)
  expect(roles).toMatchObject([{ name: SEMAPHORE, fence, waiting: 0 }])
  expect(fence).toBeGreaterThan(Number(await store.get('semaphore fence')))
}

async function expectSemaphoreFreed(stores: Stores): Promise<void> {
  await using cluster = await Cluster.create()
  const node = await cluster.start('keeper', { stores })
  await expectLockAlone(node.store({ name: 'shop' }))
  await node.leave()
}

/** Moves the keys of each recorded shard to the same shard of a new cluster. */
async function restoreShards(version: string): Promise<RedisCluster> {
  const cluster = await RedisCluster.start({ hasReplicas: false })
  for (const [index, { host, port }] of cluster.servers.entries()) {
    await using source = await restoreRedis(version, `shard-${index}.rdb`)
    for (const key of (await source.command('keys', '*')).match(/.+/g) ?? []) {
      expect(await source.command('migrate', host, `${port}`, key, '0', '60000')).toBe('OK')
    }
  }
  return cluster
}

// `application-data.test.ts` checks the rest of these recordings.
describe.each(['1.1.0', '2.0.0'])('the data of %s', (version) => {
  const title = 'frees the places of crashed holders'

  it(`${title} in a directory`, OPTIONS, async () => {
    using copy = restoreDirectory(version)
    await expectSemaphoreFreed(`file:${copy.path}`)
  })

  it(`${title} with members`, OPTIONS, async () => {
    using copy = restoreDirectory(version, 'members')
    await expectSemaphoreFreed({ directory: copy.path, ...KEEPER })
  })

  describeServer(POSTGRES, 'after a restore', (server) => {
    it(title, async () => {
      restorePostgres(version, server().url)
      await expectSemaphoreFreed(server().url)
    })
  })

  describeTools('Redis: after a restore', ['redis-server'], () => {
    it(title, OPTIONS, async () => {
      await using server = await restoreRedis(version)
      await expectSemaphoreFreed(server.url)
    })
  })

  describeServer(POSTGRES, 'compared with a new installation', (server) => {
    async function describeInstallation(url: string) {
      await using sql = connect(url)
      const routines = await sql`
        select proname, pg_get_function_arguments(oid), prosrc, proconfig::text from pg_proc where proname like 'tsunagi\\_%'`
      const ids = await sql`select encode(id, 'escape') from tsunagi_entries`.values()
      const candidates = ids.flat().flatMap((id) => /geocoder\\000(.*?)\\000/.exec(id)?.[1] ?? [])
      return { routines: new Map(routines.map((row) => [row.proname, row])), candidates: candidates.sort() }
    }

    it('has every routine that a new one has, and the same keys for a semaphore', async () => {
      const [restoredUrl, newUrl] = [await createDatabase(server()), await createDatabase(server())]
      restorePostgres(version, restoredUrl)
      await using cluster = await Cluster.create()
      await fillSemaphore((await cluster.start('keeper', { stores: newUrl })).store({ name: 'shop' }))

      const [recorded, current] = [await describeInstallation(restoredUrl), await describeInstallation(newUrl)]
      expect([...recorded.routines.keys()]).toEqual(expect.arrayContaining(['tsunagi_apply_v5', 'tsunagi_commit_v5']))
      for (const [name, routine] of current.routines) expect(recorded.routines.get(name), name).toEqual(routine)
      expect(recorded.candidates).toEqual(['1/3', '2/2', '3/1000'])
      expect(current.candidates).toEqual(recorded.candidates)
    })
  })

  describeTools('Redis Cluster: after a restore', ['redis-server'], () => {
    it('reads every store from its shard', OPTIONS, async () => {
      await using shards = await restoreShards(version)
      await expectSemaphoreFreed(shards.url)
      await expectRecording(version, shards.url)
    })
  })
})

it('opens the directory of three voters of 2.0.0 in one process', OPTIONS, async () => {
  using copy = restoreDirectory('2.0.0', 'voters')
  await using cluster = await Cluster.create()
  const store = (await cluster.start('heir', { stores: `file:${copy.path}` })).store({ name: 'shop' })

  await expectLockAlone(store)
  expect(await store.get('everywhere')).toBe(true)
})
