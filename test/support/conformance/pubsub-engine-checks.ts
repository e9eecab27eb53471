import { deepStrictEqual, ok, rejects, strictEqual, throws } from 'node:assert/strict'
import { atom, Float, type Pid, type Term } from '../../../src/erlang/term/index.ts'
import type { EngineFactory } from '../../../src/pubsub/engine.ts'
import type { PubSub } from '../../../src/pubsub/pubsub.ts'
import type { PubSubOptions } from '../../../src/pubsub/pubsub-options.ts'
import type { Subscription } from '../../../src/pubsub/subscription.ts'
import {
  CHECK_TIMEOUT_MS,
  type ConformanceCheck,
  conformanceChecks,
  type Expectation,
  withCheckTimeout,
} from '../../../src/testing/conformance.ts'
import { assertSameTerm, EngineTrial, type EngineUnderTest, NOT_A_TERM, TERMS } from './engine-trial.ts'

/** A pub/sub engine and the nodes to test it on. */
export type PubSubEngineUnderTest = EngineUnderTest<EngineFactory>

/**
 * Conformance checks for a pub/sub engine. `make` is called once per check. The checks cover the features that the
 * engine declares in its `capabilities`, and verify that options for undeclared features are rejected.
 *
 * @example describe('myEngine', () => { for (const { name, run } of pubsubEngineChecks(makeFixture)) it(name, run) })
 */
export function pubsubEngineChecks(
  make: () => Promise<PubSubEngineUnderTest> | PubSubEngineUnderTest,
): ConformanceCheck[] {
  return conformanceChecks(make, (fixture) => new PubSubTrial(fixture), CHECKS)
}

const FENCE = 'fence'

/** Wraps a node's pub/sub and records the messages that its subscribers receive. */
class TestSubscriber {
  readonly pubsub: PubSub
  /** Topics and messages in arrival order. */
  readonly received: [topic: string, message: Term][] = []
  /** Callbacks for pending fence messages. */
  readonly #fences = new Map<Term, () => void>()

