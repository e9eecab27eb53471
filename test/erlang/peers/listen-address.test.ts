/**
 * @module-tag isolated
 * @module-tag slow
 */

import { setImmediate as turn } from 'node:timers/promises'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { chooseAddresses, LoopbackWarning } from '../../../src/erlang/peers/listen-address.ts'
import { type NodeOptions, resolveNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import { ownAddress } from '../../../src/erlang/peers/own-address.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeWithNetwork } from '../../support/system.ts'
import { LogBook } from '../process/network.ts'

// Real interfaces and routes are covered by test/cluster/debian-hosts.test.ts.
const records = vi.hoisted(() => new Map<string, string>())

vi.mock('node:dns/promises', () => ({
  async lookup(host: string, options?: { all: true }) {
    const address = /^\d/.test(host) ? host : records.get(host)
    if (address === undefined) throw Object.assign(new Error(host), { code: 'ENOTFOUND' })
    return options?.all ? [{ address }] : { address }
  },
}))
vi.mock('node:os', async (importOriginal) => ({
  ...(await importOriginal<object>()),
  hostname: () => 'web1',
}))

beforeEach(() => records.clear())

describe('a node without a name', () => {
  it("uses localhost if the machine's name does not resolve", async () => {
    const chosen = await chooseAddresses(resolveNodeOptions({}))
    expect(chosen).toMatchObject({ name: { host: 'localhost' }, addresses: ['localhost'] })
  })

  it('stays on loopback if all its peers are there', async () => {
    records.set('web1', '127.0.1.1').set('alias', '127.0.0.1')
    const chosen = await chooseAddresses(resolveNodeOptions({ connectTo: ['a@web1', 'b@alias'] }))
    expect(chosen).toMatchObject({ name: { host: 'web1' }, addresses: ['127.0.1.1'] })
    expect(await ownAddress(['alias', '127.0.0.1'])).toBe('127.0.0.1')
  })

  describeWithNetwork(() => {
    it.each<NodeOptions>([
      { connectTo: 'app@web2.test' },
      { syncNodes: { optional: ['app@web2.test'], timeout: 1 } },
      { connectTo: 'app@web2.test', listen: { host: '0.0.0.0' } },
    ])('takes a long name at which a remote peer can reach it, with %j', async (options) => {
      // Only a route is looked up, and nothing is sent.
      records.set('web2.test', '198.51.100.7')
      const { name } = await chooseAddresses(resolveNodeOptions(options))
      expect(name.host).toBe(await ownAddress(['web2.test']))
    })
  })

  it('keeps a short name if one of its remote peers has one', () => {
    expect(resolveNodeOptions({ connectTo: ['a@web2', 'b@web3.test'] }).name.host).toBe('web1')
  })
})

describe('a node with a fixed name', () => {
  async function start(given: NodeOptions) {
    const logger = new LogBook()
    const options = resolveNodeOptions({ ...given, logger })
    const { addresses } = await chooseAddresses(options)
    const warning = new LoopbackWarning(options, addresses[0])
    await Promise.all([warning.check(options.peerHosts), warning.check(options.peerHosts)])
    return { addresses, warnings: logger.messages('warn') }
  }

  it.each<NodeOptions>([{ connectTo: 'b@web2' }, { syncNodes: { optional: ['b@web2'], timeout: 1 } }])(
    'stays on loopback and warns once, with %j',
    async (peers) => {
      records.set('web1', '127.0.1.1')
      expect(await start({ sname: 'a', ...peers })).toEqual({
        addresses: ['127.0.1.1'],
        warnings: [expect.stringMatching(/a@web1 listens only on loopback.*web2.*\/etc\/hosts.*listen\.host/)],
      })
    },
  )

  it('does not warn about peers on the same machine', async () => {
    records.set('web1', '127.0.1.1')
    expect((await start({ sname: 'a', connectTo: ['b@web1', 'c@localhost'] })).warnings).toEqual([])
  })

  it('does not start if the name has no address', async () => {
    await expect(start({ sname: 'a' })).rejects.toThrow('add it to /etc/hosts')
  })
})

it('a node that dials nobody warns once, when its own host no longer resolves to loopback', async () => {
  await using cluster = await Cluster.create()
  const clock = new FakeClock()
  records.set('hub.local', '127.0.0.1')
  await cluster.start('hub', { name: 'hub@hub.local', clock, epmd: false, listen: { port: 0 } })
  const warningsAfterAMinute = async (): Promise<unknown[]> => {
    clock.advance(60_000)
    await turn()
    return cluster.lines('warn', 'docs/operate/devices.md')
  }
  expect(await warningsAfterAMinute()).toEqual([])

  // This is not a loopback address, but cannot lead to another machine.
  records.set('hub.local', '0.0.0.0')
  expect(await warningsAfterAMinute()).toHaveLength(1)
  expect(await warningsAfterAMinute()).toHaveLength(1)
})
