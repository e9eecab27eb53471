/**
 * What 1.1.0 was the first to store, as read by today's build, and by 1.0.0 after a rollback. These tests wait for leases, so
 * they are not in `test/released`, whose long tests run for every pull request.
 *
 * @module-tag long
 */
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import * as tsunagi from '../../src/index.ts'
import type { LockHandle, Store } from '../../src/store/index.ts'
import { runCommand } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { connect } from '../engines/database/postgres-admin.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { loadReleased, STORES, today, WAIT } from '../released/application.ts'
import { type Build, describeRelease } from '../released/build.ts'
import { expectRecording, restoreDirectory, restorePostgres, restoreRedis } from '../released/recordings.ts'
import { fillSemaphore, KEEPER, SEMAPHORE } from '../released/semaphores.ts'
import { Cluster } from '../support/cluster.ts'
import { RedisCluster } from '../support/redis-cluster.ts'
import { RedisServer } from '../support/redis-server.ts'
import { createDatabase } from '../support/store-server.ts'
import { describeTools } from '../support/tools.ts'

const VERSION = '1.1.0'
const OPTIONS = { timeout: 120_000 }

type Stores = NonNullable<tsunagi.StartOptions['stores']>

/** Takes the lock that `fillSemaphore` has used. Resolves when its holders and its waiter are gone. */
async function expectLockAlone(store: Store): Promise<void> {
  const inspect = ({ fence }: LockHandle) => ({ fence, roles: [...store.roles] })
  const { fence, roles } = await store.lock(SEMAPHORE, inspect, WAIT)
  expect(roles).toMatchObject([{ name: SEMAPHORE, fence, waiting: 0 }])
  expect(fence).toBeGreaterThan(Number(await store.get('semaphore fence')))
}

async function expectSemaphoreFreed(stores: Stores, build: Build): Promise<void> {
  await using cluster = await Cluster.create()
  const node = await cluster.start('keeper', { stores }, build.startNode)
  await expectLockAlone(node.store({ name: 'shop' }))
  await node.leave()
}

/** Moves the keys of each recorded shard to the same shard of a new cluster. */
async function restoreShards(): Promise<RedisCluster> {
  const cluster = await RedisCluster.start({ hasReplicas: false })
  for (const [index, { host, port }] of cluster.servers.entries()) {
    await using source = await restoreRedis(VERSION, `shard-${index}.rdb`)
    for (const key of (await source.command('keys', '*')).match(/.+/g) ?? []) {
      expect(await source.command('migrate', host, `${port}`, key, '0', '60000')).toBe('OK')
    }
  }
  return cluster
}

function describeCrashedHolders(build: Build, expectRest: (stores: string) => Promise<void> | void): void {
  const title = 'frees the places of crashed holders'

  it(`${title} in a directory`, OPTIONS, async () => {
    using copy = restoreDirectory(VERSION)
    await expectSemaphoreFreed(`file:${copy.path}`, build)
    await expectRest(`file:${copy.path}`)
  })

  it(`${title} with members`, OPTIONS, async () => {
    using copy = restoreDirectory(VERSION, 'members')
    await expectSemaphoreFreed({ directory: copy.path, ...KEEPER }, build)
  })

  describeServer(POSTGRES, 'after a restore', (server) => {
    it(title, async () => {
      restorePostgres(VERSION, server().url)
      await expectSemaphoreFreed(server().url, build)
      await expectRest(server().url)
    })
  })

  describeTools('Redis: after a restore', ['redis-server'], () => {
    it(title, OPTIONS, async () => {
      await using server = await restoreRedis(VERSION)
      await expectSemaphoreFreed(server.url, build)
      await expectRest(server.url)
    })
  })
}

