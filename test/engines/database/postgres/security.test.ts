/** @module-tag long */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, expect, it } from 'vitest'
import { makeCertificates } from '../../../support/certificates.ts'
import { PostgresServer } from '../../../support/postgres-server.ts'
import { connect, countStart } from '../postgres-admin.ts'
import { describeServer, POSTGRES } from '../servers.ts'

describeServer(POSTGRES, "a URL's requirements", (server) => {
  beforeAll(async () => {
    const secured = server() as PostgresServer
    await using sql = connect(secured.url)
    await sql.unsafe(`set password_encryption = 'scram-sha-256'; create role shop superuser login password 'secret'`)
    await secured.stop()
    secured.secure(makeCertificates())
    const rules = ['hostssl all shop 127.0.0.1/32 scram-sha-256', 'host all tsunagi 127.0.0.1/32 trust']
    writeFileSync(join(secured.directory, 'pg_hba.conf'), rules.join('\n'))
    await secured.resume()
  }, 120_000)

  it('are met by a server with TLS and SCRAM', async () => {
    const url = server().url.replace('postgres://tsunagi', 'ecto://shop:secret')
    expect(
      (await countStart(`${url}?sslmode=require&channel_binding=require&require_auth=scram-sha-256`)).count,
    ).toBeGreaterThan(0)
  })

  it.for([
    ['require_auth=scram-sha-256', 'authentication'],
    ['channel_binding=require', 'channel_binding'],
    ['sslmode=verify-full', 'certificate'],
    ['sslaccept=strict', 'certificate'],
  ] as const)('refuse a server that does not meet %s', async ([query, reason]) => {
    const refusal = { code: 'ERR_STORE_REFUSED', message: expect.stringContaining(reason) }
    await expect(countStart(`${server().url}?${query}`)).rejects.toMatchObject(refusal)
  })

  it('skip a read-only primary with target_session_attrs=read-write', async () => {
    await using demoted = await PostgresServer.start({ default_transaction_read_only: 'on' })
    expect(
      (await countStart(`${server().url.replace('@', `@127.0.0.1:${demoted.port},`)}?target_session_attrs=read-write`))
        .count,
    ).toBeGreaterThan(0)
  })
})
