// biome-ignore-all lint/correctness/noUndeclaredDependencies: versions.ts installs Fastify for this program
// Two Fastify servers share a session, and a slow request cannot bring it back after a logout.
import assert from 'node:assert/strict'
import fastifyCookie from '@fastify/cookie'
import fastifySession from '@fastify/session'
import Fastify from 'fastify'
import { TsunagiSessionStore } from 'tsunagi/express-session'
import { a, b } from './nodes.mjs'

const [one, two] = [a, b].map((node) => {
  const app = Fastify().register(fastifyCookie)
  const store = new TsunagiSessionStore(node)
  app.register(fastifySession, { store, secret: 's'.repeat(32), cookie: { secure: false, maxAge: 60_000 } })
  app.get('/in', async (request) => {
    await request.session.regenerate()
    request.session.user = 'Ada'
    return ''
  })
  app.get('/', async (request) => request.session.user ?? 'nobody')
  app.get('/out', (request) => request.session.destroy().then(() => ''))
  app.get('/slow', () => get(two, '/out'))
  return app
})

const cookie = (await one.inject('/in')).headers['set-cookie'].split(';')[0]
const get = async (app, url) => (await app.inject({ url, headers: { cookie } })).body
assert.deepEqual(await Promise.all([two, one, two, one].map((app) => get(app, '/'))), new Array(4).fill('Ada'))
await get(one, '/slow')
assert.equal(await get(one, '/'), 'nobody')
process.exit()
