import { describe, expect, it } from 'vitest'
import { World } from './world.ts'

const HOUR_MS = 3_600_000

function sweep(world: World): void {
  for (const _ of world.queues.sweep());
  // Every operation stores the pending changes. This one uses a queue that the tests do not look at.
  world.on('bull:other', {}, 'isMaxed')
}

const storedKinds = ({ stored }: World) => [...new Set(Array.from(stored.keys(), (key) => key.split(' ')[0]))].sort()
const hasQueue = ({ queues }: World) => [...queues.all].some(({ key }) => key === 'bull:mails')

describe('memory is released', () => {
  it('for the events of an obliterated queue immediately, and for the queue when its readers are gone', () => {
    const world = new World()
    world.do('lastEvent')
    world.add()
    world.do('pause', true)

    world.do('obliterate', { count: 10, force: true })
    expect([world.events(), storedKinds(world)]).toEqual([[], []])

    world.now += HOUR_MS + 1
    sweep(world)
    expect([hasQueue(world), world.add()]).toEqual([false, '1'])
  })

  it('for a queue that was only read, unless a worker is waiting on it', () => {
    const world = new World()
    world.state('1')
    sweep(world)
    expect(hasQueue(world)).toBe(false)

    const markers = world.wait()
    sweep(world)
    world.add()
    expect(markers).toHaveLength(1)
  })

  it('for the stored events of an idle queue whose readers are gone', () => {
    const world = new World()
    world.do('lastEvent')
    world.now += HOUR_MS * 0.75
    world.add()
    sweep(world)
    expect(storedKinds(world)).toContain('events')

    world.now += HOUR_MS / 2
    sweep(world)
    expect([storedKinds(world), world.events()]).toEqual([
      ['job', 'queue'],
      ['added', 'waiting'],
    ])
  })

  it('for events that are more than an hour old', () => {
    const world = new World()
    world.add()
    world.now += HOUR_MS + 1
    world.take()

    sweep(world)

    expect(world.events()).toEqual(['active'])
  })

  it('for expired deduplication ids', () => {
    const world = new World()
    for (const ttl of [100, 300]) world.add({ deduplication: { id: `${ttl}`, ttl } })
    world.now += 200

    sweep(world)
    world.takeOver()

    expect([...world.queues.get('bull:mails').deduplications.keys()]).toEqual(['300'])
  })
})
