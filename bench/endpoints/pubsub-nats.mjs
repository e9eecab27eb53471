/** nats.js: JSON for terms, a subscription with a callback for each subscriber, no echo. */
import { connect } from '@nats-io/transport-node'
import { broadcaster } from '../harness/broadcaster.mjs'

/** The number of messages after which the loop yields, so that its writes are flushed. */
const turn = 2048
/** The number of messages after which the publisher waits for the server to catch up. */
const window = turn * 16

/** @type {import('@nats-io/transport-node').NatsConnection} */
let nats
let sent = 0
let flushed = Promise.resolve()

await broadcaster({
  async open(port) {
    nats = await connect({ servers: `127.0.0.1:${port}`, noEcho: true })
    return port
  },
  ready: () => nats.flush(),
  subscribe: (take) =>
    nats.subscribe('sensors', {
      callback: (_error, message) => {
        const [, value, stamp] = message.json()
        take(value, stamp)
      },
    }),
  publish(value, stamp) {
    nats.publish('sensors', JSON.stringify(['temperature', value, stamp]))
    return ++sent % turn !== 0
  },
  async room() {
    await new Promise(setImmediate)
    if (sent % window !== 0) return
    await flushed
    flushed = nats.flush()
  },
})
