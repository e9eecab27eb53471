/** @module-tag slow */
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { promisify } from 'node:util'
import express, { type ErrorRequestHandler, type Request } from 'express'
import session, { type SessionData, type SessionOptions } from 'express-session'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import type { StoreOptions } from '../../src/store/index.ts'
import { Cluster } from '../support/cluster.ts'
import { twoNodes } from './two-nodes.ts'

declare module 'express-session' {
  interface SessionData {
    user?: string
  }
}

const MINUTE = 60_000
const HOUR = 60 * MINUTE

/** A shop with login and logout routes. */
async function serve(store: session.Store, options: Partial<SessionOptions> = {}) {
  const app = express()
  app.use(session({ store, secret: 'example', resave: false, saveUninitialized: false, ...options }))
  const say = (what: (request: Request) => unknown) => (request: Request, response: express.Response) =>
    void response.send(String(what(request)))
  app.get(
    '/in',
    say(({ session }) => (session.user = 'Ada')),
  )
  app.get(
    '/',
    say(({ session }) => session.user),
  )
  app.get(
    '/remember',
    say(({ session }) => (session.cookie.maxAge = 48 * HOUR)),
  )
  app.get(
    '/out',
    ({ session }, response, next) => void session.destroy((error) => (error ? next(error) : response.end())),
  )
  app.get(
    '/gone',
    say((request) => request.session.destroy(undefined as never) && ''),
  )
  app.get('/rename', ({ session }, response) => {
    session.user = 'Grace'
    app.emit('slow', () => response.end())
  })
  app.get('/slow', (_request, response) => void app.emit('slow', () => response.end()))
  const failed: ErrorRequestHandler = ({ code }, _request, response, _next) => void response.status(500).send(code)
  app.use(failed)
  const server = app.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return {
    app,
    get: async (path: string, cookie = '') => {
      const answer = await fetch(`http://127.0.0.1:${port}${path}`, { headers: { cookie, connection: 'close' } })
      const [set = ''] = answer.headers.get('set-cookie')?.split(';') ?? []
      return { status: answer.status, text: await answer.text(), cookie: set }
    },
    [Symbol.asyncDispose]: async () => void (await new Promise((resolve) => server.close(resolve))),
  }
}

