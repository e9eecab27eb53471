// What one gateway sends reaches the clients of the other.
import 'reflect-metadata'
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { IoAdapter } from '@nestjs/platform-socket.io'
import { SubscribeMessage, WebSocketGateway, WebSocketServer } from '@nestjs/websockets'
import { io as connect } from 'socket.io-client'
import { createAdapter } from 'tsunagi/socket.io'
import { a, b } from './nodes.mjs'

const clients = []
for (const node of [a, b]) {
  class Adapter extends IoAdapter {
    createIOServer(port, options) {
      return super.createIOServer(port, { ...options, adapter: createAdapter(node) })
    }
  }
  class Chat {
    say(_client, text) {
      this.server.emit('said', text)
    }
  }
  WebSocketServer()(Chat.prototype, 'server')
  SubscribeMessage('say')(Chat.prototype, 'say', Object.getOwnPropertyDescriptor(Chat.prototype, 'say'))
  WebSocketGateway()(Chat)
  class App {}
  Module({ providers: [Chat] })(App)
  const app = await NestFactory.create(App, { logger: false })
  app.useWebSocketAdapter(new Adapter(app))
  await app.listen(0, '127.0.0.1')
  const client = connect(await app.getUrl(), { transports: ['websocket'] })
  await once(client, 'connect')
  clients.push(client)
}
const [one, two] = clients
const said = Promise.all(clients.map((client) => once(client, 'said')))
one.emit('say', 'hello')
assert.deepEqual(await said, [['hello'], ['hello']])
assert.equal(two.connected, true)
process.exit()
