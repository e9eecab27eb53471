import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Term, TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { jsValues } from '../../support/js-values.ts'

const values = {
  ...jsValues(),
  emptyMap: new Map(),
  emptyObject: {},
  flags: new Map([[true, { on: 1 }]]),
  bytes: [new Uint8Array(), Uint8Array.of(65), Buffer.alloc(0), Buffer.from('A')],
}
const sent = values as unknown as Term

describe('JavaScript values', () => {
  let cluster: Cluster
  let a: TsunagiNode
  let b: TsunagiNode

  beforeAll(async () => {
    cluster = await Cluster.create()
    a = await cluster.start('a')
    b = await cluster.start('b')
    await b.start({ handleCall: (request) => request }, { name: 'echo' })
    await a.connect(b.name)
  })

  afterAll(() => cluster[Symbol.asyncDispose]())

  it('survive a GenServer call and an RPC, local or remote', async () => {
    b.expose('values', { echo: (value: Term) => value })
    for (const caller of [a, b]) {
      expect(await caller.call({ name: 'echo', node: b.name }, sent)).toStrictEqual(values)
      expect(await caller.rpc(b.name, 'values', 'echo', [sent])).toStrictEqual(values)
    }
  })

  it('survive in the message that opens a connection', async () => {
    const c = await cluster.start('c', { mesh: false })
    expect(await c.call({ name: 'echo', node: b.name }, sent)).toStrictEqual(values)
  })

  it('survive a broadcast, live or retained', async () => {
    const [ours, theirs] = [a.pubsub('Topics', { retain: {} }), b.pubsub('Topics', { retain: {} })]
    await Promise.all([ours.ready(), theirs.ready()])
    const live = [ours.subscribe('news'), theirs.subscribe('news')]
    ours.broadcast('news', sent, { retain: true })
    for (const subscription of live) expect((await subscription.next()).value).toStrictEqual(values)

    const replayed = theirs.subscribe('news', { replay: true })
    expect((await replayed.next()).value).toStrictEqual(values)
  })

  it('survive in presence metadata with anyTerms', async () => {
    const presences = [a, b].map((node) => node.pubsub('Any').presence({ name: 'Any.People', anyTerms: true }))
    presences[0]?.track('room', 'ada', { sent })
    for (const presence of presences) {
      await expect.poll(() => presence.get('room', 'ada'), { timeout: 10_000 }).toHaveLength(1)
      expect(presence.get('room', 'ada')[0]).toStrictEqual({ sent: values, phx_ref: expect.any(String) })
    }
  })

  it('are limited to those that Phoenix can convert to JSON in other presences', () => {
    const presence = a.pubsub('Json').presence({ name: 'Json.People' })
    const meta = { since: new Date(0), rooms: new Map(), flags: {} }
    presence.track('room', 'ada', meta as never)
    expect(presence.get('room', 'ada')[0]).toStrictEqual({ ...meta, phx_ref: expect.any(String) })
    expect(() => presence.track('room', 'bob', { tags: new Set() } as never)).toThrow(/set anyTerms/)
  })

  it('survive in a store, also through an update', async () => {
    const [ours, theirs] = [a.store(), b.store()]
    await Promise.all([ours.ready(), theirs.ready()])
    await ours.put('values', values)
    await theirs.update<object>('values', (value) => ({ ...value, updated: true }))
    expect(await ours.get('values', { consistent: true })).toStrictEqual({ ...values, updated: true })

    ours.peek<typeof values>('values')?.date.setTime(0)
    expect(ours.peek<typeof values>('values')?.date).toEqual(values.date)
  })
})
