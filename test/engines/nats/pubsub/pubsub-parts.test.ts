/** @module-tag long */
import fc from 'fast-check'
import { describe, expect, it, vi } from 'vitest'
import {
  countEntries,
  covers,
  eachEntry,
  header,
  MESSAGES_KIND,
  readPacket,
  Subjects,
  stamp,
} from '../../../../src/engines/nats/pubsub/packet.ts'
import { NatsPublisher } from '../../../../src/engines/nats/pubsub/publisher.ts'
import { Sequences } from '../../../../src/engines/nats/pubsub/receiver.ts'
import { decode, type Term } from '../../../../src/erlang/term/index.ts'
import { literalPrefix, matcher } from '../../../../src/pubsub/pattern.ts'
import { Cluster } from '../../../support/cluster.ts'

const text = fc.string({ unit: fc.constantFrom('a', 'B', ':', '.', '*', '>', '%', ' ', '\r\n', '\0', 'ü', '日', '𝄞') })

describe('subjects of topics', () => {
  const subjects = new Subjects('tsunagi', 'MyApp.PubSub')

  it('are valid in NATS and contain the topic', () => {
    fc.assert(
      fc.property(text, (topic) => {
        const { subject, named } = subjects.ofTopic(topic)
        expect(subject).toMatch(/^[!-)+-=?-~]+$/)
        expect(subject.split('.')).not.toContain('')
        expect(named ? topic : subjects.topicOf(subject)).toBe(topic)
      }),
    )
  })

  it('are as documented', () => {
    expect(subjects.ofTopic('sensor:1').subject).toBe('tsunagi.MyApp%2EPubSub.t.sensor.1')
    expect(subjects.ofTopic('').subject).toBe('tsunagi.MyApp%2EPubSub.t.%')
    expect(subjects.ofTopic('a::b').subject).toBe('tsunagi.MyApp%2EPubSub.t.a.%.b')
    expect(subjects.ofNode('a@127.0.0.1')).toBe('tsunagi.MyApp%2EPubSub.d.a%40127%2E0%2E0%2E1')
    expect(subjects.ofTopic('x'.repeat(2000))).toEqual({
      subject: expect.stringMatching(/^tsunagi\.MyApp%2EPubSub\.l\.[\w-]{43}$/),
      named: true,
    })
  })

  it('are covered by the subjects of every pattern that matches the topic', () => {
    const topics = fc.string({ unit: fc.constantFrom('a', 'b', ':', '*') })
    fc.assert(
      fc.property(topics, topics, (pattern, topic) => {
        fc.pre(matcher(pattern)(topic))
        const { subject } = subjects.ofTopic(topic)
        const wildcards = subjects.wildcardsForPrefix(literalPrefix(pattern))
        expect(wildcards.filter((wildcard) => covers(wildcard, subject))).toHaveLength(1)
      }),
    )
  })

  it('have no topic if they are written differently', () => {
    for (const token of ['%41', '%2e', 'a.', 'a..b', '%f', '%FF', 'é', '*', '']) {
      expect(subjects.topicOf(`tsunagi.MyApp%2EPubSub.t.${token}`)).toBeUndefined()
    }
    expect(subjects.topicOf('tsunagi.Other.t.a')).toBeUndefined()
  })
})

describe('packets', () => {
  it('round-trip', () => {
    fc.assert(
      fc.property(text, fc.nat(2 ** 32), fc.boolean(), fc.option(text, { nil: undefined }), (node, n, first, topic) => {
        const packet = header(MESSAGES_KIND, n, node, topic)
        stamp(packet, n * 1000, first)
        const body = packet.length
        const expected = { kind: MESSAGES_KIND, sender: n, sequence: n * 1000, first, node, topic, body }
        expect(readPacket(packet)).toEqual(expected)
        expect(readPacket(Buffer.concat([packet, Buffer.from('more')]))).toEqual(expected)
        for (let end = 0; end < packet.length; end++) expect(readPacket(packet.subarray(0, end))).toBeUndefined()
      }),
    )
  })

  it('are rejected without an exception if they are malformed', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => {
        for (const begin of [[], [1], [1, 0, 0], [1, 0, 1]]) {
          const packet = Buffer.from([...begin, ...bytes])
          const read = readPacket(packet)
          if (read !== undefined) expect(read.body).toBeLessThanOrEqual(packet.length)
          const count = countEntries(packet, read?.body ?? 0)
          let seen = 0
          if (count !== undefined) eachEntry(packet, read?.body ?? 0, () => void seen++)
          expect(seen).toBe(count ?? 0)
        }
      }),
    )
  })
})

