/** @module-tag long */
import { execFile, execFileSync } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it, vi } from 'vitest'
import { setupSql } from '../../../../src/engines/database/postgres/schema.ts'
import type { Store } from '../../../../src/store/index.ts'
import { aborted } from '../../../../src/store/locks/roles.ts'
import { PostgresServer } from '../../../support/postgres-server.ts'
import { connect, countStart, createOwnedDatabase, startStore } from '../postgres-admin.ts'
import { describeServer, holdLock, POSTGRES } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

const STRICT = { consistent: 'strict', timeout: 60_000 } as const

const dump = (url: string): Buffer => execFileSync('pg_dump', ['-Fc', '--schema=tsunagi', url])
const nextFence = (store: Store): Promise<number> => store.lock('job', ({ fence }) => fence)

async function restore(url: string, backup: Buffer, ...flags: string[]): Promise<void> {
  const restoring = promisify(execFile)('pg_restore', [...flags, '-d', url])
  restoring.child.stdin?.on('error', () => {}).end(backup)
  await restoring
}

/** Writes until a timeout gives the reason, which proves that the node has reconnected. */
async function expectBlocked(store: Store, reason: RegExp): Promise<void> {
  await expect.poll(() => store.put('blocked', 1, { timeout: 100 }).then(String, String), EVENTUALLY).toMatch(reason)
}

describeServer(POSTGRES, 'a rewind', (server) => {
  it('by pg_restore is detected', async () => {
    await using db = await createOwnedDatabase(server())
    await using owner = await startStore(db.url)
    await using node = await startStore(db.url)
    await node.store.put('price', 'saved')
    const backup = dump(db.url)
    await node.store.put('price', 'lost')
    const lock = await holdLock(node.store, 'job')

    await restore(db.url, backup, '--clean', '--if-exists', '--single-transaction')
    for (const { store } of [node, owner]) expect(await store.get('price', STRICT)).toBe('saved')
    await aborted(lock.signal)
    expect(await nextFence(owner.store)).toBeGreaterThan(lock.fence)
  })

  it('to a dump that lacks the newest functions succeeds if pg_restore keeps the schema', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql`drop routine tsunagi.tsunagi_apply_v5, tsunagi.tsunagi_commit_v5`
    const backup = dump(db.url)
    await using node = await startStore(db.url)
    await node.store.increment('starts')

    await restore(db.url, backup, '--clean', '--if-exists', '--single-transaction', '--schema=tsunagi')
    expect(await node.store.get('starts', STRICT)).toBe(1)
  })

  it('to a dump that lacks the newest functions blocks writes until another node has started', async () => {
    await using db = await createOwnedDatabase(server())
    await countStart(db.url)
    await db.sql`drop routine tsunagi.tsunagi_apply_v5, tsunagi.tsunagi_commit_v5`
    const backup = dump(db.url)
    await using node = await startStore(db.url)
    await node.store.put('starts', 10)

    await db.sql.unsafe('lock tsunagi.tsunagi_entries; drop schema tsunagi cascade')
    await restore(db.url, backup, '--single-transaction')
    await expectBlocked(node.store, /lacks tsunagi_apply_v5.*restart a node/)
    expect((await countStart(db.url)).count).toBe(2)
    expect(await node.store.get('starts', STRICT)).toBe(2)
  })

  it('is not disturbed by running nodes while the restore is incomplete', async () => {
    await using db = await createOwnedDatabase(server())
    await using node = await startStore(db.url)
    await node.store.put('price', 'saved')
    const backup = dump(db.url)
    await node.store.put('price', 'lost')

    await db.sql.unsafe('lock tsunagi.tsunagi_entries; drop schema tsunagi cascade')
    await expectBlocked(node.store, /dropped or emptied/)
    await restore(db.url, backup, '--section=pre-data', '--section=data')
    await expectBlocked(node.store, /restore has not finished/)
    await restore(db.url, backup, '--section=post-data')
    expect(await node.store.get('price', STRICT)).toBe('saved')
  })

  it('does not refuse a commit that was waiting while its function was replaced', async () => {
    await using db = await createOwnedDatabase(server())
    await using node = await startStore(db.url)
    const { put } = await db.sql.begin(async (transaction) => {
      await transaction`lock tsunagi.tsunagi_entries`
      const put = node.store.put('price', 1, { timeout: 60_000 })
      const waiting = () => db.sql`select from pg_locks where not granted and mode = 'RowExclusiveLock'`
      await expect.poll(waiting, EVENTUALLY).toHaveLength(1)
      await transaction.unsafe(
        `drop routine tsunagi.tsunagi_apply_v5, tsunagi.tsunagi_commit_v5; ${setupSql('tsunagi')}`,
      )
      return { put }
    })
    await put
    expect(node.store.peek('price')).toBe(1)
  })

  it('into another database does not reissue fencing tokens', async () => {
    await using source = await createOwnedDatabase(server())
    await using target = await createOwnedDatabase(server())
    await using before = await startStore(source.url)
    await restore(target.url, dump(source.url), '--no-owner')
    await Promise.all(Array.from({ length: 100 }, (_, i) => before.store.put('k', i)))
    const fence = await nextFence(before.store)

    await using after = await startStore(target.url)
    expect(await nextFence(after.store)).toBeGreaterThan(fence)
  })

  it.for(['truncate', 'drop table'])('by "%s" of the entries reaches running nodes', async (command) => {
    await using db = await createOwnedDatabase(server())
    await using node = await startStore(db.url)
    await node.store.put('price', 'lost')
    const lock = await holdLock(node.store, 'job')
    // A later heartbeat has to see the node's key first.
    const heartbeat = async () => Number((await db.sql`select heartbeat from tsunagi.tsunagi_sessions`)[0]?.heartbeat)
    await expect.poll(heartbeat, EVENTUALLY).toBeGreaterThan((await heartbeat()) + 1)

    await db.sql.unsafe(`${command} tsunagi.tsunagi_entries`)
    await using next = await startStore(db.url)
    await aborted(lock.signal)
    expect(await node.store.get('price', STRICT)).toBeUndefined()
    expect(await nextFence(next.store)).toBeGreaterThan(lock.fence)
  })

  it('by a crash of one backend is detected, but a clean restart is not a rewind', async () => {
    await using lossy = await PostgresServer.start({
      synchronous_commit: 'off',
      bgwriter_lru_maxpages: '0',
      autovacuum: 'off',
    })
    await using node = await startStore(lossy.url)
    const lock = await holdLock(node.store, 'job')
    await lossy.stop()
    await lossy.resume()
    await node.store.put('price', 'saved', { fence: lock.fence })
    expect(lock.signal.aborted).toBe(false)

    // While the WAL writer is stopped, asynchronous commits stay in memory.
    await using sql = connect(lossy.url)
    await sql`checkpoint`
    const writer = async () =>
      (await sql`select pid, wait_event from pg_stat_activity where backend_type = 'walwriter'`)[0]
    const pid = (await writer())?.pid
    await vi.waitUntil(async () => {
      process.kill(pid, 'SIGSTOP')
      return (await writer())?.wait_event === 'WalWriterMain' || !process.kill(pid, 'SIGCONT')
    }, EVENTUALLY)
    const lost = await node.store.put('price', 'lost')
    process.kill(pid, 'SIGKILL')

    await aborted(lock.signal)
    expect(await node.store.get('price', STRICT)).toBe('saved')
    expect(await nextFence(node.store)).toBeGreaterThan(lost.sequence)
  })
})
