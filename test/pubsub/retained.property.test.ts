import { expect, it } from 'vitest'
import { type RetainedStamp, RetainedValues } from '../../src/pubsub/retained.ts'
import { randomRuns, sum } from '../support/random-runs.ts'

const TOPICS = ['a', 'b', 'c', 'rooms:1', 'rooms:2', 'x'.repeat(200)]
const UNLIMITED = { topics: 1000, bytes: 1_000_000 }

const isLater = (a: RetainedStamp, b: RetainedStamp) => (a.time === b.time ? a.node > b.node : a.time > b.time)

/** What a value takes of the byte limit when it is the only one. */
function sizeOf(topic: string, message: string): number {
  const values = new RetainedValues(UNLIMITED)
  values.put(topic, values.stamp('a'), message)
  return values.bytes
}

it('keeps the latest value of each topic, and evicts only as many of the oldest as its limits require', () => {
  for (const random of randomRuns(15)) {
    const limits = { topics: 2 + random.below(5), bytes: random.pick([1, 3, 10]) * sizeOf('a', 'x'.repeat(500)) }
    const values = new RetainedValues(limits, () => 1000)
    let kept: { topic: string; stamp: RetainedStamp; bytes: number }[] = []
    let latest = 0

    for (let i = 0; i < 50; i++) {
      const [topic, message] = [random.pick(TOPICS), 'x'.repeat(random.pick([0, 100, 500, 500, 3000]))]
      const isLocal = random.chance(0.3)
      const stamp = isLocal ? values.stamp('b') : { time: 1000 + i + random.below(20), node: random.pick(['a', 'c']) }
      if (isLocal) expect(stamp.time).toBeGreaterThan(latest)

      const known = kept.find((value) => value.topic === topic)
      const isNews = known === undefined || isLater(stamp, known.stamp)
      expect(values.put(topic, stamp, message)).toBe(isNews)
      if (isNews) {
        latest = Math.max(latest, stamp.time)
        kept = kept.filter((value) => value !== known)
        const bytes = sizeOf(topic, message)
        if (bytes <= limits.bytes) kept.push({ topic, stamp, bytes })
        while (kept.length > limits.topics || sum(kept.map(({ bytes }) => bytes)) > limits.bytes) {
          kept.shift()
        }
      }

      expect([Array.from(values.all(), ({ topic, stamp }) => [topic, stamp]), values.topics, values.bytes]).toEqual([
        kept.map(({ topic, stamp }) => [topic, stamp]),
        kept.length,
        sum(kept.map(({ bytes }) => bytes)),
      ])
    }
  }
})

it('sends a peer each value that it lacks once, in full pages of bounded size', () => {
  for (const random of randomRuns(15)) {
    const values = new RetainedValues(UNLIMITED, () => 1000)
    const known = new Map<string, RetainedStamp>()
    const missing = new Map<string, number>()
    for (let time = 1; time <= 20; time++) {
      const [topic, message] = [`topic ${time}`, 'x'.repeat(random.below(1000))]
      values.put(topic, { time, node: 'a' }, message)
      const lag = random.pick([undefined, 1, 0, -1])
      if (lag !== undefined) known.set(topic, { time: time - lag, node: 'a' })
      if (lag === undefined || lag > 0) missing.set(topic, sizeOf(topic, message))
    }

    const maxBytes = 1 + random.below(3000)
    while (missing.size > 0) {
      const page = values.laterThan(known, maxBytes)
      const expected: string[] = []
      let bytes = 0
      for (const [topic, size] of missing) {
        if (bytes >= maxBytes) break
        bytes += size
        expected.push(topic)
        missing.delete(topic)
      }
      expect([page.values.map(({ topic }) => topic), page.more]).toEqual([expected, missing.size > 0])
      for (const { topic, stamp } of page.values) known.set(topic, stamp)
    }
  }
})
