import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { StoreLifecycle } from '../../../src/engines/embedded/lifecycle.ts'
import { ReadyWaiters } from '../../../src/engines/embedded/ready-waiters.ts'
import type { ReplicaMessage } from '../../../src/engines/embedded/replication/log/messages.ts'
import type { Replica } from '../../../src/engines/embedded/replication/raft/replica.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { hello } from './replication/peer-messages.ts'

function setUp() {
  const clock = new FakeClock()
  const lifecycle = { phase: 'opening', isReady: false, deadlines: { lockedDirectory: 1000 } }
  const context = { clock, name: 'shop', options: { lease: 5000 } } as unknown as EngineContext
  const replica = { status: { ready: false }, lineage: {}, nodes: [], peers: new Map() } as unknown as Replica
  return {
    clock,
    lifecycle,
    replica,
    waiters: new ReadyWaiters(context, lifecycle as unknown as StoreLifecycle, replica),
  }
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

it.each(['enough nodes have joined', 'the store closes'])('a wait for other nodes ends when %s', async (event) => {
  const { clock, lifecycle, replica, waiters } = setUp()
  lifecycle.isReady = true
  replica.peers.set('b', hello('b'))
  const ready = waiters.ready({ nodes: 2 }).then(() => 'ended')
  expect(await Promise.race([ready, setImmediate('waiting')])).toBe('waiting')

  if (event === 'the store closes') lifecycle.phase = 'closed'
  else replica.peers.set('c', hello('c'))
  waiters.check()
  expect([await ready, clock.pending]).toEqual(['ended', 0])
})

it.each([
  ['the delivery of a snapshot', false, 'waiting'],
  ['ordinary replication', true, 'ERR_TIMEOUT'],
])('only the initial sync restarts the default timeout: %s', async (_, isSynced, expected) => {
  const { clock, replica, waiters } = setUp()
  Object.assign(replica.status, { ready: isSynced })
  const ready = waiters.ready({ nodes: 1 }).catch(({ code }) => code)
  clock.advance(5000)
  if (isSynced) waiters.received({ kind: 'append', entries: [{}] } as unknown as ReplicaMessage, clock.now())
  waiters.check(!isSynced)
  clock.advance(5000)
  expect(await Promise.race([ready, setImmediate('waiting')])).toBe(expected)
})

it.each([
  ['disk', 'ERR_STORE_DISK'],
  ['lock', 'ERR_STORE_LOCKED'],
])('a wait that times out because of the %s fails with %s', async (obstacle, code) => {
  const { clock, lifecycle, waiters } = setUp()
  Object.assign(lifecycle, { obstacle, missing: 'the reason' })
  const opened = waiters.opened({})
  clock.advance(1000)
  await expect(opened).rejects.toMatchObject({ code })
})

it('loading a directory extends the default timeout, but not an aborted wait', async () => {
  const { clock, lifecycle, waiters } = setUp()
  Object.assign(lifecycle, { obstacle: 'loading' })
  const caller = new AbortController()
  const opened = waiters.opened({ signal: caller.signal })
  clock.advance(1000)
  await setImmediate()
  caller.abort('aborted')
  await expect(opened).rejects.toBe('aborted')
})