async function open(options?: StoreOptions) {
  const cluster = await Cluster.create()
  const a = await cluster.start('a')
  const sessions = new TsunagiSessionStore(a, options)
  const store = a.store({ name: 'express-session' })
  await store.ready()
  const lifetime = async () => {
    const { value: entry } = await store.scan().next()
    return Math.round((Number(entry?.[1].expiresAt) - Date.now()) / MINUTE)
  }
  const put = vi.spyOn(store, 'put')
  const writes = () => put.mock.calls.length
  return { cluster, a, sessions, store, lifetime, writes, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
}

const data = (maxAge?: number, more: object = {}): SessionData =>
  ({ ...more, cookie: { originalMaxAge: maxAge ?? null, path: '/', httpOnly: true } }) as SessionData

describe('the express-session store', () => {
  it('sees logins and logouts on every node', async () => {
    await using scene = await open()
    const b = await scene.cluster.start('b', { connectTo: [scene.a.name] })
    await using one = await serve(scene.sessions)
    await using two = await serve(new TsunagiSessionStore(b))
    const { cookie } = await one.get('/in')
    expect((await two.get('/', cookie)).text).toBe('Ada')
    await two.get('/out', cookie)
    expect((await one.get('/', cookie)).text).toBe('undefined')
  })

  it.each([false, true])('writes nothing for a page that only reads the session, with resave: %s', async (resave) => {
    await using scene = await open()
    await using shop = await serve(scene.sessions, { resave, rolling: true, cookie: { maxAge: HOUR } })
    const { cookie } = await shop.get('/in')
    const before = scene.writes()
    for (let page = 0; page < 5; page++) expect(await shop.get('/', cookie)).toMatchObject({ text: 'Ada', cookie })
    // The clock can tick while express-session computes the lifetime.
    expect(scene.writes() - before).toBeLessThan(3)
  })

  it.each([
    [HOUR, MINUTE],
    [MINUTE, MINUTE / 10],
  ])('prolongs a session of %i ms that is used, once in %i ms', async (maxAge, seldom) => {
    await using scene = await open()
    const { sessions, store, writes } = scene
    await sessions.set('ada', data(maxAge))
    const writesOfTouch = async (age: number): Promise<number> => {
      await store.put('ada', await store.get('ada'), { ttl: maxAge + seldom - age })
      const before = writes()
      await sessions.touch('ada', data(maxAge))
      return writes() - before
    }

    expect(await writesOfTouch(0)).toBe(0)
    expect(await writesOfTouch(seldom + 1000)).toBe(1)
    // Setting the clock back does not expire the sessions of active users.
    expect(await writesOfTouch(-3 * seldom)).toBe(1)
  })

  it('keeps a session without maxAge for a day, or for the configured ttl', async () => {
    await using scene = await open()
    await scene.sessions.set('ada', data())
    expect(await scene.lifetime()).toBe(24 * 60 + 1)
    expect(await scene.sessions.get('ada')).toMatchObject({ cookie: { originalMaxAge: null } })
    await using other = await open({ ttl: HOUR })
    await other.sessions.set('ada', {} as never)
    expect(await other.lifetime()).toBe(61)
  })

  it('saves a new lifetime from a request that changes nothing else', async () => {
    await using scene = await open()
    await using shop = await serve(scene.sessions, { cookie: { maxAge: HOUR } })
    const { cookie } = await shop.get('/in')
    expect(await scene.lifetime()).toBe(61)
    await shop.get('/remember', cookie)
    await shop.get('/', cookie)
    expect(await scene.lifetime()).toBe(48 * 60 + 1)
    const [saved] = await scene.sessions.all()
    expect((saved?.cookie.expires?.getTime() ?? 0) - Date.now()).toBeGreaterThan(47 * HOUR)
  })

  it('does not let a touch undo changes by another request', async () => {
    await using scene = await open()
    const { sessions } = scene
    await sessions.set('ada', data(HOUR, { user: 'Ada' }))
    await sessions.touch('ada', data(2 * HOUR, { user: 'nobody' }))
    expect(await sessions.get('ada')).toMatchObject({ user: 'Ada', cookie: { originalMaxAge: HOUR } })
    expect(await scene.lifetime()).toBe(121)
    const ended = sessions.destroy('ada')
    await sessions.touch('ada', data(3 * HOUR))
    await ended
    await sessions.touch('ada', data(HOUR))
    expect(await sessions.get('ada')).toBeNull()
  })

  it('keeps a lifetime that was extended while a slow request was in flight', async () => {
    await using scene = await open()
    await using shop = await serve(scene.sessions, { cookie: { maxAge: HOUR } })
    const { cookie } = await shop.get('/in')
    const slow = shop.get('/slow', cookie)
    const [finish] = await once(shop.app, 'slow')
    await shop.get('/remember', cookie)
    finish()
    await slow

    const [saved] = await scene.sessions.all()
    expect(saved?.cookie.originalMaxAge).toBeGreaterThan(47 * HOUR)
    expect(await scene.lifetime()).toBe(48 * 60 + 1)
  })

  it('saves a change that restores the loaded state, even if the save before it was not awaited', async () => {
    await using scene = await open()
    const { sessions } = scene
    await sessions.set('ada', data(HOUR, { user: 'Ada' }))
    const session = (await promisify(sessions.load).call(sessions, 'ada')) as SessionData

    await Promise.all(['Bob', 'Ada'].map((user) => sessions.set('ada', Object.assign(session, { user }))))
    expect(await sessions.get('ada')).toMatchObject({ user: 'Ada' })
  })

  it('saves a session as it was when `set` was called', async () => {
    await using scene = await open()
    const session = data(HOUR, { user: 'Ada' })
    const saved = scene.sessions.set('ada', session)
    session.user = 'Bob'
    await saved
    expect(await scene.sessions.get('ada')).toMatchObject({ user: 'Ada' })
  })

  it('deletes a session whose cookie has expired', async () => {
    await using scene = await open()
    await scene.sessions.set('ada', data(HOUR))
    await scene.sessions.set('ada', data(0))
    expect(await scene.sessions.length()).toBe(0)
  })

  it('lists, counts and clears sessions, with callbacks or promises', async () => {
    await using scene = await open()
    const { sessions } = scene
    const call = (method: 'all' | 'ids' | 'length' | 'clear') => promisify((done) => void sessions[method](done))()
    for (const user of ['Ada', 'Bob']) await sessions.set(user.toLowerCase(), data(HOUR, { user }))
    const all = [
      expect.objectContaining({ id: 'ada', user: 'Ada' }),
      expect.objectContaining({ id: 'bob', user: 'Bob' }),
    ]
    expect([await call('all'), await call('ids'), await call('length')]).toEqual([all, ['ada', 'bob'], 2])
    await call('clear')
    expect([await sessions.all(), await sessions.ids(), await sessions.length()]).toEqual([[], [], 0])
  })

  it('passes errors to the application, and logs them for calls without a callback', async () => {
    await using scene = await open()
    await using shop = await serve(scene.sessions)
    const { cookie } = await shop.get('/in')
    vi.spyOn(scene.store, 'delete').mockRejectedValue(Object.assign(new Error('no loader'), { code: 'ERR_NO_LOADER' }))
    expect(await shop.get('/out', cookie)).toMatchObject({ status: 500, text: 'ERR_NO_LOADER' })
    await shop.get('/gone', cookie)
    await expect
      .poll(() => scene.cluster.lines('warn', 'express-session: a call without a callback failed: no loader'))
      .toHaveLength(1)
    await scene.store.close()
    expect(await shop.get('/', cookie)).toMatchObject({ status: 500, text: 'ERR_CLOSED' })
  })
})

it('saves a Fastify session only while its generation is stored, and keeps a fixed expiry date', async () => {
  await using cluster = await Cluster.create()
  const store = new TsunagiSessionStore(await cluster.start('a'))
  const expires = new Date(Date.now() + HOUR)
  const cookie = { expires, originalExpires: expires, originalMaxAge: null }
  const save = (expected: string, generation: string) =>
    store.compareAndSet('id', expected, { cookie, __fastifySessionMetadata: { generation } }).catch(({ code }) => code)

  expect(await save('id', 'first')).toBe('ENOENT')
  await store.set('id', { cookie })
  expect(await Promise.all([save('id', 'first'), save('id', 'second')])).toEqual([undefined, 'ENOENT'])
  expect((await store.get('id'))?.cookie).toMatchObject(JSON.parse(JSON.stringify(cookie)))
})

it('lets no write of an earlier generation undo what Fastify has regenerated', async () => {
  await using scene = await open()
  const { sessions, store } = scene
  const fastify = (generation: string) => data(HOUR, { __fastifySessionMetadata: { generation } })
  const [created, regenerated] = [fastify('id'), fastify('first')]
  await sessions.set('id', created)
  await sessions.compareAndSet('id', 'id', regenerated)
  const loaded = await sessions.get('id')
  // Fastify makes `request.session` from a stored session's fields, with a new cookie.
  const inRequest = { ...loaded, ...data(HOUR) }
  const stale = [created, regenerated, loaded, inRequest, structuredClone(regenerated), ...(await sessions.all())]
  await sessions.compareAndSet('id', 'first', fastify('second'))
  const current = await store.getEntry('id')

  for (const each of [...stale, { ...loaded, cookie: { expires: new Date(0) } }]) {
    await sessions.set('id', each)
    await sessions.touch('id', { ...each, ...data(MINUTE) })
  }
  expect(await store.getEntry('id')).toEqual(current)
  await sessions.set('id', { ...(await sessions.get('id')), user: 'Ada' })
  expect(await sessions.get('id')).toMatchObject({ user: 'Ada' })
})

it('touches a session with its cookie as it was at the call', async () => {
  await using scene = await open()
  await scene.sessions.set('id', data(MINUTE))
  const touching = data(10 * HOUR)
  const touched = scene.sessions.touch('id', touching)
  touching.cookie.originalMaxAge = MINUTE
  await touched
  expect(await scene.lifetime()).toBeGreaterThan(60)
})

it('keeps a session that is saved after a clear that was not awaited', async () => {
  await using scene = await open()
  const { sessions } = scene
  await Promise.all([sessions.set('old', data()), sessions.clear(), sessions.set('new', data())])
  expect(await sessions.ids()).toEqual(['new'])
})

describe.each([false, true])('a slow request that saves its session (resave: %s)', (resave) => {
  it.each([
    ['/rename', '/out', 'undefined'],
    ['/slow', '/out', 'undefined'],
    ['/rename', '/remember', 'Grace'],
    ['/rename', '/', 'Grace'],
  ])('in %s, while another node serves %s, leaves the user %s', async (slowPath, otherPath, user) => {
    await using scene = await twoNodes()
    await using first = await serve(new TsunagiSessionStore(scene.a), { resave })
    await using second = await serve(new TsunagiSessionStore(scene.b), { resave })
    const { cookie } = await first.get('/in')

    const slow = second.get(slowPath, cookie)
    const [finish] = await once(second.app, 'slow')
    await first.get(otherPath, cookie)
    finish()
    expect((await slow).status).toBe(200)
    expect((await first.get('/', cookie)).text).toBe(user)
  })
})

it('does not revive a destroyed session through an object that it has returned or saved', async () => {
  await using scene = await twoNodes()
  const store = new TsunagiSessionStore(scene.b)
  const saved = { user: 'Ada' }
  await store.set('id', saved)
  const loaded = await store.get('id')
  await store.destroy('id')

  for (const old of [saved, loaded]) await store.set('id', old)
  expect(await store.get('id')).toBeNull()
  await store.set('rotated', loaded)
  await store.set('id', { user: 'Grace' })
  expect([await store.get('rotated'), await store.get('id')]).toMatchObject([{ user: 'Ada' }, { user: 'Grace' }])
})

it("does not revive a destroyed session through a copy, and does not mistake an application's shared cookie for one", async () => {
  await using scene = await twoNodes()
  const store = new TsunagiSessionStore(scene.b)
  const cookie = { originalMaxAge: HOUR }
  await store.set('id', { cookie, user: 'Ada' })
  const copies = [{ ...(await store.get('id')) }, { ...store.createSession({}, await store.get('id')) }]
  await store.destroy('id')

  for (const copy of copies) await store.set('id', copy)
  expect(await store.get('id')).toBeNull()
  await store.set('id', { cookie, user: 'Grace' })
  expect(await store.get('id')).toMatchObject({ user: 'Grace' })
})

/** Like lodash's `cloneDeep`, this keeps prototypes, and copies only enumerable properties. */
function cloneDeep(value) {
  if (typeof value !== 'object' || value === null || value instanceof Date) return value
  const entries = Object.entries(value).map(([key, item]) => [key, cloneDeep(item)])
  return Object.assign(Object.create(Object.getPrototypeOf(value)), Object.fromEntries(entries))
}

describe.each([
  ['cloneDeep', cloneDeep],
  ['structuredClone', structuredClone],
  ['JSON', (value) => JSON.parse(JSON.stringify(value))],
  ['cloneDeep and JSON', (value) => JSON.parse(JSON.stringify(cloneDeep(value)))],
])('a copy of a session by %s', (_, copy) => {
  it('is saved while the session lasts, and does not revive it on any node', async () => {
    await using scene = await twoNodes()
    const [store, other] = [new TsunagiSessionStore(scene.a), new TsunagiSessionStore(scene.b)]
    const created = new session.Session({}, { cookie: new session.Cookie({ maxAge: HOUR }), user: 'Ada' })
    await store.set('id', created)
    const copies = [created, await store.get('id'), store.createSession({}, await store.get('id'))].map((it) =>
      copy(it),
    )
    copies.push(store.createSession({}, copy(await store.get('id'))), copy((await store.all())[0]))

    for (const [visits, each] of copies.entries()) {
      await other.set('id', Object.assign(copy(each), { visits }))
      expect(await store.get('id')).toMatchObject({ user: 'Ada', visits })
    }
    await store.destroy('id')
    for (const each of copies) for (const target of [store, other]) await target.set('id', copy(each))
    await store.set('id', copies[3])
    expect(await store.get('id')).toBeNull()

    await store.set('rotated', copies[0])
    expect(await store.get('rotated')).toMatchObject({ user: 'Ada' })
  })

  it('does not revive a session without a cookie, whose mark is never stored', async () => {
    await using scene = await open()
    await scene.sessions.set('id', { user: 'Ada' })
    const loaded = copy(await scene.sessions.get('id'))
    await scene.sessions.set('id', { ...loaded, user: 'Grace' })
    expect(await scene.store.get('id')).toBe('{"user":"Grace"}')

    await scene.sessions.destroy('id')
    await scene.sessions.set('id', loaded)
    expect(await scene.sessions.get('id')).toBeNull()
  })

  it("is stored by another cluster's store of the same name", async () => {
    await using from = await open()
    await using to = await open()
    await from.sessions.set('express', data(HOUR, { user: 'Ada' }))
    await from.sessions.set('hono', { user: 'Grace' })
    for (const id of await from.sessions.ids()) await to.sessions.set(id, copy(await from.sessions.get(id)))
    expect(await to.sessions.length()).toBe(2)
  })
})

it('copies a session to another cluster, or to another store', async () => {
  await using from = await open()
  await using to = await open()
  await from.sessions.set('id', data(HOUR, { user: 'Ada' }))
  const renamed = new TsunagiSessionStore(from.a, { name: 'renamed' })
  await renamed.set('id', structuredClone(await from.sessions.get('id')))
  await to.sessions.set('id', await from.sessions.get('id'))
  expect([await renamed.length(), await to.sessions.length()]).toEqual([1, 1])
  expect(await to.store.get('id')).toBe(await from.store.get('id'))
})

it('keeps the expiry of a cookie that lasts a century', async () => {
  await using scene = await twoNodes()
  const store = new TsunagiSessionStore(scene.a)
  const originalMaxAge = 100 * 365 * 24 * HOUR
  await store.set('id', { cookie: { originalMaxAge, expires: new Date(Date.now() + originalMaxAge) } })
  expect(Math.abs((await store.get('id')).cookie.expires - Date.now() - originalMaxAge)).toBeLessThan(MINUTE)
})
