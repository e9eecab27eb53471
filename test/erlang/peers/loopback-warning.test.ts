/**
 * @module-tag isolated
 * @module-tag slow
 */
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { LoopbackWarning } from '../../../src/erlang/peers/listen-address.ts'
import { type NodeOptions, resolveNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import { locateHost } from '../../../src/erlang/peers/own-address.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { LogBook } from '../process/network.ts'

// No socket is opened, and no name is looked up.
const own = vi.hoisted(() => ({ addresses: [] as string[], lookups: 0 }))
vi.mock('../../../src/base/resolve-host.ts', () => ({
  async resolveHost() {
    own.lookups++
    return own.addresses.map((address) => ({ address }))
  },
}))
vi.mock('../../../src/erlang/peers/own-address.ts', () => ({ locateHost: vi.fn() }))

function setUp(address: string | undefined, given: NodeOptions = {}) {
  Object.assign(own, { addresses: ['127.0.1.1'], lookups: 0 })
  const [clock, logger] = [new FakeClock(), new LogBook()]
  const options = resolveNodeOptions({ name: 'a@device.invalid', clock, logger, ...given })
  return { clock, logger, warning: new LoopbackWarning(options, address) }
}

it('the own host is checked at doubling intervals until the node closes', async () => {
  const { clock, logger, warning } = setUp('127.0.1.1')
  warning.watchOwnHost()
  const lookups: number[] = []
  for (const ms of [10_000, 19_999, 1, 39_999, 1]) {
    clock.advance(ms)
    await turn()
    lookups.push(own.lookups)
    if (lookups.length === 3) own.addresses = []
  }
  warning.close()
  expect([lookups, clock.pending, logger.lines]).toEqual([[1, 1, 2, 2, 3], 0, []])
})

it.each<[string, string | undefined, NodeOptions]>([
  ['does not listen', undefined, {}],
  ['is named after loopback', '127.0.0.1', { name: 'a@127.0.0.1' }],
  ['has chosen its address', '127.0.0.1', { listen: { host: '127.0.0.1' } }],
])('the own host is not checked if the node %s', (_, address, options) => {
  const { clock, warning } = setUp(address, options)
  warning.watchOwnHost()
  expect(clock.pending).toBe(0)
})

it("a peer's host is located again only after a failure, and overlapping checks warn once", async () => {
  const { logger, warning } = setUp('127.0.0.1', { name: 'a@127.0.0.1' })
  const locate = vi.mocked(locateHost).mockReset()
  locate.mockRejectedValueOnce(new Error('no answer')).mockResolvedValue('loopback')
  for (let i = 0; i < 3; i++) await warning.check(['b.invalid'])
  expect([locate.mock.calls.length, logger.lines]).toEqual([2, []])

  locate.mockResolvedValue('remote')
  await Promise.all([warning.check(['c.invalid']), warning.check(['d.invalid'])])
  await warning.check(['e.invalid'])
  expect([locate.mock.calls.length, logger.messages('warn')]).toEqual([4, [expect.stringContaining('c.invalid')]])
})
