/** A Tsunagi node, from today's build or the released one. */
import { callers } from '../harness/callers.mjs'
import { lists, noise, payloadOf, reading } from '../harness/payloads.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'
import { inMemory } from '../harness/stores.mjs'
import { Tally } from '../harness/tally.mjs'
import { asEctoStructs, moneyTypes, withInstances } from '../harness/typed-rows.mjs'

const tally = new Tally()
/** @type {typeof import('../../dist/index.js')} */
let tsunagi
/** @type {import('../../dist/index.js').TsunagiNode} */
let node
/** The peer's name. */
let peer = ''
/** @type {{ name: string, node: string }} */
let echo
/** @type {{ echo(map: object): Promise<unknown>, list(name: string): Promise<unknown> } | undefined} */
let proxy
/** Resolves when all monitors have fired. @type {Promise<unknown>} */
let allFired
/** @type {{ types?: typeof moneyTypes, plaintext?: 'never' }} */
const registered = {}

/** @param {string} payload */
function term(payload) {
  const { atom, tuple } = tsunagi
  if (payload === 'tuple') return tuple(atom('temperature'), 42, 'hello')
  if (payload === 'map') return reading()
  return noise(payloadOf(payload).bytes)
}

/** @param {any} message */
function check(message) {
  if (message instanceof Uint8Array) return message.length
  return message.id ?? message[1]
}

/** @param {string} payload @param {number} count */
async function flood(payload, count) {
  const to = { name: 'bench_sink', node: peer }
  const message = term(payload)
  for (let left = count; left > 0; left--) {
    if (!node.send(to, message)) await node.drained(peer)
  }
}

/** Has one process monitor the peer's `bench_sink` that many times. @param {number} count */
function monitor(count) {
  return new Promise((resolve) => {
    allFired = new Promise((done) => {
      node.spawn(async (self) => {
        for (let left = count; left > 0; left--) self.monitor({ name: 'bench_sink', node: peer })
        resolve(undefined)
        for (let left = count; left > 0; left--) await self.receive()
        done(undefined)
      })
    })
  })
}

await serveCommands({
  /** Changes the rows that this node returns and expects. Must precede `listen`. */
  typedRows(entry, kind) {
    if (kind === 'ecto') return asEctoStructs(entry)
    registered.types = moneyTypes
    return withInstances()
  },
  /** Encrypts links as it does between machines. Must precede `listen`. */
  encrypt() {
    registered.plaintext = 'never'
  },
  async listen(entry, name, cookie, epmdPort, certificates) {
    tsunagi = await import(/** @type {string} */ (entry))
    const tls = certificates && {
      tls: {
        certFile: `${certificates}/node.crt`,
        keyFile: `${certificates}/node.key`,
        caFile: `${certificates}/ca.crt`,
      },
    }
    const logger = tsunagi.silentLogger
    const epmd = { port: Number(epmdPort) }
    const storage = inMemory(/** @type {string} */ (entry))
    node = await tsunagi.startNode({
      name,
      cookie,
      epmd,
      ...storage,
      ...registered,
      ...(tls ? { ...tls, logger } : {}),
    })
    node.spawn(
      async (self) => {
        for await (const message of self) tally.take(check(message))
      },
      { name: 'bench_sink' },
    )
    const [ping, pong] = [tsunagi.atom('ping'), tsunagi.atom('pong')]
    await node.start(
      { handleCall: (request) => (request === ping ? pong : typeof request === 'string' ? lists[request] : request) },
      { name: 'bench_echo' },
    )
    return { address: name }
  },
  async connect(name) {
    peer = name
    echo = { name: 'bench_echo', node: name }
    await node.connect(name)
  },
  expose() {
    node.expose({
      bench: { echo: (/** @type {object} */ map) => map, list: (/** @type {string} */ name) => lists[name] },
    })
  },
  /** Makes the following echoes through the typed proxy instead of `node.call`. */
  proxy() {
    proxy = /** @type {typeof proxy} */ (/** @type {unknown} */ (node.proxy('bench')))
  },
  store: (peers) => node.store().ready({ nodes: Number(peers) }),
  /** Concurrent writers store the five-key map. */
  async puts(count, writers) {
    const [store, map] = [node.store(), reading()]
    let left = Number(count)
    const write = async () => {
      while (left > 0) await store.put(`key${left-- % 1000}`, map)
    }
    await Promise.all(Array.from({ length: Number(writers) }, write))
  },
  /** Reads the five-key map. With `dated`, it also has a date, so each read decodes it again. */
  async gets(count, kind) {
    const store = node.store().namespace(String(kind))
    const value = kind === 'dated' ? { ...reading(), at: new Date() } : reading()
    const keys = Array.from({ length: 1000 }, (_, i) => `key${i}`)
    if (!(await store.getEntry('key0'))) await store.putMany(keys.map((key) => [key, value]))
    for (let i = 0; i < Number(count); i++) await store.get(/** @type {string} */ (keys[i % keys.length]))
  },
  /** Concurrent writers change one field of the five-key map. */
  async updates(count, writers) {
    const [store, initial] = [node.store(), reading()]
    const change = (map = initial) => ({ ...map, id: map.id + 1 })
    let left = Number(count)
    const write = async () => {
      while (left > 0) await store.update(`updated${left-- % 1000}`, change)
    }
    await Promise.all(Array.from({ length: Number(writers) }, write))
  },
  async hostActors() {
    class Echo extends tsunagi.Actor {
      /** @param {object} map */
      echo(map) {
        return map
      }
    }
    await node.hostActors({ Echo })
  },
  /** Each of the concurrent callers echoes the five-key map through its own actor. */
  async actorCalls(count, callers) {
    const map = reading()
    let left = Number(count)
    const call = async (/** @type {unknown} */ _, /** @type {number} */ id) => {
      const actor = /** @type {NonNullable<typeof proxy>} */ (/** @type {unknown} */ (node.actor('Echo', String(id))))
      while (left-- > 0) await actor.echo(map)
    }
    await Promise.all(Array.from({ length: Number(callers) }, call))
  },
  arm: (_payload, count) => tally.arm(Number(count)),
  collect: () => tally.collect(),
  flood: (payload, count) => flood(payload, Number(count)),
  async monitor(count) {
    await monitor(Number(count))
    // Signals arrive in order, so the reply proves that the peer has registered all monitors.
    await node.call(echo, tsunagi.atom('ping'), { timeout: 20_000 })
  },
  async cut() {
    const begin = performance.now()
    await node.disconnect(peer)
    await allFired
    return { ms: performance.now() - begin }
  },
  ...callers({
    ping: () => node.call(echo, tsunagi.atom('ping')),
    echo: (map) => proxy?.echo(map) ?? node.call(echo, map),
    list: (name) => proxy?.list(name) ?? node.call(echo, name),
  }),
})
