/** @module-tag long */
// Tests the supported libraries, in the oldest supported and the newest published versions. Each program uses the package
// as users get it: packed, and installed alongside the library.
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'
import { KubeApi, pod } from '../cluster/strategies/kube-api.ts'
import { NatsServer } from '../support/nats-server.ts'
import { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { describeTools } from '../support/tools.ts'
import { newest, oldest } from './versions.ts'

const top = fileURLToPath(new URL('../../', import.meta.url))
const programs = fileURLToPath(new URL('programs/', import.meta.url))
const work = mkdtempSync(join(tmpdir(), 'tsunagi-libraries-'))

/** The package's entry points that depend on another library. */
const adapters = {
  bullmq: 'bullmq',
  'express-session': 'express-session',
  graphql: 'graphql-subscriptions',
  keyv: 'keyv',
  nestjs: '@nestjs/microservices',
  next: 'next',
  'node-cron': 'node-cron',
  'rate-limit': 'express-rate-limit',
  'rate-limiter-flexible': 'rate-limiter-flexible',
  'socket.io': 'socket.io-adapter',
  throttler: '@nestjs/throttler',
}

async function run(line: string, cwd: string, more: NodeJS.ProcessEnv = {}): Promise<string> {
  await using child = new OsProcess('bash', ['-c', `exec ${line}`], { cwd, env: { ...process.env, ...more } })
  const exit = await child.exited
  const output = child.output.join('\n')
  expect(exit, `${line}\n${output}`).toEqual({ code: 0, signal: null })
  return output
}

let packed = ''
let environment: NodeJS.ProcessEnv = {}

describeTools('with other software, Tsunagi', ['nats-server', 'openssl', 'psql'], () => {
  const servers: AsyncDisposable[] = []

  beforeAll(async () => {
    const [api, database, nats] = await Promise.all([
      KubeApi.open([pod('a', '127.0.0.1')]),
      PostgresServer.start(),
      NatsServer.start('jetstream {}'),
      run(`npm pack --ignore-scripts --silent --pack-destination ${work}`, top),
    ])
    servers.push(api, database, nats)
    packed = join(work, readdirSync(work).find((name) => name.endsWith('.tgz')) as string)
    environment = { KUBECONFIG: join(work, 'kubeconfig'), POSTGRES_URL: database.url, NATS_URL: nats.address }
    const cluster = { server: api.url, 'certificate-authority-data': Buffer.from(api.ca).toString('base64') }
    // JSON is valid YAML.
    const kubeconfig = {
      'current-context': 'here',
      clusters: [{ name: 'here', cluster }],
      users: [{ name: 'me', user: { token: api.token } }],
      contexts: [{ name: 'here', context: { cluster: 'here', user: 'me', namespace: 'apps' } }],
    }
    writeFileSync(join(work, 'kubeconfig'), JSON.stringify(kubeconfig))
  })

  afterAll(async () => {
    for (const server of servers) await server[Symbol.asyncDispose]()
    rmSync(work, { recursive: true, force: true })
  })

  it.each(['0.0.1', '99.0.0-beta.1'])('installs alongside version %s of every library', async (version) => {
    const project = join(work, version)
    const dependencies: Record<string, string> = {}
    for (const name of Object.keys(OPTIONAL_PACKAGES)) {
      const folder = join(project, 'packages', name)
      mkdirSync(folder, { recursive: true })
      writeFileSync(join(folder, 'package.json'), JSON.stringify({ name, version }))
      writeFileSync(join(folder, 'index.js'), '')
      dependencies[name] = `file:packages/${name}`
    }
    writeFileSync(join(project, 'package.json'), JSON.stringify({ private: true, dependencies }))
    await run(`npm install --prefer-offline --ignore-scripts --no-audit --no-fund --loglevel=error ${packed}`, project)
    const script = `for (const adapter of ${JSON.stringify(Object.keys(adapters))}) {
      try { require('tsunagi/' + adapter) } catch ({ message }) { console.log(message) }
    }`
    writeFileSync(join(project, 'adapters.cjs'), script)
    const refusals = Object.entries(adapters).flatMap(([adapter, name]) => {
      const { newest, oldest, uses } = OPTIONAL_PACKAGES[name] ?? {}
      // Later versions are rejected only if they lack the class that the adapter extends.
      if (version !== '0.0.1' && uses === undefined) return []
      const needed = version === '0.0.1' ? `${oldest} or newer` : newest
      return `tsunagi/${adapter} needs ${name} ${needed}, but ${version} is installed: npm install ${name}@${newest}`
    })
    expect((await run('node adapters.cjs', project)).split('\n')).toEqual(refusals)
  })

  describe.each([
    ['oldest', oldest, '--prefer-offline'],
    ['newest', newest, '--prefer-online'],
  ])('works with the %s versions of', (age, dependencies, cacheMode) => {
    const project = join(work, age)

    beforeAll(async () => {
      cpSync(programs, project, { recursive: true })
      // The OpenTelemetry SDK accepts a new minor version of the API only some time after its release.
      const overrides = { '@opentelemetry/api': '$@opentelemetry/api' }
      writeFileSync(join(project, 'package.json'), JSON.stringify({ private: true, dependencies, overrides }))
      await run(`npm install ${cacheMode} --ignore-scripts --no-audit --no-fund --loglevel=error ${packed}`, project)
      process.stdout.write(`${await run('npm ls', project)}\n`)
    }, 600_000)

    it.each(
      readdirSync(programs)
        .map((file) => basename(file, '.mjs'))
        .filter((program) => program !== 'nodes'),
    )('%s', async (program) => {
      const ERL_EPMD_PORT = String(await freePort())
      expect(await run(`node ${program}.mjs`, project, { ...environment, ERL_EPMD_PORT })).not.toMatch(/Error/)
    })

    // The suite itself runs these tests with the newest clients.
    if (age === 'oldest') {
      it('the database clients, whose errors decide the outcome of a write or a login', {
        timeout: 600_000,
      }, async () => {
        const vitest = 'npx vitest run test/engines/database/{outcomes,postgres/passwords} --typecheck.enabled=false'
        await run(vitest, top, { TSUNAGI_TEST_CLIENTS: project, TSUNAGI_OTP: 'none', TSUNAGI_TEST_REPORT: undefined })
      })
    }

    it('the database clients, in the engine conformance suite', { timeout: 600_000 }, async () => {
      const vitest =
        "npx vitest run test/engines/database/conformance -t '^(PostgreSQL|Redis):' --typecheck.enabled=false"
      await run(vitest, top, { TSUNAGI_TEST_CLIENTS: project, TSUNAGI_OTP: 'none', TSUNAGI_TEST_REPORT: undefined })
    })
  })
})
