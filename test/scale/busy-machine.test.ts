/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { Network } from './simulation.ts'

describe('a hundred nodes that start at once on a busy machine', () => {
  const links = (100 * 99) / 2

  const started = async (cost: number): Promise<{ readonly network: Network; readonly timeouts: number }> => {
    const network = new Network(100, { seed: 1, slow: 5, cost })
    network.start(3000)
    // The minimum work for all connections: two sequential steps each.
    await network.clock.run(1.5 * 2 * cost * links)
    expect(network.nodes.filter((node) => node.links !== 99).map(({ name }) => name)).toEqual([])
    const failures = network.nodes.flatMap((node) => node.failures)
    return { network, timeouts: failures.filter((code) => code === 'ERR_CONNECT_TIMEOUT').length }
  }

  it('form a mesh without timeouts, with barely more attempts than connections', async () => {
    const { network, timeouts } = await started(15)
    expect(timeouts).toBe(0)
    expect(network.attempts).toBeLessThan(1.2 * links)
  })

  it('adapt after the first timeouts when handshakes are even slower', async () => {
    const { network, timeouts } = await started(20)
    expect(timeouts).toBeLessThan(0.2 * links)
    expect(network.attempts).toBeLessThan(1.3 * links)
  })
})
