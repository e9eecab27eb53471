/** @module-tag long */
import { promisify } from 'node:util'
import { RedisStore } from 'connect-redis'
import expressSession, { type Session, type SessionData } from 'express-session'
import fc from 'fast-check'
import { createClient } from 'redis'
import { it } from 'vitest'
import { TsunagiSessionStore } from '../../../src/adapters/express-session.ts'
import { describeTools } from '../../support/tools.ts'
import { Backends, coarse, type Data, HOUR, STORE_OPTIONS } from './backends.ts'
import { compareWithRedis, mostly, operationsOn, type Side, TEST_OPTIONS } from './compare.ts'
import { deliberate } from './differences.ts'
import { listedKey, ODD_KEYS } from './keys.ts'

type Store = Pick<
  TsunagiSessionStore,
  'get' | 'set' | 'touch' | 'destroy' | 'all' | 'ids' | 'length' | 'clear' | 'load'
>

/** An HTTP request that has loaded its session. */
interface Request {
  readonly store: Store
  readonly session: Session & SessionData
}

interface Client {
  readonly store: Store
  readonly data: Data
  readonly isRedis: boolean
  /** The requests in flight on all processes, oldest first. */
  readonly requests: Request[]
}

const Cookie = expressSession.Cookie as new (options: object) => SessionData['cookie']

const id = mostly(['ada', 'bob'], [42, '42', undefined, null, ...ODD_KEYS])
const cookie = mostly<object>(
  [{ maxAge: HOUR }, { maxAge: 2 * HOUR, secure: true, sameSite: 'lax' }, {}],
  [0, -1000, null, Number.NaN, Number.POSITIVE_INFINITY, HOUR + 0.5].map((maxAge) => ({ maxAge })),
)
const content = mostly<object>(
  [{ user: 'Ada' }, { user: 'Bob', cart: [1, 2] }],
  [
    { id: 'own', at: new Date(0), none: undefined, nan: Number.NaN, nested: { cookie: null } },
    { bytes: Buffer.from('text'), text: 'Ünï \ud83c\0' },
    { large: 'x'.repeat(100_000) },
    { big: 1n },
  ],
)

const ignore = (): void => {}
const newSession = (options: object, content: object = {}) => ({ ...content, cookie: new Cookie(options) })

/** A session as the test compares it. */
function summary(session: SessionData | null | undefined): unknown {
  if (!session) return null
  const { cookie, ...content }: SessionData = JSON.parse(JSON.stringify(session))
  const { originalMaxAge } = cookie
  const expires = deliberate('sessionExpires', cookie.expires && 'some time')
  const settings = { ...cookie, storedAs: deliberate('sessionStaysDestroyed', undefined) }
  return { ...content, cookie: { ...settings, expires, originalMaxAge: originalMaxAge && coarse(originalMaxAge) } }
}

/** Ends the oldest request as express-session does: it saves a modified session, and touches any other. */
async function finishRequest({ requests, isRedis }: Client, change: 'nothing' | 'data' | 'cookie'): Promise<void> {
  const request = requests.shift()
  if (request === undefined) return
  const { session, store } = request
  if (change === 'cookie') Object.assign(session.cookie, { maxAge: session.cookie.originalMaxAge ? null : HOUR })
  session.touch()
  if (isRedis && change === 'data' && deliberate('sessionStaysDestroyed', !(await store.get(session.id)))) return
  if (change === 'data') return store.set(session.id, Object.assign(session, { visited: true })).then(ignore)

  // A plain touch skips the round trip, because it assumes that every write gives a session its cookie's full lifetime.
  // Only this test's direct calls of `touch` break that assumption.
  if (change === 'nothing') await store.get(session.id)
  await store.touch(session.id, session)
  const stored = isRedis ? await store.get(session.id) : null
  if (stored === null) return
  if (change === 'cookie') {
    await deliberate('sessionCookieChange', store.set(session.id, { ...stored, cookie: session.cookie }))
  } else {
    await deliberate(
      'sessionSlowRequest',
      store.touch(session.id, newSession({ maxAge: stored.cookie.originalMaxAge })),
    )
  }
}

const operation = operationsOn<Client>()
const listed = ({ isRedis }: Client, id: string): string => (isRedis ? listedKey(id) : id)

const keyOperations = fc.oneof(
  { weight: 3, arbitrary: operation('get', [id], ({ store }, id) => store.get(id).then(summary)) },
  {
    weight: 3,
    arbitrary: operation('set', [id, cookie, content], ({ store }, id, cookie, content) =>
      store.set(id, newSession(cookie, content)).then(ignore),
    ),
  },
  operation('touch', [id, fc.constantFrom(HOUR, 2 * HOUR, undefined, 0)], ({ store }, id, maxAge) =>
    store.touch(id, newSession({ maxAge })).then(ignore),
  ),
  operation('destroy', [id], ({ store }, id) => store.destroy(id).then(ignore)),
)

const requestOperations = fc.oneof(
  operation('startRequest', [id], async ({ store, requests }, id) => {
    const session = await promisify(store.load).call(store, id)
    if (session) requests.push({ store, session: session as Request['session'] })
    return summary(session)
  }),
  operation('finishRequest', [fc.constantFrom('nothing', 'nothing', 'data', 'cookie')], finishRequest),
)

const storeOperations = fc.oneof(
  operation('import', [id], async ({ store, isRedis }, id) => {
    const expires = new Date(Date.now() + deliberate('sessionImport', isRedis ? HOUR : -HOUR))
    await store.set(id, JSON.parse(JSON.stringify({ cookie: { originalMaxAge: HOUR, expires, path: '/' } })))
  }),
  operation('length', [], ({ store }) => store.length()),
  operation('ids', [], async (client) => (await client.store.ids()).map((id) => listed(client, id)).sort()),
  operation('all', [], async (client) => {
    const all = await client.store.all()
    return new Map(all.map(({ id, ...session }) => [listed(client, id), summary(session)]))
  }),
  operation('clear', [], ({ store }) => store.clear().then(ignore)),
  operation('lifetimes', [], ({ data }) => data.lifetimes()),
  operation('elapse', [], ({ data }) => data.elapse()),
)

async function openSide(stores: readonly Store[], data: Data, isRedis: boolean): Promise<Side<Client>> {
  await data.clear()
  const requests: Request[] = []
  const clients = stores.map((store) => ({ store, data, isRedis, requests }))
  const sessions = async () =>
    new Set((await (stores[0] as Store).all()).map((it) => summary({ ...it, id: '' } as never)))
  return { clients, finalState: async () => [await sessions(), await data.lifetimes()] }
}

describeTools('the session store', ['redis-server'], () => {
  const backends = new Backends()

  it('behaves like connect-redis', TEST_OPTIONS, async () => {
    const client = await createClient({ url: backends.url }).connect()
    backends.defer(() => client.destroy())
    const redisStores = backends.nodes.map(() => new RedisStore({ client }) as unknown as Store)
    const stores = backends.nodes.map((node) => new TsunagiSessionStore(node, STORE_OPTIONS))

    await compareWithRedis({
      config: fc.constant(undefined),
      operations: fc.oneof(
        { weight: 4, arbitrary: keyOperations },
        { weight: 2, arbitrary: requestOperations },
        storeOperations,
      ),
      pipelined: keyOperations,
      open: async () => ({
        redis: await openSide(redisStores, backends.redisData, true),
        tsunagi: await openSide(stores, backends.storeData('express-session'), false),
      }),
    })
  })
})
