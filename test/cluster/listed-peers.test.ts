/**
 * @module-tag isolated
 * @module-tag slow
 */
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { ListedPeers } from '../../src/cluster/listed-peers.ts'
import type { StrategyContext } from '../../src/cluster/strategy.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

// Each peer's name says how its lookup and its EPMD behave. No socket is opened.
vi.mock('../../src/erlang/peers/own-address.ts', async (original) => ({
  ...(await original<object>()),
  async resolveAddresses([peer]: [string]) {
    if (peer === 'slow-dns') await new Promise(() => {})
    const errors = peer === 'broken-dns' ? [new Error('broken DNS')] : []
    return { addresses: errors.length > 0 || peer === 'absent' ? [] : peer.split('+'), hasOwnName: false, errors }
  },
}))
vi.mock('../../src/cluster/strategies/epmd.ts', async (original) => ({
  ...(await original<object>()),
  EpmdHosts: class {
    async query(_context: unknown, [{ host }]: [{ host: string }]) {
      if (host === 'slow-epmd') await new Promise(() => {})
      if (host === 'broken-epmd' || host === '::1')
        return { nodes: [], errors: [new Error('broken EPMD')], whole: false }
      return { nodes: [{ name: `${host}@127.0.0.1` }], errors: [], whole: true }
    }
  },
}))

async function discover(...peers: string[]) {
  const [clock, found, reportSelf, reportHosts] = [new FakeClock(), vi.fn(), vi.fn(), vi.fn()]
  const context = {
    clock,
    signal: new AbortController().signal,
    self: { full: 'self@127.0.0.1', host: '127.0.0.1' },
    progress: { timeoutMs: 1000, found },
    bootstrap: { reportSelf, reportHosts },
  }
  const answer = new ListedPeers(peers, () => true).discover(context as unknown as StrategyContext)
  answer.catch(() => {})
  await turn()
  clock.advance(1000)
  return {
    ...(await answer),
    early: found.mock.calls.flat(2),
    selfReports: reportSelf.mock.calls.flat(),
    hosts: reportHosts.mock.lastCall?.[0],
  }
}

const HEALTHY = { name: 'healthy@127.0.0.1' }

it.each([
  ['absent', 0, [true]],
  ['broken-dns', 1, [true]],
  ['broken-epmd', 1, [true]],
  ['slow-dns', 1, []],
  ['slow-epmd', 1, []],
])(
  'the peer %s does not hide a healthy one, and the answer is complete only without errors',
  async (peer, errorCount, selfReports) => {
    const answer = await discover('healthy', peer)
    expect(answer).toMatchObject({ nodes: [HEALTHY], whole: errorCount === 0, selfReports })
    expect(answer.errors).toHaveLength(errorCount)
  },
)

it('nodes are passed on early only while another peer is still being searched', async () => {
  expect((await discover('healthy', 'slow-epmd')).early).toEqual([HEALTHY])
  expect((await discover('healthy')).early).toEqual([])
})

it('a node that has found only itself, or a name that does not exist, has a complete answer', async () => {
  expect(await discover('self')).toMatchObject({ whole: true })
  expect(await discover('absent')).toMatchObject({ nodes: [], whole: true, selfReports: [false] })
})

it.each([
  [['broken-dns'], 'broken DNS'],
  [['broken-epmd'], 'broken EPMD'],
  [['self', 'slow-dns'], 'did not resolve in time'],
  [['self', 'slow-epmd'], 'did not reply in time'],
])('a search of %j fails, because it shows nothing about other nodes', async (peers, message) => {
  await expect(discover(...peers)).rejects.toThrow(message)
})

it('a name is partial while one of its machines has no node, but not if only one address family answers', async () => {
  const { hosts } = await discover('a+b', 'a+broken-epmd', '127.0.0.1+::1', 'absent')
  expect(hosts).toEqual([
    { host: 'a+b', nodes: ['a@127.0.0.1', 'b@127.0.0.1'], isPartial: false },
    { host: 'a+broken-epmd', nodes: ['a@127.0.0.1'], isPartial: true },
    { host: '127.0.0.1+::1', nodes: ['127.0.0.1@127.0.0.1'], isPartial: false },
    { host: 'absent', nodes: [], isPartial: false },
  ])
})
