/** @module-tag slow */
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import express from 'express'
import { type Options, rateLimit, type Store } from 'express-rate-limit'
import { describe, expect, it } from 'vitest'
import { TsunagiRateLimitStore } from '../../src/adapters/rate-limit.ts'
import type { StoreOptions } from '../../src/store/index.ts'
import { twoNodes } from './two-nodes.ts'

/** A web server with a rate limiter. The returned function sends it a request. */
async function serve(store: Store, options: Partial<Options> = {}) {
  const app = express()
  app.use(rateLimit({ limit: 3, windowMs: 60_000, standardHeaders: 'draft-7', store, ...options }))
  app.get('/', (_request, response) => void response.send('hello'))
  const server = app.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return {
    get: async () => await fetch(`http://127.0.0.1:${port}`, { headers: { connection: 'close' } }),
    [Symbol.asyncDispose]: async () => void (await new Promise((resolve) => server.close(resolve))),
  }
}

describe('the express-rate-limit store', () => {
  it('counts requests across nodes, and reports the same reset time on each', async () => {
    await using scene = await twoNodes()
    await using one = await serve(new TsunagiRateLimitStore(scene.a))
    await using two = await serve(new TsunagiRateLimitStore(scene.b))
    const answers = [await one.get(), await two.get(), await one.get(), await two.get()]
    expect(answers.map(({ status }) => status)).toEqual([200, 200, 200, 429])
    const rest = answers.map(({ headers }) => /remaining=(\d)/.exec(headers.get('ratelimit') ?? '')?.[1])
    expect(rest).toEqual(['2', '1', '0', '0'])
  })

  it('increments, decrements and resets hits separately for each limiter', async () => {
    await using scene = await twoNodes()
    const [here, there] = [scene.a, scene.b].map((node) => new TsunagiRateLimitStore(node)) as [
      TsunagiRateLimitStore,
      TsunagiRateLimitStore,
    ]
    const login = new TsunagiRateLimitStore(scene.a, { prefix: 'login:' })
    for (const store of [here, there, login]) store.init({ windowMs: 60_000 })
    expect(await there.get('ada')).toBeUndefined()
    const first = await here.increment('ada')
    expect(first).toEqual({ totalHits: 1, resetTime: expect.any(Date) })
    expect(await there.increment('ada')).toEqual({ totalHits: 2, resetTime: first.resetTime })
    expect(await there.get('ada')).toEqual({ totalHits: 2, resetTime: first.resetTime })
    expect((await login.increment('ada')).totalHits).toBe(1)
    for (let i = 0; i < 3; i++) await there.decrement('ada')
    expect((await there.get('ada'))?.totalHits).toBe(0)
    await here.increment('bob')
    await here.resetKey('ada')
    expect(await here.get('ada')).toBeUndefined()
    await here.resetAll()
    expect(await here.get('bob')).toBeUndefined()
    expect((await login.get('ada'))?.totalHits).toBe(1)
  })

  it('counts clients without an ordinary key, and takes the window from the environment', async () => {
    await using scene = await twoNodes()
    const long = 'x'.repeat(5000)
    let client: unknown
    const keyGenerator = () => client as string
    await using server = await serve(new TsunagiRateLimitStore(scene.a, { prefix: '' }), {
      keyGenerator,
      limit: 1,
      windowMs: '60000' as never,
    })
    for (client of [undefined, 4711, '', long, `${long}1`, '\ud83c']) {
      expect([(await server.get()).status, (await server.get()).status]).toEqual([200, 429])
    }
  })

  it('never decrements below zero, even when slow requests finish concurrently', async () => {
    await using scene = await twoNodes()
    const stores = [scene.a, scene.b].map((node) => new TsunagiRateLimitStore(node))
    await stores[0]?.increment('ada')
    await expect.poll(() => stores[1]?.get('ada')).toMatchObject({ totalHits: 1 })
    await Promise.all([...stores, ...stores, ...stores].map((store) => store.decrement('ada')))
    expect(await stores[0]?.increment('ada')).toMatchObject({ totalHits: 1 })
  })

  it('rejects or allows requests without a loader, depending on passOnStoreError', async () => {
    await using scene = await twoNodes()
    const options: StoreOptions = { loader: scene.b.name }
    new TsunagiRateLimitStore(scene.b, options)
    const logger = { error: () => {}, warn: () => {} }
    const store = new TsunagiRateLimitStore(scene.a, options)
    await using strict = await serve(store, { logger })
    const lenient = new TsunagiRateLimitStore(scene.a, { ...options, prefix: 'lenient:' })
    await using open = await serve(lenient, { logger, passOnStoreError: true })
    expect([(await strict.get()).status, (await open.get()).status]).toEqual([200, 200])
    await scene.b.close()
    expect([(await strict.get()).status, (await open.get()).status]).toEqual([500, 200])
    await store.decrement('127.0.0.1')
    expect(scene.cluster.lines('warn', 'rate limit')).toHaveLength(1)
    new TsunagiRateLimitStore(await scene.cluster.start('b', { connectTo: [scene.a.name] }), options)
    await scene.a.store({ name: 'rate-limit' }).ready()
    expect((await strict.get()).status).toBe(200)
  })
})
