import { expect, test, vi } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { watchUnconnectedNodes } from '../../../src/engines/database/problems.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

test('a node is reported once it has been unconnected for longer than a crashed one stays listed, each time anew', () => {
  const [clock, warn, connected] = [new FakeClock(), vi.fn(), [] as string[]]
  const conditions = new Conditions(clock)
  const host = { name: 'a@host', nodes: () => connected, conditions }
  const context = { clock, host, logger: { warn }, options: { lease: 5000, heartbeat: 1250 } }
  watchUnconnectedNodes(context as unknown as EngineContext, 'db', () => ['b@host'])
  const problemsAfter = (ms: number) => {
    clock.advance(ms)
    return conditions.list().length
  }

  for (const episode of [1, 2]) {
    expect([34_999, 1, 60_000].map(problemsAfter)).toEqual([0, 1, 1])
    connected.push('b@host')
    expect([problemsAfter(7500), warn.mock.calls.length]).toEqual([0, episode])
    connected.pop()
  }
})
