import { expect, it } from 'vitest'
import { EpmdError } from '../../src/epmd/client.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { Cluster } from '../node/cluster.ts'

const down = new EpmdError('ERR_EPMD_UNREACHABLE', 'no node answers on 127.0.0.1', { host: '127.0.0.1', port: 1 })

it.each([
  ['the only host', () => Promise.reject(down)],
  ['one of several hosts', async () => ({ nodes: [], errors: [down] })],
])('warns that %s has no EPMD only if that outlasts a deploy', async (_, fail) => {
  await using cluster = await Cluster.create()
  const clock = new FakeClock()
  const node = await cluster.start('a', { clock, epmd: false, listen: false })
  let isDown = false
  const strategy = { name: 'hosts', discover: async () => (isDown ? fail() : []) }
  const topology = node.topology('app', { strategy, interval: Number.POSITIVE_INFINITY })
  const stay = async (state: 'up' | 'down', ms: number): Promise<string[]> => {
    isDown = state === 'down'
    await topology.refresh().catch(() => {})
    clock.advance(ms)
    return cluster.lines('warn', down.message)
  }

  await stay('up', 0)
  expect(await stay('down', 10_000)).toEqual([])
  expect(await stay('up', 30_000)).toEqual([])
  expect(await stay('down', 30_000)).toHaveLength(1)
  expect(await stay('down', 30_000)).toHaveLength(1)
})
