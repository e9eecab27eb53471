import { expect, it, vi } from 'vitest'
import type { DepartureEnvironment } from '../../../src/actors/host/departure.ts'
import { ActorHost } from '../../../src/actors/host/host.ts'
import { encodeHeader, HOSTS_SCOPE, REDIRECTED } from '../../../src/actors/protocol/wire.ts'
import type { HostEnvironment } from '../../../src/actors/runtime/environment.ts'
import type { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import type { Invocation } from '../../../src/actors/runtime/turn.ts'
import { createLogger } from '../../../src/base/logger.ts'
import { UNAVAILABLE } from '../../../src/calls/protocol/wire.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Log } from '../hosts.ts'
import { startObservedHost } from '../observed-host.ts'

it('a host that has left refuses a redirected call without looking for a stale claim', () => {
  const read = vi.fn(() => new Promise(() => {}))
  const environment = { clock: new FakeClock(), node: { name: 'a' }, read } as unknown as HostEnvironment
  const shutdown = { hasReached: () => false }
  const leaving = { hasSuccessor: () => true, isStaying: () => true, offer: () => {}, shutdown }
  const host = new ActorHost(environment, leaving as unknown as DepartureEnvironment)
  host.classes.set('Log', { name: 'Log' } as HostedClass)
  const refuse = vi.fn()
  function redirect(address: string): void {
    const target = encodeHeader({ address, caller: 1, number: 1, previous: 0, oldest: 1, flags: REDIRECTED })
    host.receive({ target, refuse } as unknown as Invocation)
  }

  host.departure.advance('withdraw')
  redirect('Log:draining')
  host.departure.close()
  redirect('Log:left')

  expect(refuse.mock.calls).toEqual([[UNAVAILABLE], [UNAVAILABLE]])
  expect(read).toHaveBeenCalledExactlyOnceWith('actor:Log:draining')
})

it('the last host leaves cleanly after its process group scope has closed', async () => {
  const errors: string[] = []
  const logger = createLogger((level, _data, message) => ['warn', 'error'].includes(level) && errors.push(message))
  const { node, passUntil } = await startObservedHost({ Log }, {}, { logger })
  await passUntil(node.actor<Log>('Log', 'a').add(1))
  node.pg(HOSTS_SCOPE).close()

  await passUntil(node.leave())
  expect(errors).toEqual([])
})
