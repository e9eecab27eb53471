import { expect, it } from 'vitest'
import { Replicas } from '../../../src/pubsub/presence/replicas.ts'

const createReplicas = () => new Replicas({ broadcastPeriod: 1000, downPeriod: 3000, permdownPeriod: 6000 })

/** Checks the replicas at each of the given seconds, and lists their changes. */
function stepsAt(replicas: Replicas, seconds: readonly number[]): string[] {
  return seconds.flatMap((second) => replicas.expire(second * 1000).map(({ step }) => `${step} at ${second}`))
}

it('reports a silent replica as down and then as gone, once each, even if the checks are slightly late', () => {
  const replicas = createReplicas()
  replicas.received('1 b', 0)
  expect(stepsAt(replicas, [0, 1.5, 3, 4.5, 6, 7.5, 9])).toEqual(['down at 4.5', 'permdown at 7.5'])
})

it('does not count a suspension of this node as silence', () => {
  const replicas = createReplicas()
  replicas.received('1 b', 0)
  expect(stepsAt(replicas, [0, 60, 61, 62, 63])).toEqual(['down at 63'])
})

it('gives no extra time to a replica that was heard right after a suspension', () => {
  const replicas = createReplicas()
  replicas.expire(0)
  replicas.received('1 b', 60_000)
  expect(stepsAt(replicas, [60, 61, 62, 63, 64])).toEqual(['down at 64'])
})

it('removes a replica that leaves, but ignores the farewell of an earlier version', () => {
  const replicas = createReplicas()
  replicas.received('2 b', 0)
  expect([replicas.leave('1 b'), replicas.get('b')?.key]).toEqual([[], '2 b'])
  expect([replicas.leave('2 b'), replicas.get('b')]).toEqual([[{ step: 'permdown', replica: '2 b' }], undefined])
})
