import { expect, it, vi } from 'vitest'
import type { ConnectionChange, TopologyConnections } from '../../src/cluster/connections.ts'
import { Membership } from '../../src/cluster/membership.ts'
import type { TopologyReports } from '../../src/cluster/topology-reports.ts'
import type { NodeInternals } from '../../src/node/node-internals.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

function setUp() {
  const [found, ended, cut, close] = [vi.fn(), vi.fn(), vi.fn(), vi.fn()]
  const changed: string[][] = []
  const apply = (change: ConnectionChange) => changed.push([...change.changed])
  const connections = { apply, close, cut } as unknown as TopologyConnections
  const host = { clock: new FakeClock(), limits: { topologyNames: 10 } } as unknown as NodeInternals
  const membership = new Membership(host, { found, ended, lost() {} } as unknown as TopologyReports, connections, 0)
  const controller = new AbortController()
  const list = (ports: Record<string, number>) => {
    const nodes = new Map(Object.entries(ports).map(([name, port]) => [name, { name, port }]))
    return membership.apply({ nodes, rejected: [], errors: [], whole: true }, false, controller.signal)
  }
  return { changed, close, connections, controller, cut, ended, found, list, membership }
}

it('a node is found once, and changes with its port or with new connection functions', async () => {
  const { changed, close, connections, found, list, membership } = setUp()
  await list({ a: 1, b: 1 })
  await list({ a: 1, b: 2 })
  membership.replace(connections)
  await list({ a: 1, b: 2 })
  await list({ a: 1, b: 2 })
  expect(changed).toEqual([['a', 'b'], ['b'], ['a', 'b'], []])
  expect([found.mock.calls.length, close.mock.calls.length]).toEqual([2, 1])
})

it.each(['returns', 'throws'])(
  'pruning stops, and reports no failure, if it is aborted during a disconnect that %s',
  async (how) => {
    const { controller, cut, ended, list } = setUp()
    cut.mockImplementation(() => {
      controller.abort(new Error('stopped'))
      if (how === 'throws') throw new Error('interrupted')
      return 'absent'
    })
    await list({ a: 1, b: 1 })
    await expect(list({})).rejects.toThrow('stopped')
    expect([cut.mock.calls.length, ended.mock.calls]).toEqual([1, []])
  },
)
