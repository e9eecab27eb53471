import { inspect } from 'node:util'
import { afterEach, expect, it, vi } from 'vitest'
import { resolveCluster } from '../../src/cluster/named-cluster.ts'
import { Cluster } from '../support/cluster.ts'

afterEach(() => void vi.unstubAllEnvs())

it.each([
  ['web1:4369,web2,app@web3,::1', ['web2', '::1'], 'entry 1 has a port, entry 3 is a node name'],
  ['web1;web2', [], 'entry 1 is not a host'],
  ['shop:hunter2@db:5432/shop,web1', ['web1'], 'entry 1 is not a host'],
  ['postgres:/shop:a,hunter2,b@db/shop', [], 'entries 1 to 3 are not hosts'],
  ["host=db password='a hunter2 b'", [], 'entries 1 to 5 are not hosts'],
])('TSUNAGI_PEERS=%s keeps the valid hosts, and no password', (setting, peers, mistakes) => {
  vi.stubEnv('TSUNAGI_PEERS', setting)
  const cluster = resolveCluster('shop')
  expect(cluster).toMatchObject({ peers, warning: expect.stringContaining(mistakes) })
  expect(inspect(cluster)).not.toContain('hunter2')
})

it('an invalid peers option is rejected without its password', () => {
  expect(() => resolveCluster({ name: 'shop', peers: 'shop:a,hunter2@db' })).toThrow(/^cluster\.peers(?!.*hunter2)/)
})

it('a node warns about invalid entries as it starts', async () => {
  vi.stubEnv('TSUNAGI_PEERS', '127.0.0.1,127.0.0.1:4369')
  await using cluster = await Cluster.create()
  await cluster.start('a', { cluster: 'shop' })
  expect(cluster.lines('warn', 'invalid entries in TSUNAGI_PEERS')).toHaveLength(1)
})
