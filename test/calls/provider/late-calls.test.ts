import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { ASK_TIME } from '../../../src/calls/protocol/wire.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Log } from '../../actors/hosts.ts'
import { clusterOf, roundTrip } from '../support.ts'

it('starts a call to an actor that arrives on time without a round trip to its caller', async () => {
  const clock = new FakeClock()
  const [caller, host] = (await clusterOf(2, { clock })).nodes
  let isHosted = false
  void host.hostActors({ Log }).then(() => (isHosted = true))
  while (!isHosted) await setImmediate().then(() => clock.advance(50))
  await roundTrip(host)
  const log = caller.actor<Log>('Log', 'a')
  await log.add(1)
  using notify = vi.spyOn(host.serviceHost.calls.transport, 'notify')

  expect(await log.items()).toEqual([1])
  expect(notify).not.toHaveBeenCalledWith(expect.anything(), [ASK_TIME, 0])
})
