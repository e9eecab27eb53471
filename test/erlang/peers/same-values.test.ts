/** @module-tag long */
import fc from 'fast-check'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { atom, type Term, type TsunagiNode, tuple } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { arbitraryJsValue } from '../../support/js-values.ts'
import { seed } from '../../support/seed.ts'

const buffer = fc.oneof(fc.string(), fc.uint8Array()).map((contents) => Buffer.from(contents))
const atomKeys = [atom('a'), atom('__struct__'), true, false, null, undefined]
const otherKeys = ['a', 1, 1.5, Number.NaN, Buffer.from('b'), Uint8Array.of(99), [1], tuple(1), { a: 1 }, new Date(0)]
const map = fc
  .tuple(fc.oneof(fc.shuffledSubarray(atomKeys), fc.shuffledSubarray([...atomKeys, ...otherKeys])), buffer)
  .map(([keys, bytes]) => new Map<unknown, unknown>(keys.map((key) => [key, { bytes }])))
const value = fc.tuple(arbitraryJsValue(buffer, map), buffer, map) as fc.Arbitrary<Term>

describe('a value is the same locally and on another node', () => {
  let cluster: Cluster
  let a: TsunagiNode
  let b: TsunagiNode

  beforeAll(async () => {
    cluster = await Cluster.create()
    a = await cluster.start('a')
    b = await cluster.start('b')
    await a.connect(b.name)
  })

  afterAll(() => cluster[Symbol.asyncDispose]())

  function expectUnchanged(deliver: (sent: Term) => Promise<unknown[]>): Promise<void> {
    const property = fc.asyncProperty(value, async (sent) => {
      for (const received of await deliver(sent)) expect(received).toStrictEqual(sent)
    })
    return fc.assert(property, { seed, numRuns: 50 })
  }

  it('in a message, an RPC and a typed call', async () => {
    await b.start({ handleCall: (request) => request }, { name: 'echo' })
    b.expose('plain', { echo: (sent: Term) => sent })
    b.expose({ typed: { echo: (sent: unknown) => sent } })
    await expectUnchanged((sent) =>
      Promise.all(
        [a, b].flatMap((node) => [
          node.call({ name: 'echo', node: b.name }, sent),
          node.rpc(b.name, 'plain', 'echo', [sent]),
          node.proxy<{ echo(sent: unknown): unknown }>('typed').echo(sent),
        ]),
      ),
    )
  })

  it('in a broadcast, live or retained', async () => {
    const pubsubs = [a, b].map((node) => node.pubsub('Topics', { retain: {} }))
    await Promise.all(pubsubs.map((pubsub) => pubsub.ready({ nodes: 1 })))
    const live = pubsubs.map((pubsub) => pubsub.subscribe('news'))
    await expectUnchanged(async (sent) => {
      pubsubs[0]?.broadcast('news', sent, { retain: true })
      const received = await Promise.all(live.map((subscription) => subscription.next()))
      for (const pubsub of pubsubs) {
        await using replayed = pubsub.subscribe('news', { replay: true })
        received.push(await replayed.next())
      }
      return received.map((result) => result.value)
    })
  })

  it("in a store, also after an update by a node with maps: 'map'", async () => {
    const [ours, theirs] = [a.store(), b.store({ maps: 'map' })]
    await Promise.all([ours.ready({ nodes: 1 }), theirs.ready({ nodes: 1 })])
    await expectUnchanged(async (sent) => {
      await ours.put('key', sent, { durability: 'all' })
      const written = ours.peek('key')
      await theirs.update('key', (current) => current, { durability: 'all' })
      return [written, (await ours.update('key', (current) => current)).value]
    })
  })

  it("in a service's request, state and reply", async () => {
    const stores = [a, b].map((node) => node.store({ name: 'services' }))
    await Promise.all(stores.map((store) => store.ready({ nodes: 1 })))
    stores[1]?.service('keeper', (state) => ({ handleCall: (sent) => state.set('key', sent).get('key') }))
    await expectUnchanged((sent) => Promise.all([a, b].map((node) => node.service('keeper').call(sent))))
  })
})
