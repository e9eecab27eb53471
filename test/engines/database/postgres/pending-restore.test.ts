/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { Cluster } from '../../../support/cluster.ts'
import { FaultyProxy } from '../faulty-proxy.ts'
import { createOwnedDatabase } from '../postgres-admin.ts'
import { describeServer, POSTGRES } from '../servers.ts'

describeServer(POSTGRES, 'a write that is pending during a restore', (server) => {
  /** Restores a backup from before or after a write's commit, as soon as the server has answered that commit. */
  async function putDuringRestore(backup: 'before' | 'after') {
    await using db = await createOwnedDatabase(server())
    await using proxy = await FaultyProxy.to(db.url)
    await using cluster = await Cluster.create()
    // With a statement timeout, the engine reads a write back in a separate request.
    const node = await cluster.start('shop', { stores: `${proxy.url}?statement_timeout=2min` })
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

  it('does not resolve if the restore has lost it', async () => {
    expect(await putDuringRestore('before')).toEqual({ outcome: 'ERR_TIMEOUT', value: 'open', isRestored: true })
  })

  it('resolves if the backup has it', async () => {
    expect(await putDuringRestore('after')).toEqual({ outcome: 'resolved', value: 'paid', isRestored: true })
  })
})