describe('a publisher', () => {
  const subjects = new Subjects('p', 'n')

  function publisher(maxBytes = 100_000) {
    const sent: { subject: string; sequence: number; first: boolean; topic: string | undefined; terms: Term[] }[] = []
    const made = new NatsPublisher({
      sender: 1,
      node: 'a@b',
      subjects,
      outbox: {
        maxBytes,
        send(subject, packet, messages) {
          const terms: Term[] = []
          const { body, sequence, first, topic } = readPacket(packet) as NonNullable<ReturnType<typeof readPacket>>
          eachEntry(packet, body, (entry) => void terms.push(decode(entry)))
          expect(terms).toHaveLength(messages)
          expect(packet.length).toBeLessThanOrEqual(maxBytes)
          sent.push({ subject, sequence, first, topic, terms })
        },
      },
    })
    return { made, sent }
  }

  it('packs consecutive messages to one subject into one packet, and numbers them', async () => {
    const { made, sent } = publisher()
    for (const [topic, message] of ['a1', 'a2', 'b3', 'a4'] as string[]) made.publish(topic as string, message, false)
    made.publishTo('c@d', 'a', 5, false)
    made.publishTo('c@d', 'b', 6, false)
    expect(sent).toHaveLength(4)
    await Promise.resolve()
    made.publish('a', '7', false)
    made.flush()
    expect(sent.map(({ subject, sequence, first, topic, terms }) => [subject, sequence, first, topic, terms])).toEqual([
      ['p.n.t.a', 0, true, undefined, ['1', '2']],
      ['p.n.t.b', 2, true, undefined, ['3']],
      ['p.n.t.a', 2, false, undefined, ['4']],
      ['p.n.d.c%40d', 4, true, 'a', [5]],
      ['p.n.d.c%40d', 5, false, 'b', [6]],
      ['p.n.t.a', 3, false, undefined, ['7']],
    ])
  })

  it('skips a message that cannot be encoded, but sends the others from the same turn', () => {
    const { made, sent } = publisher()
    made.publish('a', 1, false)
    const bad = { x: [{ y: Symbol('no') }] } as unknown as Term
    expect(() => made.publish('a', bad, false)).toThrow(/x\[0\]\.y/)
    made.publish('a', 2, false)
    made.flush()
    expect(sent.map(({ terms }) => terms)).toEqual([[1, 2]])
  })

  it('allows a getter of a message to publish something itself', () => {
    const { made, sent } = publisher()
    const message = {
      get inner(): number {
        made.publish('a', 'from within', false)
        return 1
      },
    }
    made.publish('a', message, false)
    made.flush()
    expect(sent.map(({ terms }) => terms)).toEqual([['from within', { inner: 1 }]])
  })

  it('starts a new packet at the server limit or the batch size limit', () => {
    const { made, sent } = publisher(1000)
    for (let i = 0; i < 20; i++) made.publish('a', 'x'.repeat(300), false)
    expect(() => made.publish('a', 'x'.repeat(1000), false)).toThrow(/is 10\d\d bytes.*allows 1000/)
    made.flush()
    expect(sent.flatMap(({ terms }) => terms)).toHaveLength(20)
    expect(sent.map(({ sequence }) => sequence)).toEqual(Array.from({ length: 7 }, (_, i) => i * 3))
  })

  it('continues with higher numbers on a subject that it had forgotten', () => {
    const { made, sent } = publisher()
    const sequences = new Sequences(() => undefined)
    const publish = (topic: string): void => {
      made.publish(topic, 1, false)
      made.flush()
    }
    publish('a')
    publish('a')
    for (let i = 0; i < 20_000; i++) publish(`other ${i}`)
    publish('a')
    const ofA = sent.filter(({ subject }) => subject === 'p.n.t.a')
    expect(ofA.map(({ first }) => first)).toEqual([true, false, true])
    const stream = sequences.of('p.n.t.a')
    expect(ofA.map(({ sequence, first }) => sequences.record(stream, 1, sequence, 1, first))).toEqual([0, 0, 0])
  })

  it('encodes object keys according to the options', () => {
    const { made, sent } = publisher()
    made.publish('a', { k: 1 }, true)
    made.publish('a', { k: 1 }, false)
    made.flush()
    expect(sent[0]?.terms).toEqual([new Map([['k', 1]]), { k: 1 }])
  })
})

describe('sequences', () => {
  it('detect gaps, duplicates and restarts for each sender and subject', () => {
    const sequences = new Sequences((subject) => subject.toUpperCase())
    const take = (subject: string, sender: number, sequence: number, count: number, first = false): number =>
      sequences.record(sequences.of(subject), sender, sequence, count, first)
    expect(sequences.of('a').topic).toBe('A')
    expect([take('a', 1, 5, 2), take('a', 1, 7, 1), take('a', 1, 7, 1), take('a', 1, 10, 1)]).toEqual([0, 0, -1, 2])
    expect([take('a', 2, 1, 1), take('b', 1, 3, 1), take('a', 1, 50, 1, true)]).toEqual([0, 0, 0])
    sequences.forget('a')
    expect([take('a', 1, 90, 1), take('b', 1, 5, 1)]).toEqual([0, 1])
    sequences.forgetAll((subject) => subject === 'b')
    expect([take('a', 1, 91, 1), take('b', 1, 50, 1)]).toEqual([0, 0])
  })

  it('remember subjects in use, up to a limit', () => {
    const sequences = new Sequences(() => undefined, 100)
    for (let i = 0; i < 10_000; i++) {
      const hot = sequences.of('hot')
      expect(sequences.record(hot, 1, i, 1, false)).toBe(0)
      sequences.record(sequences.of(`subject ${i}`), i, 0, 1, false)
    }
    const crowded = sequences.of('crowded')
    for (let i = 0; i < 10_000; i++) {
      sequences.record(sequences.of('crowded'), i, 0, 1, false)
      expect(crowded.next.size).toBeLessThanOrEqual(51)
    }
  })
})

it('the NATS engine reports which package to install if it is missing', async () => {
  const missing = Object.assign(new Error("Cannot find package '@nats-io/transport-node'"), {
    code: 'ERR_MODULE_NOT_FOUND',
  })
  vi.doMock('../../../../src/base/optional-package.ts', async (original) => {
    const { loadOptional } = await original<typeof import('../../../../src/base/optional-package.ts')>()
    return { loadOptional: (name: string, what: string) => loadOptional(name, what, () => Promise.reject(missing)) }
  })
  const { nats } = await import('../../../../src/engines/nats/pubsub/index.ts')
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const pubsub = node.pubsub('MyApp.PubSub', { engine: nats({ prefix: 'tsunagi' }) })
  await expect(pubsub.ready()).rejects.toMatchObject({
    code: 'ERR_PACKAGE_MISSING',
    message: expect.stringContaining('npm install @nats-io/transport-node'),
  })
})
