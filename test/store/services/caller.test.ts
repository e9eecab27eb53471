import { expect, it, vi } from 'vitest'
import { ServiceCaller } from '../../../src/store/services/caller.ts'

const REPLY = { isError: false, value: 'done' }

function serviceCaller() {
  const scheduled: (() => void)[] = []
  const batches: string[] = []
  const caller = new ServiceCaller<string>({
    send: (instance, calls) => batches.push(`${instance}: ${calls.map(({ number }) => number).join(' ')}`),
    later: (run) => scheduled.push(run),
  })
  const call = (answered = vi.fn()): number => caller.call({ value: 'request', size: 1 }, answered)

  /** Returns the batches of the turn, each as its instance and its call numbers. */
  const endTurn = (): string[] => {
    for (const run of scheduled.splice(0)) run()
    return batches.splice(0)
  }
  return { caller, call, endTurn }
}

it('sends the calls of each turn as one batch, without those that were given up', () => {
  const { caller, call, endTurn } = serviceCaller()
  caller.instanceChanged('a')
  call()
  caller.forget(call())
  call()
  expect(endTurn()).toEqual(['a: 1 3'])

  caller.forget(call())
  expect(endTurn()).toEqual([])
  call()
  expect(endTurn()).toEqual(['a: 5'])
})

it('queues calls while there is no instance', () => {
  const { caller, call, endTurn } = serviceCaller()
  caller.instanceChanged('a')
  call()
  caller.instanceChanged(undefined)
  call()
  expect(endTurn()).toEqual([])

  caller.instanceChanged('b')
  expect(endTurn()).toEqual(['b: 1 2'])
})

it('sends each unanswered call to the next instance once, in order and under its old number', () => {
  const { caller, call, endTurn } = serviceCaller()
  caller.instanceChanged('a')
  call()
  const answered = call()
  endTurn()
  caller.answered(answered, REPLY)
  call()

  caller.instanceChanged('b')
  expect(endTurn()).toEqual(['b: 1 3'])
})

it('delivers only the first reply to a call, and none after the call was given up', () => {
  const { caller, call } = serviceCaller()
  const [onReply, onLateReply] = [vi.fn(), vi.fn()]
  const [first, second] = [call(onReply), call(onLateReply)]
  caller.forget(second)
  for (const number of [first, first, second]) caller.answered(number, REPLY)

  expect([onReply.mock.calls, onLateReply.mock.calls, caller.isIdle]).toEqual([[[REPLY]], [], true])
})

it('reuses the slots of finished calls, but never gives two pending calls the same slot', () => {
  const { caller, call } = serviceCaller()
  const [answered, , givenUp] = [call(), call(), call()]
  caller.answered(answered, REPLY)
  caller.forget(givenUp)
  caller.answered(givenUp, REPLY)
  for (let i = 0; i < 3; i++) call()

  expect(caller.pending.map(({ slot }) => slot).sort()).toEqual([0, 1, 2, 3])
})
