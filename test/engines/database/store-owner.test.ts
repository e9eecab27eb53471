/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Home, runCommand } from '../../cli/support.ts'
import { read } from '../../docs/pages.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeServer, POSTGRES, REDIS } from './servers.ts'

const WAIT = { timeout: 60_000 }
const refusal = (text: string) => ({ code: 'ERR_STORE_REFUSED', message: expect.stringContaining(text) })

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'the cluster that a store belongs to', (server) => {
    let started = 0
    const open = async (nodes: Cluster, cluster: string | undefined, name: string) => {
      const node = await nodes.start(`node${++started}`, { stores: server().url, ...(cluster && { cluster }) })
      return node.store({ name })
    }

    it('is the first one with a name, and keeps the data from all others', async () => {
      await using nodes = await Cluster.create()
      const unnamed = await open(nodes, undefined, 'users')
      await unnamed.put('ada', 1, WAIT)
      await unnamed.close()
      const shop = await open(nodes, 'shop', 'users')
      await shop.ready(WAIT)
      expect([...shop.keys()]).toEqual(['ada'])
      await shop.clear()
      await shop.put('grace', 2)
      await shop.close()

      for (const other of ['blog', undefined]) {
        const store = await open(nodes, other, 'users')
        for (const call of [() => store.ready(WAIT), () => store.take('grace'), () => store.put('grace', 3)]) {
          await expect(call()).rejects.toMatchObject(refusal('belongs to the cluster shop'))
        }
      }
      expect(await (await open(nodes, 'shop', 'users')).get('grace', WAIT)).toBe(2)
    })

    it('is only one of the clusters that open a new store at once', async () => {
      await using nodes = await Cluster.create()
      const all = await Promise.all(
        ['a', 'b', 'c'].map((name) => nodes.start(name, { cluster: name, stores: server().url })),
      )
      const outcomes = await Promise.allSettled(all.map((node) => node.store({ name: 'race' }).put(node.name, 1, WAIT)))
      expect(outcomes.filter(({ status }) => status === 'fulfilled')).toHaveLength(1)
    })

    it("changes with the manual's command", async () => {
      await using nodes = await Cluster.create()
      const before = await open(nodes, 'old', 'carts')
      await before.put('ada', 1, WAIT)
      await before.close()

      const blocks = read('docs/clusters/several-applications.md')
        .split('```sh\n')
        .map((it) => it.split('```')[0] ?? '')
      const command = blocks.find((it) => it.startsWith(kind === POSTGRES ? 'psql' : 'redis-cli')) as string
      const env = { PATH: process.env.PATH, DATABASE_URL: server().url, REDIS_URL: server().url }
      execFileSync('sh', ['-c', command], { env })

      expect(await (await open(nodes, 'new', 'carts')).get('ada', WAIT)).toBe(1)
      await expect((await open(nodes, 'old', 'carts')).ready(WAIT)).rejects.toMatchObject(refusal('cluster new'))
    })

    it('does not restrict the command line, and is not part of an export', { tags: ['build'] }, async () => {
      using home = new Home()
      await using nodes = await Cluster.create()
      await (await open(nodes, 'shop', 'orders')).put('k', 1, WAIT)

      const file = join(home.path, 'backup')
      expect(await runCommand(['store', 'export', server().url, file, '--store', 'orders'])).toMatchObject({ code: 0 })
      expect(readFileSync(file, 'utf8')).not.toContain('cluster')
      expect(await runCommand(['store', 'import', server().url, file, '--store', 'copy'])).toMatchObject({ code: 0 })
      expect(await (await open(nodes, 'blog', 'copy')).get('k', WAIT)).toBe(1)
    })
  })
}
