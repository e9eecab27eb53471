/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { Queues } from '../../../../src/adapters/bullmq/queues/queues.ts'
import { type QueueSteps, runInSlices } from '../../../../src/adapters/bullmq/queues/steps.ts'
import { World } from './world.ts'

describe('restoring large queues', () => {
  it('puts 10,000 separately stored events in order, whatever the order of their entries', () => {
    const world = new World()
    const id = world.add()
    const start = world.do('lastEvent')
    for (let i = 0; i < 10_000; i++) world.do('updateProgress', id, i)
    const events = world.queues.get('bull:mails').events.after(start)

    const restored = new Queues(() => world.now)
    for (const _ of restored.restore([...world.stored].reverse()));

    expect(JSON.stringify(restored.get('bull:mails').events.after(start))).toBe(JSON.stringify(events))
  })

  it('reads at most one entry, and sorts at most one job, per step', () => {
    const world = new World()
    for (let i = 0; i < 500; i++) world.add({ priority: 1 + (i % 7) })
    let work = 0
    function* entries() {
      for (const entry of world.stored) {
        work++
        yield entry
      }
    }

    const restored = new Queues(() => world.now)
    const progress = () => work + ([...restored.all][0]?.waitingCount ?? 0)
    const steps = [0]
    for (const _ of restored.restore(entries())) steps.push(progress())

    expect(steps.at(-1)).toBe(world.stored.size + 500)
    expect(Math.max(...steps.slice(1).map((done, i) => done - (steps[i] as number)))).toBe(1)
  })

  it('lets the event loop turn, and stops when the server loses its role', async () => {
    function* endless(): QueueSteps {
      for (;;) yield
    }
    const controller = new AbortController()
    setImmediate(() => controller.abort(new Error('role lost')))

    await expect(runInSlices(endless(), controller.signal)).rejects.toThrow('role lost')
  })
})
