// A service on one node answers the requests of the other, and gets its events.
import 'reflect-metadata'
import assert from 'node:assert/strict'
import { Controller, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { EventPattern, MessagePattern } from '@nestjs/microservices'
import { firstValueFrom } from 'rxjs'
import { TsunagiClient, TsunagiServer } from 'tsunagi/nestjs'
import { a, b } from './nodes.mjs'

let greet
const greeted = new Promise((resolve) => {
  greet = resolve
})
class Shop {
  sum(numbers) {
    return numbers.reduce((sum, number) => sum + number)
  }
  created({ name }) {
    greet(name)
  }
}
const decorate = (decorator, name) =>
  decorator(Shop.prototype, name, Object.getOwnPropertyDescriptor(Shop.prototype, name))
decorate(MessagePattern('sum'), 'sum')
decorate(EventPattern('created'), 'created')
Controller()(Shop)
class App {}
Module({ controllers: [Shop] })(App)

const options = { strategy: new TsunagiServer({ node: a }), logger: ['error'] }
await (await NestFactory.createMicroservice(App, options)).listen()
const client = new TsunagiClient({ node: b })
assert.equal(await firstValueFrom(client.send('sum', [1, 2, 3])), 6)
client.emit('created', { name: 'Ada' })
assert.equal(await greeted, 'Ada')
process.exit()
