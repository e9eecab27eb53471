import { expect, it, vi } from 'vitest'
import type { RpcTarget } from '../../../../src/erlang/kernel/rpc/outcome.ts'
import { PendingPid } from '../../../../src/erlang/kernel/rpc/pending-request.ts'
import { Pid } from '../../../../src/erlang/term/index.ts'

it.each(['spawned', 'canceled'])('a request that is %s is abandoned once, and takes no further step', async (how) => {
  const [request, abandon, step] = [new PendingPid({} as RpcTarget), vi.fn(), vi.fn()]
  request.abandon = abandon
  if (how === 'spawned') request.spawned(new Pid('b@host', 1, 0, 1))
  for (let i = 0; i < 2; i++) request.giveUp('canceled')
  request.try(step)
  const outcome = await request.result.then(() => 'spawned', String)
  expect([outcome, abandon.mock.calls.length, step.mock.calls.length]).toEqual([how, 1, 0])
})
