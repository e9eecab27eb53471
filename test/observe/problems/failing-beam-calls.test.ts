import { describe, expect, it } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { recordCallFailure } from '../../../src/erlang/process/failing-calls.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { openScene, reported } from '../fake-time-scene.ts'

const TARGET = 'billing on app@host'

describe.each<[string, string, (conditions: Conditions) => unknown]>([
  ['RPCs', 'it raises an exception', (it) => recordCallFailure(it, 'failing-rpc', TARGET, 'app@host', 'exception')],
  [
    'GenServer calls',
    'there is no such process',
    (it) => recordCallFailure(it, 'failing-server', TARGET, 'app@host', 'no-process'),
  ],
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

it("a BEAM node's function is reported while it is undefined or raises, until a call succeeds", async () => {
  const { a, b, elapse, elapseUntil } = await openScene()
  // Only a node that is not Tsunagi needs its callers to report it.
  Object.defineProperty(internalsOf(a).calls.core.peers.find(atom(b.name)), 'ours', { value: false })
  const charge = (isValid: boolean) => a.rpc(b.name, 'pay', 'charge', [isValid])
  await elapse(25, () => charge(false))
  expect(reported(a)).toEqual([expect.stringContaining('the function is undefined')])

  b.expose('pay', { charge: (isValid) => isValid || Promise.reject(new Error('declined')) })
  await elapse(2, () => charge(false))
  expect(reported(a)).toEqual([expect.stringContaining('it raises an exception')])
  await elapseUntil(charge(true))
  expect(reported(a)).toEqual([])
})

it('calls that keep finding their node down are reported', async () => {
  const { a, b, elapse, elapseUntil } = await openScene()
  await elapseUntil(b.leave())
  await elapse(30, () => Promise.all([a.rpc(b.name, 'pay', 'charge'), a.call({ name: 'pay', node: b.name }, 1)]))
  expect(reported(a)).toEqual(new Array(2).fill(expect.stringContaining('the node is not connected')))
})
