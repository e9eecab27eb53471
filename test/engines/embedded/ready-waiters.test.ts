import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { StoreLifecycle } from '../../../src/engines/embedded/lifecycle.ts'
import { ReadyWaiters } from '../../../src/engines/embedded/ready-waiters.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { append, entries, hello, snapshot } from './replication/peer-messages.ts'
import { startVoter } from './replication/raft/driven-voter.ts'

/** A store that is still opening. Its replica has two peers, and is ready after `catchUp`. */
function setUp() {
  const [clock, a] = [new FakeClock(), startVoter()]
  const context = { clock, name: 'shop', logger: silentLogger, options: { lease: 5000 } } as EngineContext
  const peers = { isStaying: () => true, siblings: [] }
  const host = { ...context, peers, changes: { isEmpty: true }, openQuestions: () => [] }
  const lifecycle = new StoreLifecycle(a.replica, host, clock.now())
  const catchUp = () => a.receive('b', append('1b', '1b:3'))
  return { a, catchUp, clock, lifecycle, waiters: new ReadyWaiters(context, lifecycle, a.replica) }
}

it.each([
  ['restarts the default timeout', {}, snapshot('1b', '1b:9'), 14_000],
  ['does not extend an explicit timeout', { timeout: 10_000 }, snapshot('1b', '1b:9'), 10_000],
  ['does not include heartbeats', {}, append('1b', '1b:3'), 10_000],
])('progress of the initial sync %s', async (_, options, message, expected) => {
  const { clock, waiters } = setUp()
  let failure: [string, number] | undefined
  waiters.ready(options).catch(({ code }) => (failure = [code, clock.now()]))

  for (let second = 1; second <= 15; second++) {
    clock.advance(1000)
    if (second === 4) waiters.received(message, clock.now())
    await setImmediate()
  }
  expect([failure, clock.pending]).toEqual([['ERR_TIMEOUT', expected], 0])
})

it('the time that a call waits for the store to open is deducted from its timeout', async () => {
  const { clock, lifecycle, waiters } = setUp()
  const opened = waiters.opened({ timeout: 500 })
  clock.advance(200)
  lifecycle.opened(clock.now())
  waiters.check()
  expect([await opened, clock.pending]).toEqual([{ timeout: 300 }, 0])
})

it.each(['enough nodes have joined', 'the store closes'])('a wait for other nodes ends when %s', async (event) => {
  const { a, catchUp, clock, lifecycle, waiters } = setUp()
  catchUp()
  const ready = waiters.ready({ nodes: 3 }).then(() => 'ended')
  expect(await Promise.race([ready, setImmediate('waiting')])).toBe('waiting')

  if (event === 'the store closes') lifecycle.abort()
  else a.receive('d', hello('d'))
  waiters.check()
  expect([await ready, clock.pending]).toEqual(['ended', 0])
})

it.each([
  ['the delivery of a snapshot', false, 'waiting'],
  ['ordinary replication', true, 'ERR_TIMEOUT'],
])('only the initial sync restarts the default timeout: %s', async (_, isSynced, expected) => {
  const { catchUp, clock, waiters } = setUp()
  if (isSynced) catchUp()
  const ready = waiters.ready({ nodes: 3 }).catch(({ code }) => code)
  clock.advance(5000)
  if (isSynced) waiters.received(append('1b', '1b:3', { entries: entries('1b:4') }), clock.now())
  waiters.check(!isSynced)
  clock.advance(5000)
  expect(await Promise.race([ready, setImmediate('waiting')])).toBe(expected)
})

it.each([
  ['disk', 'ERR_STORE_DISK'],
  ['lock', 'ERR_STORE_LOCKED'],
] as const)('a wait that times out because of the %s fails with %s', async (obstacle, code) => {
  const { clock, lifecycle, waiters } = setUp()
  lifecycle.directoryPending('the reason', obstacle, clock.now())
  const opened = waiters.opened({})
  clock.advance(lifecycle.deadlines.lockedDirectory)
  await expect(opened).rejects.toMatchObject({ code })
})

it('loading a directory extends the default timeout, but not an aborted wait', async () => {
  const { clock, lifecycle, waiters } = setUp()
  lifecycle.directoryPending(undefined, 'loading', clock.now())
  const caller = new AbortController()
  const opened = waiters.opened({ signal: caller.signal })
  clock.advance(lifecycle.deadlines.lockedDirectory)
  await setImmediate()
  caller.abort('aborted')
  await expect(opened).rejects.toBe('aborted')
})
