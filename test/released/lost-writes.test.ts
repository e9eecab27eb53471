/**
 * A program that is wrong on 1.0.0, and one that writes during a restore and works on both versions.
 *
 * @module-tag long
 */
import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { startNode } from '../../src/index.ts'
import { FaultyProxy } from '../engines/database/faulty-proxy.ts'
import { createOwnedDatabase } from '../engines/database/postgres-admin.ts'
import { describeServer, POSTGRES } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { type Build, describeRelease } from './build.ts'

describeServer(POSTGRES, 'a write that is pending during a restore', (server) => {
  /** Restores a backup from before or after a write's commit, as soon as the server has answered that commit. */
  async function putDuringRestore(start: Build['startNode'], backup: 'before' | 'after') {
    await using db = await createOwnedDatabase(server())
    await using proxy = await FaultyProxy.to(db.url)
    await using cluster = await Cluster.create()
    // With a statement timeout, both versions read a write back in a separate request.
    const node = await cluster.start('shop', { stores: `${proxy.url}?statement_timeout=2min` }, start)
    const store = node.store({ heartbeat: 200_000, lease: 600_000 })
    await store.ready()
    await store.put('order', 'open')

    const dump = () => execFileSync('pg_dump', ['-Fc', '--schema=tsunagi', db.url])
    const earlier = dump()
    proxy.rewriteReply = (reply) => {
      if (!/\d{16},/.test(reply.toString('latin1'))) return reply
      proxy.rewriteReply = undefined
      const input = backup === 'before' ? earlier : dump()
      execFileSync('pg_restore', ['--clean', '--single-transaction', '-d', db.url], { input })
      return reply
    }

    const outcome = await store.put('order', 'paid', { timeout: 60_000 }).then(
      () => 'resolved',
      ({ code }) => code,
    )
    return { outcome, value: store.peek('order'), isRestored: proxy.rewriteReply === undefined }
  }

  describeRelease('1.0.0', 'compared with', (released) => {
    it('no longer resolves if the restore has lost it', async () => {
      const lost = { value: 'open', isRestored: true }
      expect(await putDuringRestore(released.startNode, 'before')).toEqual({ outcome: 'resolved', ...lost })
      expect(await putDuringRestore(startNode, 'before')).toEqual({ outcome: 'ERR_TIMEOUT', ...lost })
    })

    it('still resolves if the backup has it', async () => {
      for (const start of [released.startNode, startNode]) {
        expect(await putDuringRestore(start, 'after')).toEqual({ outcome: 'resolved', value: 'paid', isRestored: true })
      }
    })
  })
})
