import { expect, it, vi } from 'vitest'
import { receiveProbe } from '../../../src/actors/host/cycles.ts'
import { CallTurn } from '../../../src/actors/runtime/turn.ts'

const STARTED_AT = 100

function callTurn(caller: number, number: number) {
  const awaited = [{ address: 'Next:1', number: 9, host: 'b@host' }, { address: 'Unsent:1' }]
  const turn = { header: { caller, number }, startedAt: STARTED_AT, awaited, refuse: vi.fn() }
  return Object.setPrototypeOf(turn, CallTurn.prototype) as typeof turn
}

/** Probes the actor `A:1`, which runs call 1 of caller 1 while its call 2 waits. */
function probe(caller: number, number: number, origin: number, path: readonly string[]) {
  const [waiting, sendProbe] = [callTurn(1, 2), vi.fn()]
  const activation = {
    running: callTurn(1, 1),
    mailbox: [waiting],
    removeQueued(isRemoved: (turn: unknown) => boolean): void {
      activation.mailbox = activation.mailbox.filter((turn) => !isRemoved(turn))
    },
  }
  receiveProbe(activation as never, ['A:1', caller, number, origin, path], { caller: 7, sendProbe } as never)
  return {
    forwarded: sendProbe.mock.calls,
    refusals: waiting.refuse.mock.calls.length,
    queued: activation.mailbox.length,
  }
}

it('rejects the call that has led a probe back to the turn where it started', () => {
  expect(probe(1, 2, STARTED_AT, ['A:1', 'B:1'])).toEqual({ forwarded: [], refusals: 1, queued: 0 })
})

it.for([1, 2])('forwards a probe for a running or waiting call along the calls that have been sent: %i', (number) => {
  expect(probe(1, number, 5, ['B:1']).forwarded).toEqual([['b@host', ['Next:1', 7, 9, 5, ['B:1', 'A:1']]]])
})

it.for([
  ['started in an earlier turn', 1, 2, STARTED_AT - 1, ['A:1', 'B:1']],
  ['started outside the cycle', 1, 2, STARTED_AT, ['B:1', 'A:1']],
  ['has returned through a call that is running by now', 1, 1, STARTED_AT, ['A:1', 'B:1']],
  ['follows a call that has finished', 1, 3, STARTED_AT, ['B:1']],
  ["follows another caller's call with the same number", 2, 2, STARTED_AT, ['A:1', 'B:1']],
] as const)('drops a probe that %s', ([, caller, number, origin, path]) => {
  expect(probe(caller, number, origin, path)).toEqual({ forwarded: [], refusals: 0, queued: 1 })
})
