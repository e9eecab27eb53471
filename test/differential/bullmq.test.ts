/** @module-tag long */
// Runs the same random operations through BullMQ on a real Redis and on Tsunagi, and compares every result, error,
// event and final state. `TSUNAGI_DIFFERENTIAL_OPS` sets the number of operations, and `TSUNAGI_SEED` the seed.
// `bullmq/differences.ts` lists the deliberate differences.
import fc from 'fast-check'
import { afterEach, expect, it, vi } from 'vitest'
import { seed } from '../support/seed.ts'
import { describeTools } from '../support/tools.ts'
import { script, type Tally } from './bullmq/command.ts'
import { skipIdsAfterFailover } from './bullmq/differences.ts'
import { flag, oneOf } from './bullmq/inputs.ts'
import { managing } from './bullmq/managing.ts'
import { Pair, type Step } from './bullmq/pair.ts'
import { producing } from './bullmq/producing.ts'
import { Servers } from './bullmq/servers.ts'
import { working } from './bullmq/working.ts'

const OPERATIONS = Number(process.env.TSUNAGI_DIFFERENTIAL_OPS ?? 3_000)
const MAX_COMMANDS = 400

// The queues follow the faked date, while the nodes keep their real clocks for heartbeats and leases.
vi.mock(import('../../src/adapters/bullmq/queues/queues.ts'), async (original) => {
  const real = await original()
  class Queues extends real.Queues {
    override readonly now = (): number => Date.now()
  }
  return { ...real, Queues }
})

const command = fc.oneof(
  ...producing,
  ...working,
  ...managing,
  script('advance', 20, { hours: oneOf<number>(1, 1, 2) }, (pair, _, { hours }) => pair.advance(hours)),
  script('compare state', 4, {}, (pair) => pair.compareState()),
  script(
    'failover',
    2,
    { how: oneOf<'leave' | 'close'>('leave', 'close'), isBusy: flag },
    async (pair, queue, { how, isBusy }) => {
      // A worker may keep making requests while the node goes down. None of them may be lost or applied twice.
      const work: Step = async (scene) => isBusy && scene.runWorker(0, async () => 'done')
      await pair.compareInTurn(queue, work, () => pair.servers.failOver(how))

      for (const i of [0, 1] as const) {
        await skipIdsAfterFailover(pair.servers.redis, pair.redis.scenes[i], pair.tsunagi.scenes[i])
      }
      await pair.compareState()
    },
  ),
)

describeTools('BullMQ on Tsunagi', ['redis-server'], () => {
  afterEach(() => void vi.useRealTimers())

  it('behaves as it does on Redis', { timeout: 300_000 + OPERATIONS * 50 }, async () => {
    await using servers = await Servers.start()
    vi.useFakeTimers({ toFake: ['Date'] })
    const tally: Tally = { operations: 0 }
    let runs = 0

    const commands = fc.commands([command], { maxCommands: MAX_COMMANDS, size: 'max' })
    const property = fc.asyncProperty(
      oneOf<string>('bull', 'shop:production', '{shop}'),
      commands,
      async (prefix, all) => {
        await using pair = await Pair.open(servers, `${prefix}${++runs}`)
        await fc.asyncModelRun(() => ({ model: tally, real: pair }), all)
        await pair.compareState()
      },
    )
    for (let round = 0; tally.operations < OPERATIONS; round++) {
      await fc.assert(property, {
        seed: seed + round * 7_919,
        numRuns: 1,
        unbiased: true,
      })
    }

    expect(servers.cluster.lines('error', '')).toEqual([])
    process.stdout.write(`BullMQ: ${tally.operations} operations, ${runs} runs, ${servers.failovers} failovers\n`)
  })
})
