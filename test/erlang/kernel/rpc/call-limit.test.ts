import { expect, it } from 'vitest'
import { CallLimit } from '../../../../src/erlang/kernel/rpc/call-limit.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

it('refuses calls from a peer that is at its limit, and warns once a minute for each peer', () => {
  const clock = new FakeClock()
  const warnings: string[] = []
  const logger = { warn: ({ node }: { node: string }) => warnings.push(`${node} at ${clock.now()}`) }
  const limit = new CallLimit({ options: { clock, logger, limits: { spawnedPerPeer: 3 } } } as unknown as NodeCore)

  expect([limit.admits('a', 2), limit.admits('a', 3), limit.admits('b', 4)]).toEqual([true, false, false])
  for (const ms of [59_999, 1]) {
    clock.advance(ms)
    limit.admits('a', 3)
  }
  expect(warnings).toEqual(['a at 0', 'b at 0', 'a at 60000'])
})
