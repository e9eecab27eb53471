/** nats.js through a nats-server: JSON for terms, bytes as they are, the callback form of subscriptions. */
import { connect } from '@nats-io/transport-node'
import { callers } from '../harness/callers.mjs'
import { lists, noise, payloadOf, reading, reviveDates } from '../harness/payloads.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'
import { Tally } from '../harness/tally.mjs'

const tally = new Tally()
/** @type {import('@nats-io/transport-node').NatsConnection} */
let nats

/** @param {string} payload @returns {() => string | Uint8Array} */
function writer(payload) {
  const map = reading()
  if (payload === 'tuple') return () => JSON.stringify(['temperature', 42, 'hello'])
  if (payload === 'map') return () => JSON.stringify(map)
  const bytes = noise(payloadOf(payload).bytes)
  return () => bytes
}

/** @param {string} payload @param {number} count */
async function flood(payload, count) {
  const write = writer(payload)
  const turn = Math.ceil(65_536 / payloadOf(payload).bytes)
  const window = turn * 16
  let flushed = Promise.resolve()
  for (let sent = 1; sent <= count; sent++) {
    nats.publish(`bench.${payload}`, write())
    // A loop that never yields would flush only when it finishes. Awaiting the previous window's pong bounds the
    // backlog.
    if (sent % turn === 0) await new Promise(setImmediate)
    if (sent % window === 0) {
      await flushed
      flushed = nats.flush()
    }
  }
  await nats.flush()
}

/** @param {string | undefined} port @param {string | undefined} certificates */
function dial(port, certificates) {
  return connect({ servers: `127.0.0.1:${port}`, ...(certificates && { tls: { caFile: `${certificates}/ca.crt` } }) })
}

await serveCommands({
  async listen(port, certificates) {
    nats = await dial(port, certificates)
    nats.subscribe('bench.tuple', { callback: (_error, message) => tally.take(message.json()[1]) })
    nats.subscribe('bench.map', { callback: (_error, message) => tally.take(message.json().id) })
    for (const name of ['1KiB', '64KiB', '1MiB']) {
      nats.subscribe(`bench.${name}`, { callback: (_error, message) => tally.take(message.data.length) })
    }
    nats.subscribe('bench.echo', { callback: (_error, message) => void message.respond('pong') })
    nats.subscribe('bench.echo-map', {
      callback: (_error, message) => void message.respond(JSON.stringify(message.json())),
    })
    nats.subscribe('bench.list', {
      callback: (_error, message) => void message.respond(JSON.stringify(lists[message.string()])),
    })
    await nats.flush()
    return { address: port }
  },
  async connect(port, certificates) {
    nats = await dial(port, certificates)
  },
  arm: (_payload, count) => tally.arm(Number(count)),
  collect: () => tally.collect(),
  flood: (payload, count) => flood(payload, Number(count)),
  ...callers({
    ping: () => nats.request('bench.echo', 'ping', { timeout: 10_000 }),
    echo: async (map) => (await nats.request('bench.echo-map', JSON.stringify(map), { timeout: 10_000 })).json(),
    list: async (name) => reviveDates((await nats.request('bench.list', name, { timeout: 10_000 })).json()),
  }),
})
