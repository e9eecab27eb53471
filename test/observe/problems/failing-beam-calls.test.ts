import { describe, expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { TsunagiError } from '../../../src/base/errors.ts'
import { reportFailures } from '../../../src/erlang/kernel/rpc/failing-calls.ts'
import { NOPROC } from '../../../src/erlang/process/exit-reason.ts'
import { recordServerFailure } from '../../../src/erlang/process/failing-servers.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { openScene, reported } from '../fake-time-scene.ts'

const TARGET = 'billing on app@host'
const raised = new TsunagiError('ERR_RPC_EXCEPTION', 'badarg')

describe.each<[string, string, (conditions: Conditions) => unknown]>([
  [
    'RPCs',
    'it raises an exception',
    (it) => reportFailures(it, TARGET, 'app@host', Promise.reject(raised)).catch(() => {}),
  ],
  ['GenServer calls', 'there is no such process', (it) => recordServerFailure(it, TARGET, 'app@host', NOPROC)],
])('%s to a BEAM node', (_title, reason, fail) => {
  async function failEvery(intervalMs: number, durationMs: number) {
    const clock = new FakeClock()
    const conditions = new Conditions(clock)
    const since = clock.now()
    for (let ms = 0; ms < durationMs; ms += intervalMs) {
      if (ms > 0) clock.advance(intervalMs)
      await fail(conditions)
    }
    return { reported: conditions.list(), since }
  }

  it('are reported within 45 s if they keep failing', async () => {
    const { reported, since } = await failEvery(5000, 30_000)
    expect(reported).toMatchObject([{ message: `calls to ${TARGET} keep failing`, reason, since }])
  })

  it('are not reported for a restart, or for an occasional bad request', async () => {
    expect((await failEvery(100, 15_000)).reported).toEqual([])
    expect((await failEvery(30_000, 60_000)).reported).toEqual([])
    expect((await failEvery(90_000, 900_000)).reported).toEqual([])
  })

  it.each([10_000, 30_000, 60_000])('are reported at the third failure if they fail every %i ms', async (ms) => {
    const { reported, since } = await failEvery(ms, 3 * ms)
    expect(reported).toMatchObject([{ reason, since }])
  })

  it('are not reported again for one failure after an incident', async () => {
    const clock = new FakeClock()
    const conditions = new Conditions(clock)
    for (let i = 0; i < 30; i++) {
      await fail(conditions)
      clock.advance(1000)
    }
    expect(conditions.list()).toHaveLength(1)
    clock.advance(30_000)
    await fail(conditions)
    expect(conditions.list()).toEqual([])
  })
})

it('a successful RPC clears the failures before it', async () => {
  const clock = new FakeClock()
  const conditions = new Conditions(clock)
  for (let i = 0; i < 30; i++) {
    clock.advance(1000)
    await reportFailures(conditions, TARGET, 'app@host', Promise.reject(raised)).catch(() => {})
  }
  expect(conditions.list()).toHaveLength(1)
  await reportFailures(conditions, TARGET, 'app@host', Promise.resolve())
  expect(conditions.list()).toEqual([])
})

it('calls that keep finding their node down are reported', async () => {
  const { a, b, elapse, elapseUntil } = await openScene()
  await elapseUntil(b.leave())
  await elapse(30, () => Promise.all([a.rpc(b.name, 'pay', 'charge'), a.call({ name: 'pay', node: b.name }, 1)]))
  expect(reported(a)).toEqual(new Array(2).fill(expect.stringContaining('the node is not connected')))
})
