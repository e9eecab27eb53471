import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { ASK_TIME } from '../../../src/calls/protocol/wire.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Log } from '../../actors/hosts.ts'
import { clusterOf, roundTrip } from '../support.ts'

it('asks the caller of an actor for its time only if the call arrives late', async () => {
  const clock = new FakeClock()
  const [caller, host] = (await clusterOf(2, { clock })).nodes
  let isHosted = false
  void host.hostActors({ Log }).then(() => (isHosted = true))
  while (!isHosted) await setImmediate().then(() => clock.advance(50))
  await roundTrip(host)
  const log = caller.actor<Log>('Log', 'a')
  await log.add(1)
  using notify = vi.spyOn(internalsOf(host).calls.transport, 'notify')
  const hasAsked = (): boolean => notify.mock.calls.some(([, [kind]]) => kind === ASK_TIME)

  expect(await log.items()).toEqual([1])
  expect(hasAsked()).toBe(false)

  const late = log.items()
  clock.advance(500)
  expect(await late).toEqual([1])
  expect(hasAsked()).toBe(true)
})
