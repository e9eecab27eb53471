/** @module-tag long */
// Runs the packed package alongside real tracing agents, which are installed in a temporary project.
import { execFile } from 'node:child_process'
import { cpSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'
import { Folder } from '../config/folder.ts'
import { blocksOf, top } from '../docs/pages.ts'
import { freePort } from '../support/otp.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { RedisServer } from '../support/redis-server.ts'
import { describeTools } from '../support/tools.ts'

const SECRET = 'value-that-no-agent-sees'

const run = promisify(execFile)

describeTools('a tracing agent', ['psql', 'redis-server'], () => {
  // Agents patch old clients, and subscribe to the diagnostics channels of new ones.
  describe.each(['oldest', 'newest'] as const)('with the %s database clients', { timeout: 180_000 }, (age) => {
    let project: Folder
    let postgres: PostgresServer
    let redis: RedisServer

    beforeAll(async () => {
      const sampler = blocksOf('docs/operate/monitoring.md').find(({ file }) => file === 'sampler.mjs')?.text ?? ''
      project = new Folder({ 'sampler.mjs': sampler })
      cpSync(join(top, 'test/agents/programs'), project.path, { recursive: true })
      postgres = await PostgresServer.start()
      redis = await RedisServer.start()
      await redis.command('acl', 'setuser', 'shop', 'on', `>${SECRET}`, '~*', '&*', '+@all')

      const quiet = ['--ignore-scripts', '--no-audit', '--no-fund', '--loglevel=error']
      const packed = await run('npm', ['pack', ...quiet, '--pack-destination', project.path], { cwd: top })
      const clients = ['ioredis', 'postgres'].map((name) => `${name}@${OPTIONAL_PACKAGES[name]?.[age]}`)
      renameSync(join(project.path, packed.stdout.trim().split('\n').at(-1) ?? ''), join(project.path, 'tsunagi.tgz'))
      await run('npm', ['install', ...quiet, ...clients], { cwd: project.path })
    }, 600_000)

    afterAll(async () => {
      await postgres?.[Symbol.asyncDispose]()
      await redis?.[Symbol.asyncDispose]()
      project?.[Symbol.dispose]()
    })

    /** Returns everything that the agent exported, and the names of the spans of an idle node. */
    async function observe(engine: 'mesh' | 'postgres' | 'redis', ...args: string[]) {
      // The store's password must not leak either.
      const redisLogin = redis.url.replace('//', `//shop:${SECRET}@`)
      using state = new Folder()
      const env = {
        ERL_EPMD_PORT: String(await freePort()),
        POSTGRES_URL: postgres.url,
        REDIS_URL: redis.url,
        SECRET,
        TSUNAGI_STORE: { mesh: '', postgres: postgres.url, redis: redisLogin }[engine],
        XDG_STATE_HOME: state.path,
      }
      const options = { cwd: project.path, env, maxBuffer: 2 ** 26, timeout: 150_000 }
      const { stdout } = await run(process.execPath, ['app.mjs', ...args], options)
      const { idle } = JSON.parse(stdout) as { idle: { name: string }[] }

      expect(stdout, "the application's own command is traced").toContain('key-of-the-app')
      const leaks = [SECRET, Buffer.from(SECRET).toString('hex')].filter((text) => stdout.includes(text))
      return { exported: stdout, leaks, idle: idle.map(({ name }) => name) }
    }

    describe.each(['mesh', 'postgres', 'redis'] as const)('on the %s engine', (engine) => {
      it('gets no values and no idle spans, if it is Sentry', async () => {
        const { exported, ...seen } = await observe(engine, 'sentry')
        expect(seen).toEqual({ leaks: [], idle: [] })
        expect(exported).toContain('query_of_the_app')
      })

      it("gets no values and no idle spans, if it is OpenTelemetry with the manual's sampler", async () => {
        const { leaks, idle } = await observe(engine, 'opentelemetry')
        expect({ leaks, idle }).toEqual({ leaks: [], idle: [] })
      })
    })

    it('gets no values even if it traces every Redis command', async () => {
      const { leaks, idle } = await observe('redis', 'opentelemetry', '--everything')
      expect(new Set(idle)).toEqual(new Set(['evalsha', 'tcp.connect']))
      expect(leaks).toEqual([])
    })
  })
})
