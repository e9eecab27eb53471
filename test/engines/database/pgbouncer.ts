import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { OsProcess } from '../../support/os-process.ts'
import { freePort } from '../../support/otp.ts'

/** Starts PgBouncer in transaction mode, with fewer server connections than its clients have. */
export async function startPgBouncer(serverPort: number): Promise<AsyncDisposable & { readonly url: string }> {
  const [directory, port] = [mkdtempSync(join(tmpdir(), 'tsunagi-pgbouncer-')), await freePort()]
  chmodSync(directory, 0o755)
  const settings = [
    '[databases]',
    `postgres = host=127.0.0.1 port=${serverPort} user=tsunagi`,
    '[pgbouncer]',
    ...['listen_addr = 127.0.0.1', `listen_port = ${port}`, 'unix_socket_dir =', 'auth_type = any'],
    ...['pool_mode = transaction', 'default_pool_size = 3', 'server_round_robin = 1', 'server_login_retry = 0.1'],
  ]
  writeFileSync(join(directory, 'pgbouncer.ini'), settings.join('\n'))

  // PgBouncer refuses to run as root.
  const user = process.getuid?.() === 0 ? ['-u', 'postgres'] : []
  const pooler = new OsProcess('pgbouncer', [...user, 'pgbouncer.ini'], {
    env: { PATH: process.env.PATH ?? '' },
    cwd: directory,
  })
  await pooler.waitForOutput(/process up/, { timeout: 60_000 })

  return {
    url: `postgres://tsunagi@127.0.0.1:${port}/postgres`,
    async [Symbol.asyncDispose]() {
      await pooler[Symbol.asyncDispose]()
      rmSync(directory, { recursive: true, force: true })
    },
  }
}
