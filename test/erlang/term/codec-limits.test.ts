import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { TypeRegistry, withTypes } from '../../../src/erlang/term/type-registry.ts'
import { NO_TEMPLATE, toTemplate } from '../../../src/erlang/term/value-template.ts'
import { encodeValue, ValueDecoder } from '../../../src/store/engine/stored-entry.ts'
import { startCluster } from '../../../src/testing/index.ts'

it("delivers a map that `maps: 'object'` cannot represent, instead of closing the connection", async () => {
  await using cluster = await startCluster(2, { maps: 'object' })
  const [a, b] = cluster.nodes
  const { pid } = await b.start({ handleCall: (request) => request })
  const byPair = new Map([[['a', 'b'], 1]])

  expect(await a.call(pid, byPair)).toEqual(byPair)
  b.expose('echo', { back: (value) => value })
  expect(await a.rpc(b.name, 'echo', 'back', [byPair])).toEqual(byPair)
})

it("does not share a registered Array subclass among a store's readers", () => {
  class Page extends Array {
    meta = { total: 10 }
  }
  const codec = { is: (value: unknown) => value instanceof Page, encode: () => 0, decode: () => new Page() }
  const terms = withTypes({}, new TypeRegistry({ Page: codec }, 'a@host', silentLogger))

  expect(toTemplate(new ValueDecoder(terms).read(encodeValue(new Page(), terms)))).toBe(NO_TEMPLATE)
})

it('keeps small bigints in stores and messages', async () => {
  await using cluster = await startCluster(2)
  const [a, b] = cluster.nodes
  const { pid } = await b.start({ handleCall: (request) => request })
  const value = { ids: new Set([42n]), bytes: [1n, 2], large: 2n ** 70n, byId: new Map([[-7n, 0n]]) }

  expect(await a.call(pid, value)).toEqual(value)
  const messages = b.pubsub('Shop').subscribe('paid')
  await a.pubsub('Shop').ready()
  a.pubsub('Shop').broadcast('paid', value)
  expect((await messages.next()).value).toEqual(value)
  await a.store().put('value', value)
  expect(await a.store().get('value')).toEqual(value)
  await a.store().put('balance', 5n)
  await a.store().update<bigint>('balance', (cents = 0n) => cents + 1n)
  expect(await a.store().get('balance')).toBe(6n)
  await expect(a.store().increment('balance')).rejects.toMatchObject({ code: 'ERR_NOT_INTEGER' })
})

it("reads a stored map that `maps: 'object'` cannot represent", async () => {
  await using cluster = await startCluster(1, { maps: 'object' })
  const value = { byDay: new Map([[new Date(0), 3]]) }

  await cluster.nodes[0].store().put('sales', value)

  expect(await cluster.nodes[0].store().get('sales')).toEqual(value)
})

it('applies a codec to a subclass of Uint8Array, even if it encodes to that subclass', () => {
  class Hash extends Uint8Array {}
  const is = (value: unknown) => value instanceof Uint8Array
  const codec = { is, encode: (hash: Hash) => hash.slice(), decode: (bytes: Uint8Array) => Hash.from(bytes) }
  const terms = withTypes({}, new TypeRegistry({ Hash: codec }, 'a@host', silentLogger))
  const value = [Hash.of(1), Uint8Array.of(2), Buffer.of(3)]

  const read = new ValueDecoder(terms).read(encodeValue(value, terms)) as object[]

  expect(read).toEqual(value)
  expect(read.map((it) => it.constructor)).toEqual([Hash, Uint8Array, Buffer])
})