  constructor(pubsub: PubSub) {
    this.pubsub = pubsub
    pubsub.subscribe(FENCE, { onMessage: (fence) => this.#fences.get(fence)?.() })
  }

  get messages(): Term[] {
    return this.received.map(([, message]) => message)
  }

  listen(topic: string, options: { pattern?: boolean } = {}): Subscription {
    return this.pubsub.subscribe(topic, {
      ...options,
      onMessage: (message, delivery) => void this.received.push([delivery.topic, message]),
    })
  }

  /**
   * Broadcasts a fence. Once it reaches `others`, every earlier broadcast from this node has arrived or was dropped.
   */
  async flushTo(...others: readonly TestSubscriber[]): Promise<void> {
    const from = this.pubsub.nodeName()
    const fence = `${from} ${++fences}`
    const arrivals = others.map((other) => {
      const arrival = new Promise<void>((resolve) => other.#fences.set(fence, resolve))
      return withCheckTimeout(arrival, `${other.pubsub.nodeName()} stopped receiving messages from ${from}`)
    })
    this.pubsub.broadcast(FENCE, fence)
    await Promise.all(arrivals)
  }
}

let fences = 0

/** Runs the engine under test on all nodes. */
class PubSubTrial extends EngineTrial<EngineFactory> {
  #subscribers: readonly TestSubscriber[] = []

  pubsub(node: number, options: Omit<PubSubOptions, 'engine'> = {}): PubSub {
    return this.node(node).pubsub('Checks.PubSub', { engine: this.subject.engine, ...options })
  }

  self(node: number): Pid {
    return this.node(node).spawn(async (self) => void (await self.receive()))
  }

  /** Creates subscribers on three nodes and waits until the nodes know each other. */
  async subscribers(): Promise<[TestSubscriber, TestSubscriber, TestSubscriber]> {
    const subscribers = [0, 1, 2].map((node) => new TestSubscriber(this.pubsub(node))) as [
      TestSubscriber,
      TestSubscriber,
      TestSubscriber,
    ]
    this.#subscribers = subscribers
    await this.settled()
    return subscribers
  }

  /** Subscribes every node to a topic. */
  async listen(topic: string): Promise<void> {
    for (const subscriber of this.#subscribers) subscriber.listen(topic)
    await this.settled()
  }

  /** Resolves when all existing subscriptions have propagated to the other nodes. */
  async settled(subscribers = this.#subscribers): Promise<void> {
    await Promise.all(
      subscribers.map(({ pubsub }) => pubsub.ready({ nodes: subscribers.length - 1, timeout: CHECK_TIMEOUT_MS })),
    )
  }
}

const CHECKS: readonly Expectation<PubSubTrial>[] = [
  {
    name: 'delivers a broadcast exactly once to every subscriber on every node, including the publishing node',
    async check(trial) {
      const subscribers = await trial.subscribers()
      const [a, b, c] = subscribers
      for (const subscriber of subscribers) subscriber.listen('sensors')
      c.listen('sensors')
      await trial.settled()

      strictEqual(a.pubsub.broadcast('sensors', 'warm'), true)
      a.pubsub.broadcast('others', 'nobody')
      await a.flushTo(...subscribers)
      deepStrictEqual([a.received, b.received, c.received.length], [[['sensors', 'warm']], [['sensors', 'warm']], 2])
    },
  },
  {
    name: 'preserves the order of a publisher across all its topics',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      const topics = ['one', 'two', 'three:deep', 'one']
      for (const topic of new Set(topics)) b.listen(topic)
      await trial.settled()
      const sent: [string, number][] = Array.from({ length: 2000 }, (_, i) => [topics[i % 4] as string, i])
      for (const [topic, message] of sent) a.pubsub.broadcast(topic, message)
      await a.flushTo(b)
      deepStrictEqual(b.received, sent)
    },
  },
  {
    name: 'delivers every kind of term unchanged',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      b.listen('terms')
      await trial.settled()
      const self = trial.self(0)
      const terms: readonly Term[] = [self, 'x'.repeat(200_000), ...TERMS]

      for (const term of terms) a.pubsub.broadcast('terms', term)
      await a.flushTo(b)
      const [pid, ...others] = b.messages
      ok(self.equals(pid as Pid), 'a pid changed in transit')
      strictEqual(others.length, terms.length - 1)
      for (const [i, term] of others.entries()) assertSameTerm(term, terms[i + 1])
    },
  },
  {
    name: 'decodes with the options of the pub/sub, unless a subscription overrides them',
    async check(trial) {
      const a = new TestSubscriber(trial.pubsub(0))
      const b = new TestSubscriber(trial.pubsub(1, { maps: 'map' }))
      const exact: Term[] = []
      b.listen('terms')
      b.pubsub.subscribe('terms', { floats: 'exact', onMessage: (message) => void exact.push(message) })
      await trial.settled([a, b])

      a.pubsub.broadcast('terms', { a: 2.5 })
      a.pubsub.broadcast('terms', new Float(1))
      await a.flushTo(b)
      deepStrictEqual(b.received, [
        ['terms', new Map([[atom('a'), 2.5]])],
        ['terms', 1],
      ])
      deepStrictEqual(exact[1], new Float(1))
    },
  },
  {
    name: 'accepts any string as a topic',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      const topics = [
        '',
        ' ',
        ':',
        'a:',
        ':a',
        'a::b',
        'a.b',
        '*',
        '>',
        'a.*',
        '%',
        '%3A',
        '\r\n\0',
        'grüße:日本',
        '$SYS',
        'A',
        'a',
      ]
      topics.push('x'.repeat(65_536), 'x'.repeat(65_537), `${'deep:'.repeat(5000)}end`)
      for (const topic of topics) b.listen(topic)
      await trial.settled()
      for (const topic of topics) a.pubsub.broadcast(topic, topic.length)

      await a.flushTo(b)
      deepStrictEqual(
        b.received,
        topics.map((topic) => [topic, topic.length]),
      )
    },
  },
  {
    name: 'rejects a topic that is not a valid string',
    async check(trial) {
      const pubsub = trial.pubsub(0)
      for (const topic of [1, null, undefined, atom('a'), 'a\ud800'] as string[]) {
        throws(() => pubsub.broadcast(topic, 1), { code: 'ERR_INVALID_OPTION' })
        throws(() => pubsub.subscribe(topic), { code: 'ERR_INVALID_OPTION' })
      }
    },
  },
  {
    name: 'delivers nothing if a message cannot be encoded, and reports the path',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      await trial.listen('terms')

      a.pubsub.broadcast('terms', 'before')
      throws(() => a.pubsub.broadcast('terms', NOT_A_TERM), { code: 'ERR_ENCODE', path: '.list[1]' })
      a.pubsub.broadcast('terms', 'after')
      await a.flushTo(b)
      for (const { messages } of [a, b]) deepStrictEqual(messages, ['before', 'after'])
    },
  },
  {
    name: 'excludes only the subscriber passed to broadcastFrom',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      const out = a.listen('sensors')
      a.listen('sensors')
      b.listen('sensors')
      await trial.settled()

      a.pubsub.broadcastFrom(out, 'sensors', 1)
      await a.flushTo(b)
      deepStrictEqual([a.received.length, b.received.length], [1, 1])
    },
  },
  {
    name: 'keeps localBroadcast on its node',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      await trial.listen('sensors')

      a.pubsub.localBroadcast('sensors', 1)
      await a.flushTo(b)
      deepStrictEqual([a.received.length, b.received.length], [1, 0])
    },
  },
  {
    name: 'delivers directBroadcast only to the target node, which may be the local node, if supported',
    async check(trial) {
      const [a, b, c] = await trial.subscribers()
      await trial.listen('sensors')
      const direct = (node: string, message: Term): boolean => a.pubsub.directBroadcast(node, 'sensors', message)
      strictEqual(direct(trial.name(0), 'me'), true)

      direct(trial.name(1), 'you')
      direct('nobody@127.0.0.1', 'nobody')
      await a.flushTo(b, c)
      deepStrictEqual([a.received, b.received, c.received], [[['sensors', 'me']], [['sensors', 'you']], []])
    },
  },
  {
    name: 'stops delivering to a closed subscription and keeps delivering to the remaining ones',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      const first = b.listen('sensors')
      b.listen('others')
      await trial.settled()

      first.close()
      a.pubsub.broadcast('sensors', 1)
      a.pubsub.broadcast('others', 2)
      await a.flushTo(b)

      b.listen('sensors')
      await trial.settled()
      a.pubsub.broadcast('sensors', 3)
      await a.flushTo(b)
      deepStrictEqual(b.received, [
        ['others', 2],
        ['sensors', 3],
      ])
    },
  },
  {
    name: 'delivers one copy to each subscription that matches by topic or by pattern',
    async check(trial) {
      const [a, b, c] = await trial.subscribers()
      b.listen('sensor:*', { pattern: true })
      b.listen('sensor:1')
      c.listen('*:1', { pattern: true })
      await trial.settled()

      for (const topic of ['sensor:1', 'sensor:2', 'sensor:', 'sensor', 'other:1', 'sensor:1:a'])
        a.pubsub.broadcast(topic, topic)
      await a.flushTo(b, c)
      const topics = ({ received }: TestSubscriber): string[] => received.map(([topic]) => topic)
      deepStrictEqual(topics(b), ['sensor:1', 'sensor:1', 'sensor:2', 'sensor:', 'sensor:1:a'])
      deepStrictEqual(topics(c), ['sensor:1', 'other:1'])
    },
  },
  {
    name: 'loses nothing when switching between overlapping pattern and topic subscriptions',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      const dropped: unknown[] = []
      b.pubsub.on('dropped', (loss) => dropped.push(loss))
      const pattern = b.listen('sensor:*', { pattern: true })
      await trial.settled()
      const topic = b.listen('sensor:1')

      a.pubsub.broadcast('sensor:1', 1)
      await a.flushTo(b)

      pattern.close()
      a.pubsub.broadcast('sensor:1', 2)
      await a.flushTo(b)

      b.listen('sensor:*', { pattern: true })
      topic.close()
      await trial.settled()
      a.pubsub.broadcast('sensor:1', 3)
      await a.flushTo(b)
      deepStrictEqual(b.messages, [1, 1, 2, 3])
      deepStrictEqual(dropped, [])
    },
  },
  {
    name: 'keeps delivering to other subscribers when one throws',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      const failures: unknown[] = []
      b.pubsub.on('subscriber-error', (error) => failures.push(error))
      b.pubsub.subscribe('sensors', {
        onMessage: () => {
          throw new Error('mine')
        },
      })
      b.listen('sensors')
      await trial.settled()

      a.pubsub.broadcast('sensors', 1)
      await a.flushTo(b)
      deepStrictEqual([b.received.length, failures.length], [1, 1])
    },
  },
  {
    name: 'counts the subscribers of each node, if supported',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      b.listen('sensors')
      b.listen('sensors')
      b.listen('sens*', { pattern: true })
      await trial.settled()

      const counting = a.pubsub.count('sensors', { timeout: CHECK_TIMEOUT_MS })
      deepStrictEqual(Object.fromEntries(await counting), {
        [trial.name(0)]: 0,
        [trial.name(1)]: 2,
        [trial.name(2)]: 0,
      })
    },
  },
  {
    name: 'rejects a dispatcher if dispatchers are not supported',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      b.listen('sensors')
      await trial.settled()

      const dispatch = (): boolean => a.pubsub.broadcast('sensors', 1, { dispatcher: 'Elixir.Phoenix.PubSub' })
      if (trial.subject.engine.capabilities.dispatchers) dispatch()
      else throws(dispatch, { code: 'ERR_UNSUPPORTED' })
      await a.flushTo(b)
      strictEqual(b.received.length, trial.subject.engine.capabilities.dispatchers ? 1 : 0)
    },
  },
  {
    name: 'gives late subscribers the last retained value, if supported',
    async check(trial) {
      const [a, b, c] = await trial.subscribers()
      const retain = (message: Term): boolean => a.pubsub.broadcast('sensors', message, { retain: true })
      if (!trial.subject.engine.capabilities.retained) {
        throws(() => retain(1), { code: 'ERR_UNSUPPORTED' })
        throws(() => b.pubsub.subscribe('sensors', { replay: true }), { code: 'ERR_UNSUPPORTED' })
        return
      }

      retain(1)
      retain(2)
      await a.flushTo(b, c)

      const replayed: Term[] = []
      b.pubsub.subscribe('sensors', { replay: true, onMessage: (message) => void replayed.push(message) })
      c.listen('sensors')
      await trial.settled()
      a.pubsub.broadcast('sensors', 3)
      await a.flushTo(b, c)
      deepStrictEqual([replayed, c.received], [[2, 3], [['sensors', 3]]])
    },
  },
  {
    name: 'resolves drained() when backpressure clears',
    async check(trial) {
      const [a, b] = await trial.subscribers()
      const message = 'x'.repeat(100_000)
      for (let i = 0; i < 100; i++) if (!a.pubsub.broadcast('sensors', message)) break
      await withCheckTimeout(a.pubsub.drained(), 'drained() did not resolve')
      strictEqual(a.pubsub.broadcast('sensors', 'short'), true)
      await a.flushTo(b)
    },
  },
  {
    name: 'lists the participating nodes and reports when one leaves',
    async check(trial) {
      const [a, b, c] = await trial.subscribers()
      deepStrictEqual(a.pubsub.nodes().sort(), [trial.name(1), trial.name(2)].sort())

      const gone = new Promise((resolve) => a.pubsub.once('nodedown', resolve))
      await c.pubsub.close()
      strictEqual(await withCheckTimeout(gone, 'nodedown was not emitted'), trial.name(2))
      deepStrictEqual(a.pubsub.nodes(), [trial.name(1)])
      a.pubsub.broadcast('sensors', 1)
      await a.flushTo(b)
    },
  },
  {
    name: 'delivers broadcasts from a publish-only node, which cannot subscribe',
    async check(trial) {
      const [a, b] = [new TestSubscriber(trial.pubsub(0)), new TestSubscriber(trial.pubsub(1))]
      b.listen('sensors')
      await trial.settled([a, b])

      const publisher = trial.pubsub(2, { publishOnly: true })
      throws(() => publisher.subscribe('sensors'), { code: 'ERR_UNSUPPORTED' })
      await publisher.ready({ nodes: 2, timeout: CHECK_TIMEOUT_MS })
      const arrival = new Promise<Term>((resolve) => b.pubsub.subscribe('sensors', { onMessage: resolve }))
      publisher.broadcast('sensors', 'mine')
      strictEqual(await withCheckTimeout(arrival, 'the broadcast did not arrive'), 'mine')
      deepStrictEqual(a.pubsub.nodes(), [trial.name(1)])
    },
  },
  {
    name: 'rejects ready() on timeout, and immediately if its signal is aborted',
    async check(trial) {
      const pubsub = trial.pubsub(0)
      await rejects(pubsub.ready({ nodes: 99, timeout: 1 }), { code: 'ERR_TIMEOUT' })
      const reason = new Error('mine')
      await rejects(pubsub.ready({ nodes: 99, signal: AbortSignal.abort(reason) }), reason)
    },
  },
  {
    name: 'can be closed twice, even while starting, and then rejects every call',
    async check(trial) {
      const pubsub = trial.pubsub(0)
      const waiting = pubsub.ready({ nodes: 99, timeout: CHECK_TIMEOUT_MS })
      const refused = rejects(waiting, { code: 'ERR_CLOSED' })
      await withCheckTimeout(Promise.all([pubsub.close(), pubsub.close()]), 'close() did not resolve')
      await withCheckTimeout(refused, 'a pending ready() was not rejected')
      throws(() => pubsub.broadcast('sensors', 1), { code: 'ERR_CLOSED' })
      throws(() => pubsub.subscribe('sensors'), { code: 'ERR_CLOSED' })

      const again = new TestSubscriber(trial.pubsub(0))
      const other = new TestSubscriber(trial.pubsub(1))
      again.listen('sensors')
      await trial.settled([again, other])
      other.pubsub.broadcast('sensors', 1)
      await other.flushTo(again)
      strictEqual(again.received.length, 1)
    },
  },
]
