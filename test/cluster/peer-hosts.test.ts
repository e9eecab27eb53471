import { inspect } from 'node:util'
import { afterEach, expect, it, vi } from 'vitest'
import { resolveCluster } from '../../src/cluster/named-cluster.ts'
import { startNode } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'

afterEach(() => void vi.unstubAllEnvs())

it('TSUNAGI_PEERS fails the startup of a node that has no way to discover peers', async () => {
  vi.stubEnv('TSUNAGI_PEERS', '127.0.0.1')
  const options = { name: 'a@127.0.0.1', cookie: 'secret', epmd: false, listen: { host: '127.0.0.1' } } as const
  await expect(startNode(options)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'cluster' })
})

it.each([
  ['::1,127.0.0.1:4369', 'entry 2 has a port'],
  ['app@localhost', 'entry 1 is a node name'],
  ['localhost;localhost', 'entry 1 is not a host'],
  ['shop:hunter2@localhost:5432/shop,localhost', 'entry 1 is not a host'],
  ['postgres:/shop:a,hunter2,b@localhost/shop', 'entry 1 is not a host'],
  ["host=localhost password='a hunter2 b'", 'entry 1 is not a host'],
])('TSUNAGI_PEERS=%s fails startup, without showing a password', async (setting, mistake) => {
  vi.stubEnv('TSUNAGI_PEERS', setting)
  await using cluster = await Cluster.create()
  const error = await cluster.start('a', { cluster: 'shop' }).catch((error) => error)
  expect(error).toMatchObject({ code: 'ERR_INVALID_OPTION', message: expect.stringContaining(`PEERS: ${mistake}`) })
  expect(inspect(error)).not.toContain('hunter2')
})

it('an invalid peers option is rejected without its password', () => {
  expect(() => resolveCluster({ name: 'shop', peers: 'shop:a,hunter2@db' })).toThrow(/^cluster\.peers(?!.*hunter2)/)
})