describe(`today's build, on the data of ${VERSION}`, () => {
  // `application-data.test.ts` checks the rest.
  describeCrashedHolders(tsunagi, () => {})

  describeServer(POSTGRES, 'compared with a new installation', (server) => {
    async function describeInstallation(url: string) {
      await using sql = connect(url)
      const routines = await sql`
        select proname, pg_get_function_arguments(oid), prosrc, proconfig::text from pg_proc where proname like 'tsunagi\\_%'`
      const ids = await sql`select encode(id, 'escape') from tsunagi_entries`.values()
      const candidates = ids.flat().flatMap((id) => /geocoder\\000(.*?)\\000/.exec(id)?.[1] ?? [])
      return { routines: new Map(routines.map((row) => [row.proname, row])), candidates: candidates.sort() }
    }

    it('installs the same routines, and writes the same keys for a semaphore', async () => {
      const [restoredUrl, newUrl] = [await createDatabase(server()), await createDatabase(server())]
      restorePostgres(VERSION, restoredUrl)
      await using cluster = await Cluster.create()
      await fillSemaphore((await cluster.start('keeper', { stores: newUrl })).store({ name: 'shop' }))

      const [recorded, current] = [await describeInstallation(restoredUrl), await describeInstallation(newUrl)]
      expect([...recorded.routines.keys()]).toEqual(expect.arrayContaining(['tsunagi_apply_v5', 'tsunagi_commit_v5']))
      for (const [name, routine] of recorded.routines) expect(current.routines.get(name), name).toEqual(routine)
      expect(recorded.candidates).toEqual(['1/3', '2/2', '3/1000'])
      expect(current.candidates).toEqual(recorded.candidates)
    })
  })

  describeTools('Redis Cluster: after a restore', ['redis-server'], () => {
    it('reads every store from its shard', OPTIONS, async () => {
      await using shards = await restoreShards()
      await expectSemaphoreFreed(shards.url, tsunagi)
      await expectRecording(VERSION, shards.url)
    })
  })
})

describeRelease('1.0.0', `a rollback from ${VERSION}`, (released) => {
  const expectRest = (stores: string) => expectRecording(VERSION, stores, loadReleased('1.0.0'), released)
  describeCrashedHolders(released, expectRest)

  async function expectQueueing(stores?: Stores): Promise<void> {
    await using cluster = await Cluster.create()
    const options = stores === undefined ? {} : { stores }
    const holder = await cluster.start('holder', options, today.startNode)
    await fillSemaphore(holder.store())
    const old = await cluster.start('old', { ...options, connectTo: holder.name }, released.startNode)
    await old.ready({ nodes: 1, ...WAIT })
    const store = old.store()
    await store.ready({ nodes: 1, ...WAIT })

    await expect(store.lock(SEMAPHORE, () => {}, { concurrency: 3 })).rejects.toThrow(/concurrency/)
    await expect(store.lock(SEMAPHORE, () => {}, { timeout: 0 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    await expect.poll(() => [...store.roles], WAIT).toMatchObject([{ node: holder.name, waiting: 2 }])
    await Promise.all([expectLockAlone(store), holder.leave()])
  }

  const title = 'waits for the holders that are still running'
  it(title, OPTIONS, () => expectQueueing())
  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'in a mixed cluster', (server) => it(title, () => expectQueueing(server().url)))
  }

  describeTools('on a Redis Cluster', ['redis-server'], () => {
    it('refuses the cluster, and reads its stores once they have moved to a single server', OPTIONS, async () => {
      await using shards = await restoreShards()
      await using cluster = await Cluster.create()
      const old = await cluster.start('old', { stores: shards.url }, released.startNode)
      await expect(old.store({ name: 'shop' }).ready(WAIT)).rejects.toMatchObject({ code: 'ERR_STORE_REFUSED' })
      await old.close()

      await using single = await RedisServer.start()
      using folder = new Folder()
      for (const store of STORES) {
        const file = join(folder.path, `${store}.jsonl`)
        for (const args of [
          ['export', shards.url, file, '--store', store],
          ['import', single.url, file],
        ]) {
          const { code, text } = await runCommand(['store', ...args])
          expect(code, text).toBe(0)
        }
      }
      await expectRest(single.url)
    })
  })
})
