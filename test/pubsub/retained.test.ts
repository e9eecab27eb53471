/** @module-tag slow */
import fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { atom, Float, type Term, tuple } from '../../src/erlang/term/index.ts'
import type { Delivery } from '../../src/pubsub/delivery.ts'
import { LOSSLESS } from '../../src/pubsub/delivery.ts'
import { decodeRetained, isLater, RetainedValues, type RetainOptions } from '../../src/pubsub/retained.ts'
import { clusterOf } from '../calls/support.ts'
import { Cluster } from '../support/cluster.ts'
import { Inbox } from './inbox.ts'
import '../support/seed.ts'

const NAME = 'Retained.PubSub'
const limits = { topics: 3, bytes: 10_000 }

describe('retained values', () => {
  it('keep the last value of each topic, encoded so that it cannot be mutated', () => {
    const values = new RetainedValues(limits)
    const message = { list: [1], bytes: new Uint8Array([1]) }
    expect(values.put('t', values.stamp('a'), message)).toBe(true)
    message.list.push(2)
    expect(decodeRetained(values.get('t')!, {})).toEqual({ list: [1], bytes: new Uint8Array([1]) })
    expect(values.put('t', values.stamp('a'), [new Float(2)])).toBe(true)
    expect(decodeRetained(values.get('t')!, LOSSLESS)).toEqual([new Float(2)])
    expect(values.topics).toBe(1)
  })

  it('are the same on every node, whatever the order of arrival', () => {
    const stamp = fc.record({ time: fc.integer({ min: 0, max: 5 }), node: fc.constantFrom('a', 'b', 'c') })
    fc.assert(
      fc.property(fc.array(stamp, { minLength: 1, maxLength: 20 }), fc.infiniteStream(fc.nat()), (stamps, random) => {
        const shuffled = stamps.map((it) => ({ it, at: random.next().value as number })).sort((a, b) => a.at - b.at)
        const [one, other] = [new RetainedValues(limits), new RetainedValues(limits)]
        for (const it of stamps) one.put('t', it, [it.time, it.node])
        for (const { it } of shuffled) other.put('t', it, [it.time, it.node])
        expect(decodeRetained(one.get('t')!, LOSSLESS)).toEqual(decodeRetained(other.get('t')!, LOSSLESS))
        expect(stamps.some((it) => isLater(it, one.get('t')!.stamp))).toBe(false)
      }),
    )
  })

  it('are limited by topics and by bytes; those stored first are removed first', () => {
    const values = new RetainedValues({ topics: 3, bytes: 4_000 })
    for (const topic of ['a', 'b', 'c', 'd']) values.put(topic, values.stamp('n'), topic)
    expect(Array.from(values.all(), ({ topic }) => topic)).toEqual(['b', 'c', 'd'])
    values.put('e', values.stamp('n'), 'x'.repeat(3_500))
    expect(Array.from(values.all(), ({ topic }) => topic)).toEqual(['e'])
    values.put('f', values.stamp('n'), 'x'.repeat(5_000))
    expect(values.get('f')).toBeUndefined()
    expect(values.bytes).toBeLessThanOrEqual(4_000)
  })

  it('ignore clocks that are far ahead, and get later stamps than those already stored', () => {
    let now = 1_000_000
    const values = new RetainedValues(limits, () => now)
    expect(values.put('t', { time: now + 25 * 3600_000, node: 'z' }, 'never')).toBe(false)
    expect(values.put('t', { time: now + 3600_000, node: 'z' }, 'ahead')).toBe(true)
    expect(values.put('t', values.stamp('a'), 'mine')).toBe(true)
    now -= 500
    expect(values.put('t', values.stamp('a'), 'mine, later')).toBe(true)
  })
})

describe('the limits on retained values', () => {
  const LIMIT = expect.objectContaining({ code: 'ERR_LIMIT' })

  async function open(retain: RetainOptions = {}) {
    const pubsub = (await clusterOf(1)).nodes[0].pubsub(NAME, { retain })
    const keep = (topic: number, value: Term) => pubsub.broadcast(`t${topic}`, value, { retain: true })
    const replay = (topic: number) => new Inbox(pubsub, `t${topic}`, { replay: true }).messages
    return { keep, replay }
  }

  it.each([{}, { bytes: 2 ** 30 }])('refuse a 1,001st topic until one is cleared, with %o', async (retain) => {
    const { keep, replay } = await open(retain)
    for (let i = 0; i < 1000; i++) keep(i, i)
    const received = replay(1000)
    expect(() => keep(1000, 'refused')).toThrow(LIMIT)
    keep(1, 'replaced')
    keep(2, undefined)
    keep(1000, 'accepted')
    expect([replay(0), replay(1), received]).toEqual([[0], ['replaced'], ['accepted']])
  })

  it('count a cleared topic as a new one when it gets a value again', async () => {
    const { keep, replay } = await open()
    keep(1000, undefined)
    for (let i = 0; i < 1000; i++) keep(i, i)
    expect(() => keep(1000, 'refused')).toThrow(LIMIT)
    expect(replay(1000)).toEqual([])
  })

  it('refuse a value beyond 16 MiB', async () => {
    const { keep } = await open()
    const large = new Uint8Array(9 * 2 ** 20)
    for (let i = 0; i < 2; i++) keep(0, large)
    expect(() => keep(1, large)).toThrow(LIMIT)
  })

  it.each([{ topics: 1000 }, { bytes: 10_000 }])('evict the oldest value, with %o', async (retain) => {
    const { keep, replay } = await open(retain)
    for (let i = 0; i < 1010; i++) keep(i, i)
    expect([replay(0), replay(1009)]).toEqual([[], [1009]])
  })

  it('do not make a node forget that a topic was cleared', () => {
    const values = new RetainedValues({ topics: 2, bytes: 1000 }, undefined, {})
    const old = values.stamp('b')
    values.put('cleared', values.stamp('a'), undefined)
    for (let i = 0; i < 2000; i++) for (const value of [i, undefined]) values.put(`t${i}`, values.stamp('a'), value)
    expect(values.put('cleared', old, 'stale')).toBe(false)
  })

  it("leave room for other nodes' values, and report the loss of one", () => {
    const lost: string[] = []
    const values = new RetainedValues({ topics: 1, bytes: 1000 }, undefined, {}, (topic) => lost.push(topic))
    for (const topic of 'abcd') values.put(topic, values.stamp('b'), 'x'.repeat(700))
    expect([values.topics, lost]).toEqual([4, []])
    values.put('e', values.stamp('b'), 'x'.repeat(700))
    expect(lost).toEqual(['a'])
  })
})

