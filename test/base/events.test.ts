import { EventEmitter } from 'node:events'
import { expect, it } from 'vitest'
import { addListeners, Callbacks, EventHub } from '../../src/base/events.ts'

it('callbacks run from when they are added until their own registration is removed', () => {
  const callbacks = new Callbacks<[number]>()
  const calls: number[] = []
  const record = (step: number): void => void calls.push(step)
  const removeFirst = callbacks.add(record)
  const steps = [() => {}, () => callbacks.add(record), removeFirst, removeFirst, () => callbacks.clear()]
  for (const [i, step] of steps.entries()) {
    step()
    callbacks.call(i)
  }
  expect(calls).toEqual([0, 1, 1, 2, 3])
})

it('addListeners removes all of its listeners, and no others', () => {
  const emitter = new EventEmitter().on('up', () => {})
  const remove = addListeners<{ up: []; down: [] }>(emitter, { up() {}, down() {} })
  const counts = (): number[] => [emitter.listenerCount('up'), emitter.listenerCount('down')]
  expect(counts()).toEqual([2, 1])
  remove()
  expect(counts()).toEqual([1, 0])
})

it('an event hub ends its streams when it closes, and then emits nothing', async () => {
  const emitter = new EventEmitter<{ up: [number] }>()
  const hub = new EventHub<{ up: [number] }, { type: 'up' }>(emitter)
  const heard: number[] = []
  emitter.on('up', (step) => heard.push(step))
  const early = hub.events()
  hub.emit<'up'>({ type: 'up' }, 1)
  hub.close()
  const late = hub.events()
  hub.emit<'up'>({ type: 'up' }, 2)

  expect([heard, early.closed, late.closed, early.length]).toEqual([[1], true, true, 1])
  expect((await early.next()).value).toEqual({ type: 'up' })
})
