import { expect, it, vi } from 'vitest'
import { checkServer } from '../../../../src/engines/database/redis/server-checks.ts'

const SAFE = { redis_version: '7.0.0', run_id: 'abc', maxmemory: '0', maxmemory_policy: 'noeviction', aof_enabled: '1' }

/** Checks a server whose `INFO` has these fields, and resolves with what is reported about it. */
async function check(fields: Record<string, string>, appendFsync = 'always'): Promise<string[]> {
  const info = Object.entries({ ...SAFE, ...fields }).map(([name, value]) => `${name}:${value}\r\n`)
  const client = { call: async (command: string) => (command === 'info' ? info.join('') : [appendFsync]) }
  const reports: string[] = []
  const context = {
    warn: (message: string) => reports.push(message),
    hazard: ({ kind }: { kind: string }) => reports.push(kind),
    clearHazard: vi.fn(),
  }
  expect(await checkServer(client as never, context as never)).toMatchObject({ runId: 'abc' })
  return reports
}

it.each<Record<string, string>>([
  { redis_version: '6.2.0' },
  { sentinel_masters: '1' },
  { maxmemory: '100', maxmemory_policy: 'allkeys-lru' },
])('refuses a server with %j', async (fields) => {
  await expect(check(fields)).rejects.toMatchObject({ code: 'ERR_STORE_REFUSED' })
})

it.each<Record<string, string>>([{ role: 'slave' }, { loading: '1' }])(
  'fails without a refusal for %j, because that can pass',
  async (fields) => {
    await expect(check(fields)).rejects.not.toHaveProperty('code')
  },
)

it('reports only the settings that can lose data', async () => {
  expect(await check({ redis_version: '10.0.0', maxmemory: '100', maxmemory_policy: 'volatile-lru' })).toEqual([])
  expect(await check({ maxmemory_policy: 'allkeys-lru' })).toEqual(['store-evictable'])
  expect(await check({ aof_enabled: '0' })).toEqual([expect.stringMatching(/^appendonly is off/)])
  expect(await check({}, 'everysec')).toEqual([expect.stringMatching(/^appendfsync is not always/)])
})
