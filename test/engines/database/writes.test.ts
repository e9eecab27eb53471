import { describe, expect, it, onTestFinished } from 'vitest'
import { LEASE_PREFIX, Op, type WriteStep } from '../../../src/engines/database/driver.ts'
import { toVersion } from '../../../src/engines/database/encoding.ts'
import { Writes } from '../../../src/engines/database/writes.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const BEGIN = [Op.begin, '']

/** Creates the writes of a store whose server gives each commit version 9, and `results` to the steps after the first. */
async function setUp({ results = [] as string[], isActorStore = false, keep = 'all' } = {}) {
  const cluster = await startCluster(1)
  onTestFinished(() => cluster.close())
  const [host] = cluster.nodes
  const name = isActorStore ? internalsOf(host!).actorStore : 'shop'
  const context = { host, name, clock: new FakeClock(), terms: {}, options: { keep } }
  const session = { context, signal: new AbortController().signal, predatesRewind: () => false }
  const feed = { follows: () => false, fences: new Map([[4, 'holder']]) }

  /** The operation and key of each step, for each commit. */
  const commits: string[][][] = []
  async function run(steps: readonly WriteStep[]): Promise<string[]> {
    commits.push(steps.map(({ op, key }) => [op, key]))
    return steps.map((_, i) => (i === 0 ? '9' : (results[i - 1] ?? '')))
  }
  return { commits, writes: new Writes(session as never, { run } as never, feed as never, {} as never) }
}

describe('a deletion', () => {
  it("ends the lease of its key's computation before any version check can fail, unlike a put", async () => {
    const { commits, writes } = await setUp()
    await writes.submit(
      [
        { kind: 'put', key: 'a', value: 1 },
        { kind: 'delete', key: 'b', expected: toVersion(3) },
      ],
      {},
    )
    expect(commits).toEqual([
      [BEGIN, [Op.delete, `${LEASE_PREFIX}b`], [Op.check, 'b'], [Op.put, 'a'], [Op.delete, 'b']],
    ])
  })

  it.for([
    { key: '\0internal', isActorStore: false },
    { key: 'Room:lobby', isActorStore: true },
  ])('has no lease to end for %j', async ({ key, isActorStore }) => {
    const { commits, writes } = await setUp({ isActorStore })
    await writes.submit([{ kind: 'delete', key }], {})
    expect(commits).toEqual([[BEGIN, [Op.delete, key]]])
  })

  it('reports whether the key had a value, and not whether it had a lease', async () => {
    const { writes } = await setUp({ results: ['1', '', '', '1'] })
    const deletions = ['a', 'b'].map((key) => ({ kind: 'delete', key }) as const)
    expect(await writes.submit(deletions, {})).toEqual({ version: toVersion(9), changed: [false, true] })
  })
})

describe('a conditional write', () => {
  const put = { kind: 'put', key: 'a', value: 1, expected: toVersion(3) } as const

  it.for([
    ['7', toVersion(7)],
    ['0', undefined],
  ] as const)('reports the current version if its check yields %s', async ([result, current]) => {
    const { writes } = await setUp({ results: [result] })
    await expect(writes.submit([put], {})).rejects.toMatchObject({ code: 'ERR_VERSION', key: 'a', current })
  })

  it("checks a fencing token against its holder's key first", async () => {
    const { commits, writes } = await setUp({ results: ['0'] })
    await expect(writes.submit([put], { fence: 4 })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    expect(commits).toEqual([[BEGIN, [Op.check, 'holder'], [Op.check, 'a'], [Op.put, 'a']]])
  })

  it('removes an expired row first if the node keeps no values', async () => {
    const { commits, writes } = await setUp({ keep: 'none' })
    await writes.submit([put], {})
    expect(commits).toEqual([
      [BEGIN, [Op.check, 'a'], [Op.delete, 'a']],
      [BEGIN, [Op.check, 'a'], [Op.put, 'a']],
    ])
  })
})
