import { expect, it } from 'vitest'
import { World } from './world.ts'

it('frees the deduplication id of a drained job before its TTL ends', () => {
  const world = new World()
  world.add({ deduplication: { id: 'd', ttl: 1000 } })
  world.do('drain', false)
  expect(world.do('getDeduplicationJobId', 'd')).toBeNull()
})

it('reports each removal once, and accepts the removal of a missing job', () => {
  const world = new World()
  const id = world.add()
  world.add()
  expect([world.do('remove', id, true), world.do('remove', id, true)]).toEqual([1, 1])
  world.do('cleanJobsByState', 'wait', world.now)
  expect(world.events().slice(4)).toEqual(['removed', 'cleaned'])
})

it('obliterates a queue in steps without force, and forgets ids that have outlived their jobs', () => {
  const world = new World()
  world.add({ deduplication: { id: 'd', ttl: 1000 } })
  world.do('finish', world.take() as string, 'completed', '1', true, 'token', false)
  expect(world.do('getDeduplicationJobId', 'd')).toBe('1')
  for (const delay of [10, 0]) world.add({ delay })
  world.do('pause', true)
  expect([1, 2].map(() => world.do('obliterate', { count: 1, force: false }))).toEqual([1, 0])
  world.takeOver()
  expect(world.do('getDeduplicationJobId', 'd')).toBeNull()
})
