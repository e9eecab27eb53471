import { expect, it } from 'vitest'
import { currentTurn } from '../../../src/actors/runtime/turn.ts'
import { deferred } from '../../../src/base/wait.ts'
import { ADDRESS, startLoneHost } from '../lone-host.ts'

const STARTED_AT = 100
const OTHER = 'Other:1'

/** Probes an actor that runs call 1 of caller 1 while call 2 waits. Call 1 has made two calls, of which one is sent. */
async function probe(caller: number, number: number, origin: number, path: readonly string[]) {
  const { call, host, send, time, traffic } = startLoneHost()
  const sent = { address: 'Next:1', number: 9, host: 'b@host' }
  const awaited = new Set([sent, { address: 'Unsent:1', number: 10, host: undefined }])
  time.advance(STARTED_AT)
  await call(() => {
    Object.assign(currentTurn() as object, { awaited })
    return deferred().promise
  })

  const waiting = send()
  host.receiveProbe([ADDRESS, caller, number, origin, path])
  return { forwarded: traffic.probes, answer: waiting.answer, queued: host.report().classes[0]?.queued }
}

it('rejects the call that has led a probe back to the turn where it started', async () => {
  const outcome = await probe(1, 2, STARTED_AT, [ADDRESS, OTHER])
  expect(outcome).toEqual({ forwarded: [], answer: 'ERR_ACTOR_CYCLE', queued: 0 })
})

it.for([1, 2])('forwards a probe for a running or waiting call along the calls that are sent: %i', async (number) => {
  const { forwarded } = await probe(1, number, 5, [OTHER])
  expect(forwarded).toEqual([['b@host', ['Next:1', 7, 9, 5, [OTHER, ADDRESS]]]])
})

it.for([
  ['started in an earlier turn', 1, 2, STARTED_AT - 1, [ADDRESS, OTHER]],
  ['started outside the cycle', 1, 2, STARTED_AT, [OTHER, ADDRESS]],
  ['has returned through a call that is running by now', 1, 1, STARTED_AT, [ADDRESS, OTHER]],
  ['follows a call that has finished', 1, 3, STARTED_AT, [OTHER]],
  ["follows another caller's call with the same number", 2, 2, STARTED_AT, [ADDRESS, OTHER]],
] as const)('drops a probe that %s', async ([, caller, number, origin, path]) => {
  expect(await probe(caller, number, origin, path)).toEqual({ forwarded: [], answer: 'pending', queued: 1 })
})
