import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { LEASE_PREFIX, Op, type WriteStep } from '../../../src/engines/database/driver.ts'
import { toVersion } from '../../../src/engines/database/encoding.ts'
import { Writes } from '../../../src/engines/database/writes.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { ROLE_PREFIX } from '../../../src/store/engine/role-rules.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const BEGIN = [Op.begin, '']

/** Creates the writes of a store whose server gives each commit version 9, and `results` to the steps after the first. */
async function setUp({ results = [] as string[], isActorStore = false, keep = 'all' } = {}) {
  const cluster = await startCluster(1)
  onTestFinished(() => cluster.close())
  const [host] = cluster.nodes
  const name = isActorStore ? internalsOf(host!).actorStore : 'shop'
  const clock = new FakeClock()
  const context = { host, name, clock, terms: {}, options: { keep, lease: 5000 } }
  const session = {
    context,
    signal: new AbortController().signal,
    pool: { driver: {} },
    predatesRewind: (): boolean => false,
  }
  const feed = {
    follows: (_key: string): boolean => false,
    fences: new Map([[4, 'holder']]),
    catchUp: vi.fn(async () => {}),
    whileLoading: (_: unknown, wait: () => unknown) => wait(),
  }
  const reads = { get: async () => undefined }

  /** The operation and key of each step, for each commit. */
  const commits: string[][][] = []
  async function run(steps: readonly WriteStep[]): Promise<string[]> {
    commits.push(steps.map(({ op, key }) => [op, key]))
    return steps.map((_, i) => (i === 0 ? '9' : (results[i - 1] ?? '')))
  }
  const server = { run }
  return {
    host: host!,
    server,
    clock,
    commits,
    feed,
    session,
    writes: new Writes(session as never, server as never, feed as never, reads as never),
  }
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

describe('a write', () => {
  const put = { kind: 'put', key: 'a', value: 1 } as const

  it('checks its guard, and sets the lifetime of an owned key in a step of its own', async () => {
    const { commits, writes } = await setUp()
    await writes.submit([{ ...put, expected: toVersion(3), keepsOwner: true }], {}, { op: Op.check, key: 'guard' })
    expect(commits).toEqual([[BEGIN, [Op.check, 'guard'], [Op.check, 'a'], [Op.keepValue, 'a'], [Op.keepExpiry, 'a']]])
  })

  it('looks for an unknown fencing token in the change log, and is not sent if the token is not there', async () => {
    const { commits, feed, writes } = await setUp()
    feed.catchUp.mockImplementation(async () => void feed.fences.set(5, 'new holder'))
    await writes.submit([put], { fence: 5 })
    await expect(writes.submit([put], { fence: 6 })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
    expect(commits).toEqual([[BEGIN, [Op.check, 'new holder'], [Op.put, 'a']]])
  })

  it('waits for its followed keys to be read back, with what remains of its timeout', async () => {
    const { clock, feed, writes } = await setUp()
    feed.follows = (key) => key !== 'b'
    feed.catchUp.mockReturnValue(new Promise(() => {}))
    const outcome = writes.submit([put, { ...put, key: 'b' }], { timeout: 100 }).catch(({ code }) => code)
    clock.advance(40)
    await setImmediate()
    clock.advance(59)
    expect([feed.catchUp.mock.calls, clock.pending]).toEqual([[[9, ['a']]], 1])
    clock.advance(1)
    expect([clock.pending, await outcome]).toEqual([0, 'ERR_TIMEOUT'])
  })

  it.for([true, false])('fails if a rewind has lost it (followed: %s)', async (isFollowed) => {
    const { feed, session, writes } = await setUp()
    feed.follows = () => isFollowed
    session.predatesRewind = () => true
    await expect(writes.submit([put], {})).rejects.toThrow('may have been lost')
  })

  it('removes no expired row first if it expects no version, or its key is internal', async () => {
    const { commits, writes } = await setUp({ keep: 'none' })
    await writes.submit([{ ...put, expected: 'absent' }], {})
    await writes.submit([{ ...put, key: '\0internal', expected: toVersion(3) }], {})
    expect(commits).toHaveLength(2)
  })
})

it.for([
  [['5:1000'], {}, { value: 5, expiresAt: 1000 }],
  [['5:'], { keepsExpiry: true }, { value: 5, expiresAt: undefined }],
  [['5:1000'], { ttl: 10 }, { value: 5, expiresAt: 1000 }],
  [['3', '', '', '10', '', '6:2000'], { keepsExpiry: true, ttl: 10 }, { value: 6, expiresAt: 2000 }],
  [[''], {}, undefined],
] as const)('an increment reads its counter from the results %j', async ([results, options, counter]) => {
  const { writes } = await setUp({ results: [...results] })
  expect(await writes.incrementWithExpiry('a', 1, options)).toEqual(counter)
})

describe('the report of failing writes', () => {
  const put = { kind: 'put', key: 'a', value: 1 } as const
  const storingNothing = [
    { kind: 'delete', key: 'a' },
    { ...put, ephemeral: true },
    { ...put, key: `${ROLE_PREFIX}a` },
  ] as const

  it('counts only the writes that store data, and ends only when one of them does', async () => {
    const results: string[] = []
    const { host, server, writes } = await setUp({ results })
    const [failed, cleared] = [vi.spyOn(host.conditions, 'reportFailure'), vi.spyOn(host.conditions, 'clear')]
    const endings = () => cleared.mock.calls.filter(([kind]) => kind === 'failing-writes').length
    for (const write of [...storingNothing, put]) {
      vi.spyOn(server, 'run').mockRejectedValueOnce(new StoreError('ERR_STORE_REFUSED', 'full'))
      await writes.submit([write], {}).catch(() => {})
      expect(failed).toHaveBeenCalledTimes(write === put ? 1 : 0)
    }

    for (const write of storingNothing) await writes.submit([write], {})
    results.push('7')
    await writes.submit([{ ...put, expected: 'absent' }], {}).catch(() => {})
    expect(endings()).toBe(0)
    results.pop()
    expect([(await writes.submit([{ ...put, expected: 'absent' }], {})).changed, endings()]).toEqual([[true], 1])
  })
})
