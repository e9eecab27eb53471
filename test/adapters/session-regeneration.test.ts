import session from 'express-session'
import { expect, it } from 'vitest'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import { startCluster } from '../../src/testing/cluster.ts'

it("a session that is regenerated under the same id is saved, even with the old session's cookie", async () => {
  await using cluster = await startCluster(1)
  const store = new TsunagiSessionStore(cluster.nodes[0])
  const request = { sessionID: 'device' }
  await store.set('device', { cookie: new session.Cookie(), cart: [1] })
  const old = store.createSession(request, await store.get('device'))
  await store.destroy('device')

  await store.set('device', Object.assign(Object.create(session.Session.prototype), old))
  expect(await store.get('device')).toBeNull()

  // Passport's `keepSessionInfo` does this.
  await store.set('device', Object.assign(new session.Session(request), old, { user: 'ada' }))
  expect(await store.get('device')).toMatchObject({ cart: [1], user: 'ada' })
})
