/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { startNode } from '../../src/index.ts'
import { countStart, createOwnedDatabase, startStore } from '../engines/database/postgres-admin.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { EVENTUALLY, Workload } from '../engines/database/workload.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease } from './build.ts'

describeRelease('0.4.0', 'a PostgreSQL installation', (released) => {
  let nodes = 0
  async function open(cluster: Cluster, url: string, start = released.startNode) {
    const node = await cluster.start(`node${nodes++}`, { stores: url }, start)
    const store = node.store({ lease: 120_000 })
    await store.ready({ timeout: 60_000 })
    return { node, store }
  }

  describeServer(POSTGRES, 'shared with 0.4.0', (server) => {
    it('loses no write during a rolling upgrade and a rollback', async () => {
      await using db = await createOwnedDatabase(server())
      await using cluster = await Cluster.create()
      const written: number[] = []
      const run = async (start: typeof startNode) => {
        const { node, store } = await open(cluster, db.url, start)
        let isStopping = false
        const writing = (async () => {
          while (!isStopping) {
            const count = await store.increment('count')
            await store.put(`key:${count}`, count)
            written.push(count)
          }
        })()
        return async () => {
          isStopping = true
          await writing
          const acknowledged = [...written]
          await store.put('barrier', 1)
          expect(acknowledged.filter((count) => !store.has(`key:${count}`))).toEqual([])
          await node.close()
        }
      }

      const running = [await run(released.startNode), await run(released.startNode)]
      for (const start of [startNode, startNode, startNode, released.startNode, released.startNode]) {
        running.push(await run(start))
        await expect.poll(() => written.length, EVENTUALLY).toBeGreaterThan(written.length + 50)
        await running.shift()?.()
      }
      for (const stop of running) await stop()
      expect(written.toSorted((a, b) => a - b)).toEqual(written.map((_, i) => i + 1))
      expect(await db.schemas()).toEqual(['public'])
    })

    it('keeps commits in order while a 0.4.0 node reads them', async () => {
      await using db = await createOwnedDatabase(server())
      await using cluster = await Cluster.create()
      const old = await open(cluster, db.url)
      const patient = `${db.url}?lock_timeout=0`
      const [a, b] = [await open(cluster, patient, startNode), await open(cluster, patient, startNode)]
      await a.store.put('first', 1)

      const { puts } = await db.sql.begin(async (transaction) => {
        await transaction`select from tsunagi_entries where id = 'first' for update`
        const puts: Promise<unknown>[] = []
        for (const [key, { store }] of Object.entries({ first: a, second: b })) {
          const count = puts.push(store.put(key, 2))
          await vi.waitUntil(
            async () => (await db.sql`select from pg_locks where not granted`).length >= count,
            EVENTUALLY,
          )
        }
        expect(await db.sql`select from tsunagi_entries where id = 'second'`).toHaveLength(0)
        return { puts }
      })
      await Promise.all(puts)
      await expect.poll(() => old.store.getMany(['first', 'second']), EVENTUALLY).toEqual([2, 2])
    })

    it('keeps working for a role that cannot add functions, and lets it use them once they exist', async () => {
      await using db = await createOwnedDatabase(server())
      await using cluster = await Cluster.create()
      const old = await open(cluster, db.url)
      await db.sql.unsafe(`grant select, insert, update, delete on all tables in schema public to ${db.app};
        grant usage on sequence tsunagi_versions to ${db.app}`)
      await using limited = await startStore(db.appUrl)
      expect(limited.logs.join()).toContain(`tsunagi store schema --schema public --role ${db.app}`)

      const remote = (await open(cluster, db.appUrl, startNode)).node.store({ name: 'remote', keep: 'none' })
      await remote.put('k', 1)
      expect(await remote.get('k')).toBe(1)

      await using owner = await startStore(db.url)
      const workload = new Workload([old.store, limited.store, owner.store])
      await workload.progress()
      // The limited node finds the new functions when it reconnects.
      await server().stop()
      await server().resume()
      await workload.progress()
      await workload.verify()
      expect(limited.logs.join()).not.toContain('error:')
      expect((await countStart(db.appUrl)).logs).not.toContain('slower')
    })

    it('stops a 0.4.0 node that cannot see it, and reports one that has started afresh', async () => {
      await using db = await createOwnedDatabase(server())
      await using cluster = await Cluster.create()
      await countStart(db.url)
      await expect(open(cluster, db.url)).rejects.toThrow(/"tsunagi_format"/)
      expect(await (await open(cluster, `${db.url}?search_path=tsunagi`)).store.increment('starts')).toBe(2)

      await db.sql`drop type public.tsunagi_format`
      await open(cluster, db.url)
      expect((await countStart(db.url)).logs).toMatch(/error: .*hold separate stores/)
    })

    it('stays separate if 0.4.0 has put it into a schema named tsunagi', async () => {
      await using db = await createOwnedDatabase(server())
      await using cluster = await Cluster.create()
      await db.sql`create schema tsunagi`
      await (await open(cluster, `${db.url}?search_path=tsunagi`)).store.put('starts', 10)

      expect((await countStart(db.url)).count).toBe(1)
      expect((await countStart(db.url, { schema: 'tsunagi' })).count).toBe(11)
    })
  })
})
