import { describe, expect, it } from 'vitest'
import { TsunagiError } from '../../src/base/errors.ts'
import { EpmdError } from '../../src/erlang/epmd/client.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { Cluster } from '../support/cluster.ts'

const refused = new EpmdError('ERR_EPMD_UNREACHABLE', 'no node answers on 127.0.0.1', { host: '127.0.0.1', port: 1 })
const silent = new TsunagiError('ERR_TIMEOUT', 'the EPMD at 127.0.0.1 did not reply within 4000 ms')

describe.each([
  ['the only host', (error: Error) => Promise.reject(error)],
  ['one of several hosts', async (error: Error) => ({ nodes: [], errors: [error] })],
])('discovery warns about %s', (_, fail) => {
  /** Returns a function that runs one lookup, lets time pass, and returns all warnings so far. */
  async function startDiscovery(cluster: Cluster) {
    const clock = new FakeClock()
    const node = await cluster.start('a', { clock, epmd: false, listen: false })
    let failure: Error | undefined
    const strategy = { name: 'hosts', discover: async () => (failure ? fail(failure) : []) }
    const topology = node.topology('app', { strategy, interval: Number.POSITIVE_INFINITY })
    await topology.refresh()

    return async (error: Error | undefined, ms: number) => {
      failure = error
      await topology.refresh().catch(() => {})
      clock.advance(ms)
      return cluster.lines('warn', 'topology app')
    }
  }

  it.each([refused, silent])('only if $code outlasts a deploy', async (error) => {
    await using cluster = await Cluster.create()
    const stay = await startDiscovery(cluster)

    expect(await stay(error, 40_000)).toEqual([])
    expect(await stay(undefined, 60_000)).toEqual([])
    expect(await stay(error, 40_000)).toEqual([])
    expect(await stay(error, 20_000)).toEqual([expect.stringContaining(error.message)])
    expect(await stay(error, 60_000)).toHaveLength(1)
  })

  it('although its errors alternate', async () => {
    await using cluster = await Cluster.create()
    const stay = await startDiscovery(cluster)

    for (const error of [refused, silent]) expect(await stay(error, 20_000)).toEqual([])
    expect(await stay(refused, 20_000)).toEqual([expect.stringContaining(refused.message)])
  })
})
