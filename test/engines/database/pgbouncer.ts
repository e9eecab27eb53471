import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { OsProcess } from '../../support/os-process.ts'
import { freePort } from '../../support/otp.ts'

/**
 * Starts PgBouncer in transaction mode, with fewer server connections than its clients have.
 *
 * @param address where both the server and PgBouncer listen
 * @param within the command prefix that runs a program in the server's network namespace
 */
export async function startPgBouncer(
  serverPort: number,
  address = '127.0.0.1',
  within: readonly string[] = [],
): Promise<AsyncDisposable & { readonly url: string }> {
  const [directory, port] = [mkdtempSync(join(tmpdir(), 'tsunagi-pgbouncer-')), await freePort()]
  chmodSync(directory, 0o755)
  const settings = [
    '[databases]',
    `postgres = host=${address} port=${serverPort} user=tsunagi`,
    '[pgbouncer]',
    ...[`listen_addr = ${address}`, `listen_port = ${port}`, 'unix_socket_dir =', 'auth_type = any'],
    ...['pool_mode = transaction', 'default_pool_size = 3', 'server_round_robin = 1', 'server_login_retry = 0.1'],
  ]
  writeFileSync(join(directory, 'pgbouncer.ini'), settings.join('\n'))

  // PgBouncer refuses to run as root.
  const user = process.getuid?.() === 0 ? ['-u', 'postgres'] : []
  const [command = '', ...args] = [...within, 'pgbouncer', ...user, 'pgbouncer.ini']
  const pooler = new OsProcess(command, args, {
    env: { PATH: process.env.PATH ?? '' },
    cwd: directory,
  })
  await pooler.waitForOutput(/process up/, { timeout: 60_000 })

  return {
    url: `postgres://tsunagi@${address}:${port}/postgres`,
    async [Symbol.asyncDispose]() {
      await pooler[Symbol.asyncDispose]()
      rmSync(directory, { recursive: true, force: true })
    },
  }
}
