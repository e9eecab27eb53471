/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { describeServer, POSTGRES, REDIS, REDIS_CLUSTER, readyStores } from '../engines/database/servers.ts'
import { blocksOf } from './pages.ts'

const recipes = [
  { kind: POSTGRES, tool: 'psql', dump: 'pg_dump --data-only "$DATABASE_URL"' },
  { kind: REDIS, tool: 'redis-cli', dump: 'redis-cli -u "$REDIS_URL" --scan' },
  { kind: REDIS_CLUSTER, tool: 'redis-cli', dump: 'redis-cli --cluster call "$ADDRESS" keys "*"' },
]

for (const { kind, tool, dump } of recipes) {
  describeServer<{ readonly url: string } & AsyncDisposable>(kind, 'the recipe for an unused store', (server) => {
    it('removes all of that store, and nothing of another', async () => {
      const { url } = server()
      const env = { PATH: process.env.PATH, DATABASE_URL: url, REDIS_URL: url, ADDRESS: new URL(url).host }
      const run = (command = 'exit 2') => execFileSync('sh', ['-c', command], { env, encoding: 'utf8' })
      const open = (name: string) => readyStores([kind.engine(url)], { name, lease: 30_000 })

      await using kept = await open('carts2')
      await kept.stores[0].put('ada', 1)
      {
        await using unused = await open('carts')
        await unused.stores[0].put('ada', 1, { ttl: 3_600_000 })
      }
      expect(run(dump)).toMatch(/carts\b/)

      run(blocksOf('docs/guarantees/databases.md').find(({ text }) => text.startsWith(tool))?.text)

      expect(run(dump)).not.toMatch(/carts\b/)
      expect(await kept.stores[0].get('ada')).toBe(1)
      await using reopened = await open('carts')
      expect(await reopened.stores[0].get('ada')).toBeUndefined()
    })
  })
}
