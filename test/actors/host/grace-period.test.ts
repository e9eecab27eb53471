import { expect, it } from 'vitest'
import { GracePeriod } from '../../../src/actors/host/grace-period.ts'
import type { BackgroundWork } from '../../../src/actors/runtime/background.ts'
import type { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import type { Turn } from '../../../src/actors/runtime/turn.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const newTurn = () => ({}) as Turn
const workOf = (gracePeriod: number) => ({ owner: { type: { gracePeriod } } }) as BackgroundWork

function busyActor() {
  const type = { gracePeriod: 1000 } as HostedClass
  return { type, isStopped: false, running: newTurn() as Turn | undefined, mailbox: [] as Turn[] }
}

it('lasts for the turns that were running or queued at its start, but not for later ones', () => {
  const actor = { ...busyActor(), mailbox: [newTurn()] }
  const grace = new GracePeriod(new FakeClock(), new Set(), [actor])
  actor.mailbox.push(newTurn())
  actor.running = actor.mailbox.shift()
  expect(grace.isOver).toBe(false)

  actor.running = actor.mailbox.shift()
  expect(grace.isOver).toBe(true)
})

it('lasts for an included turn, unless its actor has stopped', () => {
  const actor = busyActor()
  const grace = new GracePeriod(new FakeClock(), new Set(), [])
  grace.include(actor, actor.running as Turn)
  expect(grace.isOver).toBe(false)

  actor.isStopped = true
  expect(grace.isOver).toBe(true)
})

it("waits for a turn no longer than its class's `gracePeriod`", () => {
  const clock = new FakeClock(5000)
  const grace = new GracePeriod(clock, new Set(), [busyActor()])
  clock.advance(999)
  expect(grace.isOver).toBe(false)
  clock.advance(1)
  expect(grace.isOver).toBe(true)
})

it('lasts for background work that starts during it, while the class of that work has time left', () => {
  const clock = new FakeClock(5000)
  const work = new Set([workOf(0)])
  const grace = new GracePeriod(clock, work, [])
  expect(grace.isOver).toBe(true)

  work.add(workOf(1000))
  clock.advance(999)
  expect(grace.isOver).toBe(false)
  clock.advance(1)
  expect(grace.isOver).toBe(true)
})
