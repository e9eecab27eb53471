import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { StoreLifecycle } from '../../../src/engines/embedded/lifecycle.ts'
import { ReadyWaiters } from '../../../src/engines/embedded/ready-waiters.ts'
import type { ReplicaMessage } from '../../../src/engines/embedded/replication/log/messages.ts'
import type { Replica } from '../../../src/engines/embedded/replication/replica/replica.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const clock = new FakeClock()
  const lifecycle = { phase: 'opening', isReady: false, deadlines: { lockedDirectory: 1000 } }
  const context = { clock, name: 'shop', options: { lease: 5000 } } as unknown as EngineContext
  const replica = { ready: false, nodes: [] } as unknown as Replica
  return { clock, lifecycle, waiters: new ReadyWaiters(context, lifecycle as unknown as StoreLifecycle, replica) }
}

it.each([
  ['restarts the default timeout', {}, { kind: 'snapshot' }, 14_000],
  ['does not extend an explicit timeout', { timeout: 10_000 }, { kind: 'snapshot' }, 10_000],
  ['does not include heartbeats', {}, { kind: 'append', entries: [] }, 10_000],
])('progress of the initial sync %s', async (_, options, message, expected) => {
  const { clock, waiters } = setUp()
  let failure: [string, number] | undefined
  waiters.ready(options).catch(({ code }) => (failure = [code, clock.now()]))

  for (let second = 1; second <= 15; second++) {
    clock.advance(1000)
    if (second === 4) waiters.received(message as ReplicaMessage, clock.now())
    await setImmediate()
  }
  expect([failure, clock.pending]).toEqual([['ERR_TIMEOUT', expected], 0])
})

it('the time that a call waits for the store to open is deducted from its timeout', async () => {
  const { clock, lifecycle, waiters } = setUp()
  const opened = waiters.opened({ timeout: 500 })
  clock.advance(200)
  lifecycle.phase = 'open'
  waiters.check()
  expect([await opened, clock.pending]).toEqual([{ timeout: 300 }, 0])
})
