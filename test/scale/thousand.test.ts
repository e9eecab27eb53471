/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { MAX_IN_FLIGHT, MAX_PER_SECOND } from '../../src/erlang/peers/dial.ts'
import { Network } from './simulation.ts'

/** The time limit, in simulated milliseconds. */
const TIME_LIMIT_MS = 600_000

/** Checks that every node is fully connected, and stayed within its rate and concurrency limits for connecting. */
function expectMeshed({ nodes }: Network): void {
  const lacking = nodes.filter(({ links }) => links !== nodes.length - 1).map(({ name, links }) => [name, links])
  expect(lacking).toEqual([])
  expect(Math.max(...nodes.map(({ mostUnderWay }) => mostUnderWay))).toBeLessThanOrEqual(MAX_IN_FLIGHT)
  const shortest = nodes.map(({ dials }) => {
    // Sliding window: compare each attempt with the one that is a full rate limit earlier.
    return dials.slice(MAX_PER_SECOND).reduce((least, at, i) => Math.min(least, at - (dials[i] as number)), 1000)
  })
  expect(Math.min(...shortest)).toBe(1000)
}

const linksOf = ({ nodes: { length } }: Network): number => (length * (length - 1)) / 2

describe('nodes that restart or disconnect simultaneously', () => {
  it.each([
    ['a thousand, each of which takes up to a second to start', 1000, 1000],
    ['three hundred that start within three seconds', 300, 3000],
    ['three hundred that start at the very same moment', 300, 0],
  ])(
    'mesh without a storm of dials: %s',
    async (_, size, spread) => {
      const network = new Network(size, { seed: 1, slow: 20 })
      network.start(spread)
      expect(await network.clock.run(TIME_LIMIT_MS)).toBe(true)
      expectMeshed(network)
      expect(network.attempts).toBeLessThan(3 * linksOf(network))
    },
    300_000,
  )

  it('reconnect without a connection storm: a hundred nodes after a brief network outage', async () => {
    const network = new Network(100, { seed: 2, slow: 20 })
    network.start(0)
    expect(await network.clock.run(TIME_LIMIT_MS)).toBe(true)
    const before = network.attempts
    network.cutAll()
    expect(await network.clock.run(2 * TIME_LIMIT_MS)).toBe(true)
    expectMeshed(network)
    expect(network.attempts - before).toBeLessThan(3 * linksOf(network))
  })
})