describe('replay', () => {
  let cluster: Cluster

  beforeEach(async () => {
    cluster = await Cluster.create()
  })

  afterEach(async () => {
    await cluster[Symbol.asyncDispose]()
  })

  it('starts a subscription with the last retained value', async () => {
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: [a.name] })
    const [pa, pb] = [a.pubsub(NAME), b.pubsub(NAME)]
    await Promise.all([pa.ready(), pb.ready()])
    const live = new Inbox(pb, 't')
    pa.broadcast('t', 'first', { retain: true })
    pa.broadcast('t', { second: new Float(1) }, { retain: true })
    pa.broadcast('t', 'passing')
    await live.including('passing')
    expect(live.messages).toEqual(['first', { second: 1 }, 'passing'])
    const got: Delivery[] = []
    pb.subscribe('t', { replay: true, onMessage: (_message, delivery) => got.push(delivery) })
    pb.subscribe('t', { replay: true, floats: 'exact', onMessage: (_message, delivery) => got.push(delivery) })
    expect(got).toEqual([
      { topic: 't', message: { second: 1 }, node: a.name, replayed: true },
      { topic: 't', message: { second: new Float(1) }, node: a.name, replayed: true },
    ])
    expect(new Inbox(pb, 't').messages).toEqual([])
    expect(new Inbox(pa, 't', { replay: true }).messages).toEqual([{ second: 1 }])
    expect(pb.stats.retained.topics).toBe(1)
  })

  it('gives a pattern the value of each topic, the oldest first', async () => {
    const a = await cluster.start('a')
    const pa = a.pubsub(NAME)
    for (const topic of ['s:2', 'other', 's:1']) pa.broadcast(topic, topic, { retain: true })
    pa.broadcast('s:2', 'again', { retain: true })
    expect(new Inbox(pa, 's:*', { pattern: true, replay: true }).messages).toEqual(['s:1', 'again'])
  })

  it('does not deliver a value that was removed', async () => {
    const a = await cluster.start('a')
    const pa = a.pubsub(NAME)
    pa.broadcast('t', 1, { retain: true })
    pa.broadcast('t', undefined, { retain: true })
    expect(new Inbox(pa, 't', { replay: true }).messages).toEqual([])
  })

  it('reaches nodes that start later, and their existing subscribers', async () => {
    const a = await cluster.start('a')
    a.pubsub(NAME).broadcast('t', tuple(atom('kept'), [new Float(1)]), { retain: true })
    a.pubsub(NAME).broadcast('gone', undefined, { retain: true })
    const b = await cluster.start('b')
    const early = new Inbox(b.pubsub(NAME), 't', { replay: true })
    const usual = new Inbox(b.pubsub(NAME), 't')
    await b.connect(a.name)
    expect(await early.atLeast(1)).toEqual([tuple(atom('kept'), [1])])
    expect(new Inbox(b.pubsub(NAME), 't', { replay: true }).messages).toEqual([tuple(atom('kept'), [1])])
    expect(usual.messages).toEqual([])
  })

  it('agrees on one value after a partition has healed', async () => {
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const [pa, pb] = [a.pubsub(NAME), b.pubsub(NAME)]
    pa.broadcast('t', 'of a', { retain: true })
    pb.broadcast('t', 'of b', { retain: true })
    const kept = (pubsub: typeof pa): Term => new Inbox(pubsub, 't', { replay: true }).messages[0]
    await a.connect(b.name)
    await vi.waitFor(() => expect(kept(pa)).toBe(kept(pb)))
  })

  it('is rejected when no values are retained', async () => {
    const a = await cluster.start('a')
    const pa = a.pubsub(NAME, { retain: false })
    expect(() => pa.broadcast('t', 1, { retain: true })).toThrow(expect.objectContaining({ code: 'ERR_UNSUPPORTED' }))
    expect(new Inbox(pa, 't', { replay: true }).messages).toEqual([])
  })

  it('requests values only once from a node that keeps more than this one can', async () => {
    const a = await cluster.start('a')
    const pa = a.pubsub(NAME)
    for (let n = 0; n < 50; n++) pa.broadcast(`t${n}`, 'x'.repeat(100_000), { retain: true })
    const b = await cluster.start('b', { connectTo: [a.name] })
    const pb = b.pubsub(NAME, { retain: { topics: 5, bytes: 3_000_000 } })
    const inbox = new Inbox(pb, 't*', { pattern: true, replay: true })
    await inbox.atLeast(20)
    expect((await pb.count('t')).size).toBe(2)
    expect(pb.stats.retained.topics).toBeLessThanOrEqual(5)
    expect(inbox.messages.length).toBeLessThan(60)
  })
})
