import { describe, expect, it } from 'vitest'
import { QueueOperation } from '../../../../src/adapters/bullmq/queues/operation.ts'
import { readEvents } from '../../../../src/adapters/bullmq/queues/waiting.ts'
import { World } from './world.ts'

const LIMITS = { read: 350_000, any: 2_050_000 }

function completeLargeJobs(world: World, count: number, character = 'x'): void {
  for (let i = 0; i < count; i++) {
    const id = world.add()
    world.take()
    world.do('finish', id, 'completed', JSON.stringify(character.repeat(100_000)), true, 'token', false)
  }
}

const keptResults = (world: World) => world.events().filter((name) => name === 'completed').length

/** Returns a function that polls until it has caught up, and counts the new results. */
function reader(world: World): () => number {
  let last = world.do('lastEvent')
  return () => {
    const op = new QueueOperation(world.queues, world.queues.get('bull:mails'), { now: 0, client: 'reader' })
    let results = 0
    for (let before = ''; before !== last; ) {
      before = last
      const cancel = readEvents(op, last, (reply) => {
        const events = reply?.[0][1] ?? []
        last = events.at(-1)?.[0] ?? last
        results += events.filter(([, fields]) => fields[1] === 'completed').length
      })
      cancel()
    }
    return results
  }
}

describe('events with large results', () => {
  it('are trimmed by size', () => {
    const world = new World(LIMITS)
    completeLargeJobs(world, 10)
    expect(keptResults(world)).toBe(3)
  })

  it('count two bytes per character outside Latin-1', () => {
    const world = new World(LIMITS)
    completeLargeJobs(world, 10, '’')
    expect(keptResults(world)).toBe(1)
  })

  it('are not kept for a reader that has closed', () => {
    const world = new World(LIMITS)
    const op = new QueueOperation(world.queues, world.queues.get('bull:mails'), { now: 0, client: 'reader' })
    readEvents(op, world.do('lastEvent'), () => {})(true)
    completeLargeJobs(world, 10)
    expect(keptResults(world)).toBe(3)
  })

  it('are kept until the slowest reader has them, even in a failover', () => {
    const world = new World(LIMITS)
    const [fast, slow] = [reader(world), reader(world)]
    for (let i = 0; i < 3; i++) {
      if (i === 2) world.takeOver()
      completeLargeJobs(world, 5)
      expect(fast()).toBe(5)
    }
    expect(slow()).toBe(15)

    world.now += 30_000
    completeLargeJobs(world, 1)
    expect(keptResults(world)).toBe(3)
    expect([...world.stored.values()].join().length).toBeLessThan(500_000)
  })

  it('are dropped and reported if a reader falls too far behind', () => {
    const world = new World(LIMITS)
    const stuck = reader(world)
    completeLargeJobs(world, 30)
    expect([stuck(), ...world.queues.withLostEvents]).toEqual([20, 'bull:mails'])
  })
})
