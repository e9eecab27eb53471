// The requests to two Nest applications count together.
import 'reflect-metadata'
import assert from 'node:assert/strict'
import { Controller, Get, Module } from '@nestjs/common'
import { APP_GUARD, NestFactory } from '@nestjs/core'
import { ThrottlerGuard, ThrottlerModule } from '@nestjs/throttler'
import { TsunagiThrottlerStorage } from 'tsunagi/throttler'
import { a, b } from './nodes.mjs'

class Hello {
  hello() {
    return 'hello'
  }
}
Get()(Hello.prototype, 'hello', Object.getOwnPropertyDescriptor(Hello.prototype, 'hello'))
Controller()(Hello)

const urls = []
for (const node of [a, b]) {
  class App {}
  const storage = new TsunagiThrottlerStorage(node)
  const imports = [ThrottlerModule.forRoot({ throttlers: [{ ttl: 60_000, limit: 3 }], storage })]
  Module({ imports, controllers: [Hello], providers: [{ provide: APP_GUARD, useClass: ThrottlerGuard }] })(App)
  const app = await NestFactory.create(App, { logger: false })
  await app.listen(0, '127.0.0.1')
  urls.push(await app.getUrl())
}
const codes = []
for (const url of [...urls, ...urls]) codes.push((await fetch(url)).status)
assert.deepEqual(codes, [200, 200, 200, 429])
process.exit()
