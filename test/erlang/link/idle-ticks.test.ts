/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Cluster } from '../../support/cluster.ts'

const NET_TICK_TIME_MS = 60_000
const INTERVAL_MS = NET_TICK_TIME_MS / 4
const TICK_BYTES = 4
const ROUNDS = 24

type Side = 'a' | 'b'

/** Two connected nodes, each with its own clock. */
async function connect(cluster: Cluster, tickTimeOfA = NET_TICK_TIME_MS) {
  const clocks = { a: new FakeClock(), b: new FakeClock() }
  const a = await cluster.start('a', { clock: clocks.a, mesh: false, netTickTime: tickTimeOfA })
  const b = await cluster.start('b', { clock: clocks.b, mesh: false })
  await a.connect(b.name)
  await Promise.all([a.ping(b.name), b.ping(a.name)])

  const total = (counter: 'bytesIn' | 'bytesOut' | 'messagesOut'): number =>
    [...a.links(), ...b.links()].reduce((sum, link) => sum + link[counter], 0)

  /** Advances these clocks at once, and waits until nothing is in transit. An endless echo would never get there. */
  async function advance(sides: readonly Side[], ms = INTERVAL_MS): Promise<void> {
    for (const side of sides) clocks[side].advance(ms)
    do await new Promise(setImmediate)
    while (total('bytesIn') !== total('bytesOut'))
  }

  await advance([])
  return { a, b, clocks, total, advance }
}

describe('an idle link', () => {
  /** The order in which the nodes' timers fire in a round. */
  const schedules: Record<string, (round: number) => Side[][]> = {
    together: () => [['a', 'b']],
    'in turn': () => [['a'], ['b']],
    'in a changing order': (round) => (round % 2 === 0 ? [['a'], ['b']] : [['b'], ['a']]),
  }

  async function countTicks(schedule: (round: number) => Side[][]): Promise<number> {
    await using cluster = await Cluster.create()
    const { a, b, total, advance } = await connect(cluster)
    const [bytes, messages] = [total('bytesOut'), total('messagesOut')]
    for (let round = 0; round < ROUNDS; round++) for (const sides of schedule(round)) await advance(sides)

    expect(a.nodes()).toEqual([b.name])
    expect(total('messagesOut')).toBe(messages)
    return (total('bytesOut') - bytes) / TICK_BYTES
  }

  it.each(Object.entries(schedules))(
    'carries at most one tick per node and interval if timers fire %s',
    async (_, schedule) => {
      expect(await countTicks(schedule)).toBeLessThanOrEqual(2 * (ROUNDS - 1))
    },
  )

  it('survives the shorter tick time of a peer, whose every other tick is answered', async () => {
    await using cluster = await Cluster.create()
    const { a, b, total, advance } = await connect(cluster, NET_TICK_TIME_MS / 60)
    const bytes = total('bytesOut')
    for (let round = 0; round <= ROUNDS; round++) await advance(['a'], INTERVAL_MS / 60)

    expect(a.nodes()).toEqual([b.name])
    expect((total('bytesOut') - bytes) / TICK_BYTES).toBe(ROUNDS + ROUNDS / 2)
  })

  it.each(Object.entries(schedules))(
    'to a dead peer closes within five intervals if timers fire %s',
    async (_, schedule) => {
      await using cluster = await Cluster.create()
      const { a, clocks, advance } = await connect(cluster)
      for (let round = 0; round < ROUNDS; round++) for (const sides of schedule(round)) await advance(sides)

      // This loop never yields, so the peer can neither tick nor answer.
      let intervals = 0
      for (; a.nodes().length > 0 && intervals < ROUNDS; intervals++) clocks.a.advance(INTERVAL_MS)
      expect(intervals).toBeLessThanOrEqual(5)
    },
  )
})
