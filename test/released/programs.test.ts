/** @module-tag long */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { Folder } from '../config/folder.ts'
import { Programs } from '../docs/type-script.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Authority } from '../support/certificates.ts'
import { startNodeProcess } from '../support/child.ts'
import { NatsServer } from '../support/nats-server.ts'
import { freePort } from '../support/otp.ts'
import { describeTools } from '../support/tools.ts'

const source = fileURLToPath(new URL('programs/', import.meta.url))
const names = readdirSync(source).flatMap((file) => (file.endsWith('.mts') ? [file.slice(0, -4)] : []))

/** Programs written against released versions. Together they use the whole public API. */
describe('programs written for released versions', () => {
  const folder = new Folder()
  const programs = new Programs(folder.path)
  let errors: string[]
  afterAll(() => folder[Symbol.dispose]())

  beforeAll(async () => {
    for (const name of names) {
      const lines = readFileSync(join(source, `${name}.mts`), 'utf8').split('\n')
      programs.add(
        name,
        lines.map((text, i) => ({ text, from: `${name}.mts:${i + 1}` })),
      )
    }
    errors = await programs.errors()
  })

  async function run(name: string, env: Record<string, string> = {}): Promise<void> {
    const epmd = { ERL_EPMD_PORT: String(await freePort()) }
    await using program = startNodeProcess([programs.compiled(name)], { env: { ...epmd, ...env }, cwd: folder.path })
    expect(await program.exited, program.output.join('\n')).toEqual({ code: 0, signal: null })
  }

  it('compile', () => {
    expect(errors).toEqual([])
  })

  const apart = ['nats', 'tls']
  it.each(names.filter((name) => !apart.includes(name)))('run: %s', (name) => run(name))

  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'as the store', (server) => {
      it('run: key-commands', () => run('key-commands', { STORE_URL: server().url }))
    })
  }

  describeTools('on NATS', ['nats-server'], () => {
    it('run: nats', async () => {
      await using server = await NatsServer.start('jetstream: {}')
      await run('nats', { NATS_URL: server.address })
    })
  })

  describeTools('over TLS', ['openssl'], () => {
    it('run: tls', async () => {
      using authority = new Authority()
      authority.write('node')
      await run('tls', { CERTIFICATES: authority.directory })
    })
  })
})
