/** @module-tag long */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { Store } from '../../src/store/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { blocksOf } from './pages.ts'

const WAIT = { timeout: 30_000 }
const names = ['a', 'b', 'c']

/** Runs the page's backup command, and retries it as the page says. */
async function backUp(directory: string, archive: string): Promise<void> {
  const command = blocksOf('docs/operate/backups.md').find(({ text }) => text.includes('$BACKUP'))?.text ?? 'exit 2'
  for (let attempt = 0; attempt < 5; attempt++) {
    const env = { PATH: process.env.PATH, BACKUP: archive }
    const [status] = await once(spawn('sh', ['-c', command], { cwd: directory, env, stdio: 'ignore' }), 'exit')
    if (status <= 1) return
  }
  throw new Error('the backup command kept failing')
}

describe('the backup procedure of docs/operate/backups.md', () => {
  it.each([
    { title: 'without members', options: {}, backedUp: ['a'] },
    { title: 'with members', options: { members: names.map((name) => `${name}@127.0.0.1`) }, backedUp: names },
  ])('restores every write that was acknowledged before a live backup, $title', async ({ options, backedUp }) => {
    using folder = new Folder()
    const archive = (name: string) => join(folder.path, `${name}.tgz`)
    const openStores = async (cluster: Cluster, root: string) => {
      const stores: Store[] = []
      for (const name of names) {
        const node = await cluster.join(name)
        stores.push(node.store({ ...options, directory: join(folder.path, root, name), sync: false }))
      }
      await Promise.all(stores.map((store) => store.ready(WAIT)))
      return stores
    }

    let acknowledged = 0
    {
      await using cluster = await Cluster.create()
      const [store] = await openStores(cluster, 'live')
      const directory = (name: string) => join(folder.path, 'live', name)
      let written = 0
      const write = async (padding: number) => {
        const put = [['padding', new Uint8Array(padding)] as const, [`order ${written}`, written] as const]
        await store?.write({ put }, { durability: 'all', ...WAIT })
        written++
      }

      // Large values until the log is compacted, so that the backup has both a table and a growing log.
      while (!readdirSync(directory('a')).some((file) => file.endsWith('.table'))) await write(4_000_000)
      acknowledged = written
      let isBackingUp = true
      const backup = Promise.all(backedUp.map((name) => backUp(directory(name), archive(name)))).finally(() => {
        isBackingUp = false
      })
      while (isBackingUp) await write(100)
      await backup
    }

    for (const name of backedUp) {
      const directory = join(folder.path, 'restored', name)
      mkdirSync(directory, { recursive: true })
      execFileSync('tar', ['-xzf', archive(name), '-C', directory])
    }
    await using cluster = await Cluster.create()
    const orders = Array.from({ length: acknowledged }, (_, n) => n)
    for (const store of await openStores(cluster, 'restored')) {
      expect(orders.map((n) => store.peek(`order ${n}`))).toEqual(orders)
      await store.put('after', true, WAIT)
    }
  })
})
