// Runs the Better Auth recipe of docs/adapters/sessions-and-caches.md as printed, in two processes.
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { blocksOf } from '../docs/pages.ts'
import { newCluster, run, type Server, serve } from './example.ts'

const BETTER_AUTH = 'better-auth@1.7.30'
const MAX_LINKS = 3

const [adapter, setup] = blocksOf('docs/adapters/sessions-and-caches.md')
  .filter(({ hidden, text }) => !hidden && text.includes('secondaryStorage'))
  .map(({ text }) => text)

/** Only users are in the database. Links are printed instead of mailed. */
const SERVER = `
  import { createServer } from 'node:http'
  import { DatabaseSync } from 'node:sqlite'
  import { getMigrations } from 'better-auth/db/migration'
  import { toNodeHandler } from 'better-auth/node'
  import { magicLink } from 'better-auth/plugins'
  import { startNode } from 'tsunagi'

  const node = await startNode({ cluster: 'shop' })
  const database = new DatabaseSync(process.env.HOME + '/users.db', { timeout: 10_000 })
  const options = {
    baseURL: 'http://127.0.0.1:' + process.env.PORT,
    secret: '7c1f0e5ab2d94c38a6e1f7b05d2c9e84',
    telemetry: { enabled: false },
    rateLimit: { enabled: true, customRules: { '/sign-in/magic-link': { window: 600, max: ${MAX_LINKS} } } },
    plugins: [magicLink({ sendMagicLink: ({ email, token }) => console.log(email, token), rateLimit: { max: 100 } })],
  }
  await (await getMigrations({ ...options, database })).runMigrations()
  ${adapter}
  ${setup?.replace('betterAuth({', 'betterAuth({ ...options,')}
  const handle = toNodeHandler(auth)
  createServer((req, res) => (req.url === '/api/ready' ? res.end() : handle(req, res))).listen(process.env.PORT, '127.0.0.1')
  process.on('SIGTERM', () => node.leave().then(() => process.exit()))`

function call(server: Server, path: string, { body, cookie = '' }: { body?: object; cookie?: string } = {}) {
  const headers = { cookie, origin: server.url, 'content-type': 'application/json', 'x-forwarded-for': '127.0.0.1' }
  const request = body ? { method: 'POST', body: JSON.stringify(body) } : {}
  return fetch(`${server.url}/api/auth/${path}`, { ...request, headers, redirect: 'manual' })
}

const requestLink = (server: Server) => call(server, 'sign-in/magic-link', { body: { email: 'ada@example.com' } })
const followLink = (server: Server, token: string) => call(server, `magic-link/verify?token=${token}`)
const sessionOf = async (server: Server, cookie: string) => (await call(server, 'get-session', { cookie })).json()

export function describeBetterAuth(paths: () => { work: string; tarball: string }, timeout: number): void {
  describe('Better Auth', { timeout, retry: 0 }, () => {
    let folder: string

    beforeAll(async () => {
      folder = join(paths().work, 'better-auth')
      mkdirSync(folder, { recursive: true })
      writeFileSync(join(folder, 'package.json'), '{ "private": true }')
      writeFileSync(join(folder, 'server.mjs'), SERVER)
      await run(`npm install --no-audit --no-fund --prefer-offline ${BETTER_AUTH} ${paths().tarball}`, folder)
    }, timeout)

    async function startPair(): Promise<[Server, Server]> {
      const env = await newCluster()
      async function start(): Promise<Server> {
        const server = await serve('node server.mjs', folder, env)
        onTestFinished(() => server[Symbol.asyncDispose]())
        await server.ready()
        return server
      }
      return [await start(), await start()]
    }

    it('accepts a link once, and shares its session until the user signs out', async () => {
      const [a, b] = await startPair()
      await requestLink(a)
      const [, token] = (await a.process.waitForOutput(/^ada@example.com /)).split(' ')
      const responses = await Promise.all([b, a, b, a].map((server) => followLink(server, token!)))
      const cookies = responses.flatMap(({ headers }) => headers.getSetCookie()).map((text) => text.split(';')[0]!)
      expect(cookies).toEqual([expect.stringContaining('session_token=')])

      const cookie = cookies[0]!
      for (const server of [a, b])
        expect(await sessionOf(server, cookie)).toMatchObject({ user: { email: 'ada@example.com' } })
      expect((await call(b, 'sign-out', { body: {}, cookie })).status).toBe(200)
      expect(await sessionOf(a, cookie)).toBeNull()
    })

    it('counts the requests to both processes toward one rate limit', async () => {
      const [a, b] = await startPair()
      const responses = await Promise.all([a, b, a, b, a, b].map(requestLink))
      expect(responses.map(({ status }) => status).sort()).toEqual([200, 200, 200, 429, 429, 429])
    })

    it('treats a long token, or one with a NUL, like any unknown token', async () => {
      const [a] = await startPair()
      for (const token of ['unknown', 'x'.repeat(5000), 'a%00b']) {
        const { status, headers } = await followLink(a, token)
        expect([status, headers.get('location')]).toEqual([302, expect.stringContaining('INVALID_TOKEN')])
      }
    })
  })
}
