/**
 * Disrupts each statement of each write in turn, and compares the outcome that the caller sees with the data.
 *
 * `TSUNAGI_TEST_CLIENTS` names a project whose `postgres` and `ioredis` packages are used instead of ours.
 *
 * @module-tag long
 */
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { afterAll, expect, it, vi } from 'vitest'
import { redis } from '../../../src/engines/database/redis/index.ts'
import type { Store } from '../../../src/store/index.ts'
import type { RedisServer } from '../../support/redis-server.ts'
import { describeServer, POSTGRES, REDIS, readyStores } from './servers.ts'
import { DELAY_MS, type StatementFault, StatementProxy } from './statement-proxy.ts'

const project = process.env.TSUNAGI_TEST_CLIENTS
if (project !== undefined) {
  const load = createRequire(join(project, 'package.json'))
  const loadPostgres = vi.fn(() => load('postgres'))
  const loadRedis = vi.fn(() => ({ Redis: load('ioredis').Redis }))
  vi.doMock('postgres', loadPostgres)
  vi.doMock('ioredis', loadRedis)
  afterAll(() => {
    expect(loadPostgres).toHaveBeenCalled()
    expect(loadRedis).toHaveBeenCalled()
  })
}

type Options = { readonly timeout: number }

/** Each key starts at 1. A write that ran twice would leave another value, or return another result. */
const WRITES: Record<string, { run(store: Store, key: string, options: Options): Promise<unknown>; leaves: unknown }> =
  {
    put: { run: (store, key, options) => store.put(key, 2, options), leaves: 2 },
    increment: {
      run: async (store, key, options) => expect(await store.increment(key, 1, options)).toBe(2),
      leaves: 2,
    },
    delete: {
      run: async (store, key, options) => expect(await store.delete(key, options)).toBe(true),
      leaves: undefined,
    },
    'conditional put': {
      async run(store, key, options) {
        const entry = await store.getEntry(key, { consistent: 'strict', ...options })
        await store.put(key, 2, { expected: entry?.version ?? 'absent', ...options })
      },
      leaves: 2,
    },
  }

const BOTH = ['before', 'after'] as const
const NETWORK_FAULTS: StatementFault[] = [
  ...BOTH.flatMap((when) => (['cut', 'delay'] as const).map((action) => ({ when, action }))),
  { when: 'before', action: 'late' },
]
const fail = (when: StatementFault['when'], error: string): StatementFault => ({ when, action: 'fail', error })

/** Errors that a write must outlast, and errors that may end it. */
const ERRORS = {
  PostgreSQL: {
    temporary: [
      ...BOTH.flatMap((when) => ['XX000', '57014'].map((code) => fail(when, code))),
      fail('before', '55P03'),
      { ...fail('after', '53200'), only: /\bcall / },
    ],
    permanent: [fail('before', '42501')],
  },
  Redis: {
    temporary: [fail('before', 'READONLY replica')],
    permanent: [
      fail('before', 'NOPERM denied'),
      ...BOTH.map((when) => fail(when, 'ERR upstream failure')),
      fail('after', 'WRONGTYPE wrong kind of value script: 0a, on @user_script:9.'),
    ],
  },
}

const SETUPS = [
  { keep: 'none', query: '' },
  { keep: 'all', query: '' },
] as const

for (const [kind, errors, setups] of [
  [POSTGRES, ERRORS.PostgreSQL, [...SETUPS, { keep: 'all', query: '?statement_timeout=60s' }]],
  [REDIS, ERRORS.Redis, SETUPS],
] as const) {
  describeServer(kind, 'the outcome of a write', (server) => {
    const cases = setups.flatMap((setup) =>
      Object.entries(WRITES).map(([name, write]) => ({ name, ...write, ...setup })),
    )

    it.for(cases)(
      'is true for $name under every fault, with keep $keep $query',
      async ({ run, leaves, keep, query }) => {
        await using proxy = await StatementProxy.to(server().url + query)
        const options = { keep, heartbeat: 100_000, lease: 600_000 }
        await using nodes = await readyStores([kind.engine(proxy.url), kind.engine(server().url)], options)
        const [writer, observer] = nodes.stores
        const wrong: string[] = []
        const seen = new Set<string>()

        for (const fault of [...NETWORK_FAULTS, ...errors.temporary, ...errors.permanent]) {
          const mayFail = fault.action === 'delay' || errors.permanent.includes(fault)
          const timeout = fault.action === 'delay' ? DELAY_MS / 2 : 60_000

          for (let [index, hasStruck] = [0, true]; hasStruck; index++) {
            const key = `statement ${index}: ${Object.values(fault).join(' ')}`
            await writer.put(key, 1)

            proxy.arm(fault, index)
            const outcome = await run(writer, key, { timeout }).then(
              () => 'acknowledged',
              (error) => `${error.code ?? error}`,
            )
            hasStruck = await proxy.disarm()
            // Commits are ordered, so the write has now had every chance to take effect.
            await writer.put('barrier', 1)

            const value = await observer.get(key, { consistent: 'strict' })
            const failures = mayFail ? { ERR_STORE_REFUSED: [1], ERR_TIMEOUT: [1, leaves] } : {}
            const allowed: Record<string, unknown[] | undefined> = { acknowledged: [leaves], ...failures }
            if (!allowed[outcome]?.includes(value)) wrong.push(`${key}: ${outcome}, and the value is ${value}`)
            if (hasStruck) seen.add(outcome)
          }
        }
        expect(wrong).toEqual([])
        expect([...seen].sort()).toEqual(['ERR_STORE_REFUSED', 'ERR_TIMEOUT', 'acknowledged'])
      },
    )
  })
}

describeServer(REDIS, 'a script that fails halfway', (server) => {
  it('is not reported as refused, and is not run again', async () => {
    await using nodes = await readyStores([redis(server().url)], { heartbeat: 100_000, lease: 600_000 })
    const [store] = nodes.stores
    await (server() as RedisServer).command('set', `tsunagi:{${store.name}}:expiries`, 'not a sorted set')

    const outcomes = await Promise.allSettled([store.increment('n'), store.put('k', 1, { ttl: 60_000 })])
    expect(outcomes).toMatchObject([{ reason: { code: 'ERR_TIMEOUT' } }, { reason: { code: 'ERR_TIMEOUT' } }])
    expect(await store.get('n')).toBe(1)
  })
})
