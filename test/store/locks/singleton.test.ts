/** @module-tag slow */
import { once } from 'node:events'
import { setImmediate, setTimeout } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { deferred } from '../../../src/base/wait.ts'
import { LeaderImpl } from '../../../src/store/locks/leader.ts'
import { RoleRequest } from '../../../src/store/locks/role-request.ts'
import { SingletonImpl, type StartSingleton } from '../../../src/store/locks/singleton.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Cluster } from '../../support/cluster.ts'

it("logs an error in a singleton's cleanup, but not its abort", async () => {
  await using cluster = await Cluster.create()
  const store = (await cluster.start('a')).store()
  const singletons = [
    store.singleton('broken', () => () => Promise.reject(new Error('cannot flush'))),
    store.singleton('aborted', ({ signal }) => setTimeout(60_000, undefined, { signal })),
  ]
  for (const singleton of singletons) {
    await expect.poll(() => singleton.isRunning, { timeout: 20_000 }).toBe(true)
    await singleton.close()
  }
  const failures = cluster.log.map(({ text }) => text).filter((text) => /singleton .* failed/.test(text))
  expect(failures).toEqual([expect.stringContaining('broken failed: cannot flush')])
})

it.each(['ERR_CLOSED', 'ERR_NO_LOADER'] as const)('logs and restarts a singleton that fails with %s', async (code) => {
  await using cluster = await Cluster.create()
  let starts = 0
  const store = (await cluster.start('a')).store()
  store.singleton('job', () => {
    if (++starts === 1) throw new TsunagiError(code, 'another store is unusable')
  })
  await expect.poll(() => starts, { timeout: 10_000 }).toBe(2)
  expect(cluster.log.map(({ text }) => text)).toContainEqual(expect.stringContaining('another store is unusable'))
})

it.each(['leader', 'store', 'node'] as const)(
  'tells a leader that it has stepped down when the %s closes',
  async (what) => {
    await using cluster = await Cluster.create()
    await (await cluster.join('loader')).store().ready()
    const node = await cluster.join('a')
    const store = node.store()
    const leader = store.leader('billing')
    await once(leader, 'change')
    const changes: unknown[] = []
    leader.on('change', (name) => changes.push([name, leader.isSelf]))
    await { leader, store, node }[what].close()
    expect(changes).toEqual([[undefined, false]])
  },
)

/** A singleton that gets its role at once, and is not restarted because the clock stands still. */
async function runAlone(start: StartSingleton) {
  const [request, failed] = [new RoleRequest('singleton', 'job', () => {}), vi.fn()]
  request.grant(1)
  const roles = { ready() {}, hold: (_kind: string, _name: string, use: (it: object) => unknown) => use(request) }
  const singleton = new SingletonImpl(
    { clock: new FakeClock(), onClose() {} } as never,
    roles as never,
    'job',
    start,
    failed,
  )
  await setImmediate()
  return { failed, singleton }
}

it('aborts the work of a singleton whose start has failed', async () => {
  const error = new Error('cannot start')
  let signal: AbortSignal | undefined
  const { failed, singleton } = await runAlone((handle) => {
    signal = handle.signal
    throw error
  })
  expect([signal?.reason, singleton.isRunning, failed.mock.calls]).toEqual([error, false, [[error]]])
  await singleton.close()
})

it.each([Symbol.dispose, Symbol.asyncDispose])('stops a singleton with %s only when it closes', async (method) => {
  const dispose = vi.fn()
  const instance = { [method]: dispose }
  const { singleton } = await runAlone(async () => instance)
  expect([singleton.isRunning, dispose.mock.contexts]).toEqual([true, []])
  await singleton.close()
  expect([singleton.isRunning, dispose.mock.contexts]).toEqual([false, [instance]])
})

it.each([false, true])("does not log a singleton that throws its signal's reason (as a cause: %s)", async (isCause) => {
  const { failed, singleton } = await runAlone(async ({ signal }) => {
    await once(signal, 'abort')
    throw isCause ? new Error('stopped', { cause: signal.reason }) : signal.reason
  })
  await singleton.close()
  expect(failed).not.toHaveBeenCalled()
})

it('a leader emits a change for each new fencing token, and is not this node if a namesake holds the role', async () => {
  const [holder, stop, changed] = [vi.fn().mockReturnValue({ node: 'a', fence: 1 }), vi.fn(), vi.fn()]
  const roles = {
    holder,
    checkLeases() {},
    onChange: vi.fn().mockReturnValue(stop),
    isHeldByNamesake: vi.fn().mockReturnValue(false),
  }
  const leader = new LeaderImpl({} as never, roles as never, 'a', 'billing', false).on('change', changed)
  for (const fence of [1, 2, 2]) {
    holder.mockReturnValue({ node: 'a', fence })
    roles.onChange.mock.lastCall?.[2]()
  }
  expect([changed.mock.calls, leader.isSelf]).toEqual([[['a']], true])

  roles.isHeldByNamesake.mockReturnValue(true)
  await leader.close()
  expect([leader.isSelf, stop.mock.calls.length]).toEqual([false, 1])
})

it("leave() waits for a lock that a singleton's cleanup has requested without awaiting it", async () => {
  await using cluster = await startCluster(2)
  const [node, other] = cluster.nodes
  const held = await other.store().lock('ledger')
  const round = deferred<string>()
  const singleton = node.store().singleton('job', () => () => {
    const locked = node.store().lock('ledger', () => 'ran')
    locked.then(round.resolve, (error) => round.resolve(error.code))
  })
  await expect.poll(() => singleton.isRunning, { timeout: 20_000 }).toBe(true)

  const left = node.leave()
  // These round trips outlast a `leave()` that does not wait.
  for (let entry = 0; entry < 200; entry++) await other.store().put('entry', entry)
  await held.release()
  await left
  expect(await round.promise).toBe('ran')
})
