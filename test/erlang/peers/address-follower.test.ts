/**
 * @module-tag isolated
 * @module-tag slow
 */
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { AddressFollower } from '../../../src/erlang/peers/address-follower.ts'
import { type NodeOptions, resolveNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { LogBook } from '../process/network.ts'

// Real interfaces and sockets are covered by test/docs/devices-page.test.ts.
const machine = vi.hoisted(() => ({ device: '', address: '', resolved: '', isUp: true }))
vi.mock('node:dns/promises', () => ({ lookup: async () => [{ address: machine.resolved, family: 4 }] }))
vi.mock('node:os', async (original) => ({
  ...(await original<object>()),
  networkInterfaces: () => (machine.isUp ? { [machine.device]: [{ ...machine, cidr: `${machine.address}/24` }] } : {}),
}))
vi.mock('../../../src/erlang/epmd/listener.ts', () => ({
  isAssigned: async (host: string) => host === machine.address,
}))

const FIRST = '127.9.0.2'
const at = (address: string) => ({ device: 'eth0', address, resolved: address, isUp: true })

function start(given: NodeOptions = {}) {
  Object.assign(machine, at(FIRST))
  const [clock, logger, open] = [new FakeClock(), new LogBook(), new Set<string>()]
  const options = resolveNodeOptions({ name: 'a@device.local', clock, logger, ...given })
  const follower = new AddressFollower(options, FIRST, async (host) => {
    open.add(host)
    const close = async () => void open.delete(host)
    return { host, port: 1, close, [Symbol.asyncDispose]: close }
  })
  onTestFinished(() => follower.close())

  const change = async (state: Partial<typeof machine>): Promise<string[]> => {
    await turn()
    Object.assign(machine, state)
    clock.advance(30_000)
    await turn()
    return [...open]
  }
  return { follower, open, change, warnings: () => logger.messages('warn') }
}

it('a node follows its name from address to address, and leaves no listener behind', async () => {
  const { follower, open, change, warnings } = start()
  expect(await change(at('127.9.0.3'))).toEqual(['127.9.0.3'])
  expect(await change(at(FIRST))).toEqual([])
  expect(await change(at('127.9.0.4'))).toEqual(['127.9.0.4'])
  expect(follower.address).toBe('127.9.0.4')
  await follower.close()
  expect([...open, ...warnings()]).toEqual([])
})

it.each<[string, Partial<typeof machine>, NodeOptions]>([
  ['another subnet', at('127.9.1.3'), {}],
  ['another interface', { device: 'wlan0' }, {}],
  ['a name that has not followed', { resolved: FIRST }, {}],
  ['an explicit listen.host', {}, { listen: { host: FIRST } }],
  ['an address in its name', {}, { name: `a@${FIRST}` }],
])('a node stays where it is and warns once, with %s', async (_, state, options) => {
  const { change, warnings } = start(options)
  await change({ ...at('127.9.0.3'), ...state })
  expect(await change({})).toEqual([])
  expect(warnings()).toEqual([expect.stringContaining(`no longer has the address ${FIRST}`)])
})

it('a link that is down has not lost its address', async () => {
  const { change, warnings } = start()
  expect([...(await change({ isUp: false })), ...warnings()]).toEqual([])
})
