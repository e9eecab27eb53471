/** @module-tag slow */
import 'reflect-metadata'
import { Controller, Get, Module } from '@nestjs/common'
import { APP_GUARD, NestFactory } from '@nestjs/core'
import { ThrottlerGuard, ThrottlerModule, type ThrottlerStorage } from '@nestjs/throttler'
import { expect, it } from 'vitest'
import { TsunagiThrottlerStorage } from '../../src/adapters/throttler.ts'
import { twoNodes } from './two-nodes.ts'

it('counts across nodes, and writes nothing for a blocked client', async () => {
  await using scene = await twoNodes()
  const [here, there] = [new TsunagiThrottlerStorage(scene.a), new TsunagiThrottlerStorage(scene.b)]
  const hit = (storage: ThrottlerStorage, name = 'default') => storage.increment('ada', 10_000, 2, 3_600_000, name)
  const open = { timeToExpire: 10, isBlocked: false, timeToBlockExpire: 0 }
  expect([await hit(here), await hit(there)]).toEqual([
    { totalHits: 1, ...open },
    { totalHits: 2, ...open },
  ])
  const blocked = { totalHits: 3, timeToExpire: 3600, isBlocked: true, timeToBlockExpire: 3600 }
  expect(await hit(here)).toEqual(blocked)
  await scene.b.store({ name: 'throttler' }).catchUp()
  const { sequence } = scene.a.store({ name: 'throttler' }).status
  expect([await hit(here), await hit(there)]).toEqual([blocked, blocked])
  expect(scene.a.store({ name: 'throttler' }).status.sequence).toBe(sequence)
  expect((await hit(here, 'other')).totalHits).toBe(1)
})

it('blocks until the window expires if there is no blockDuration, and then resets the count', async () => {
  await using scene = await twoNodes()
  const storage = new TsunagiThrottlerStorage(scene.a)
  const hit = () => storage.increment('ada', 300, 1, 0, 'default')
  expect([(await hit()).isBlocked, (await hit()).isBlocked]).toEqual([false, true])
  await expect.poll(hit).toMatchObject({ totalHits: 1, isBlocked: false })
})

it("accepts numbers as strings, as Nest's ConfigService returns them", async () => {
  await using scene = await twoNodes()
  const storage = new TsunagiThrottlerStorage(scene.a)
  const hit = () => storage.increment('ada', '60000' as never, '2' as never, '3600000' as never, 'default')

  expect([await hit(), await hit(), await hit()]).toMatchObject([
    { totalHits: 1, isBlocked: false },
    { totalHits: 2, isBlocked: false },
    { totalHits: 3, isBlocked: true, timeToBlockExpire: expect.toSatisfy((seconds) => seconds > 3000) },
  ])
})

it('limits the requests to all servers of a Nest application', async () => {
  await using scene = await twoNodes()
  const apps = await Promise.all(
    [scene.a, scene.b].map(async (node) => {
      class Hello {
        hello(): string {
          return 'hello'
        }
      }
      Get()(Hello.prototype, 'hello', Object.getOwnPropertyDescriptor(Hello.prototype, 'hello') as never)
      Controller()(Hello)
      class App {}
      const storage = new TsunagiThrottlerStorage(node)
      const throttler = ThrottlerModule.forRoot({ throttlers: [{ ttl: 60_000, limit: 2 }], storage })
      const guard = { provide: APP_GUARD, useClass: ThrottlerGuard }
      Module({ imports: [throttler], controllers: [Hello], providers: [guard] })(App)
      const app = await NestFactory.create(App, { logger: false })
      await app.listen(0, '127.0.0.1')
      return app
    }),
  )
  const codes: number[] = []
  for (const app of [...apps, ...apps]) codes.push((await fetch(await app.getUrl())).status)
  expect(codes).toEqual([200, 200, 429, 429])
  for (const app of apps) await app.close()
})
