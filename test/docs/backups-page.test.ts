/** @module-tag long */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readdirSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { Queue } from 'bullmq'
import { describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { decode } from '../../src/erlang/term/index.ts'
import { Actor } from '../../src/index.ts'
import type { Store } from '../../src/store/index.ts'
import { runCommand } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { blocksOf } from './pages.ts'
import { runBlock } from './run-block.ts'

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
    { title: 'without members', options: {} },
    { title: 'with members', options: { members: names.map((name) => `${name}@127.0.0.1`) } },
  ])('restores every write that was acknowledged before a live backup, $title', async ({ options }) => {
    using folder = new Folder()
    const archive = join(folder.path, 'backup.tgz')
    const openStores = async (cluster: Cluster, root: string, nodes: string[]) => {
      const stores: Store[] = []
      for (const name of nodes) {
        const node = await cluster.join(name)
        stores.push(node.store({ ...options, directory: join(folder.path, root, name), sync: false }))
      }
      return stores
    }

    let acknowledged = 0
    {
      await using cluster = await Cluster.create()
      const stores = await openStores(cluster, 'live', names)
      await Promise.all(stores.map((store) => store.ready(WAIT)))
      const [store] = stores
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
      const backup = backUp(directory('a'), archive).finally(() => {
        isBackingUp = false
      })
      while (isBackingUp) await write(100)
      await backup
    }

    const directory = join(folder.path, 'restored', 'b')
    mkdirSync(directory, { recursive: true })
    execFileSync('tar', ['-xzf', archive, '-C', directory])
    await using cluster = await Cluster.create()
    const stores = await openStores(cluster, 'restored', ['b'])
    await expect.poll(() => stores[0]?.status.missing, WAIT).toContain('tsunagi store recover')
    const { code, text } = await runCommand(['store', 'recover', 'b@127.0.0.1', '--yes'], cluster)
    expect(code, text).toBe(0)
    stores.push(...(await openStores(cluster, 'restored', ['a', 'c'])))

    const orders = Array.from({ length: acknowledged }, (_, n) => n)
    for (const store of stores) {
      await store.ready(WAIT)
      expect(orders.map((n) => store.peek(`order ${n}`))).toEqual(orders)
      await store.put('after', true, WAIT)
    }
  })
})

it('the comparison of two exports shows the values, actor state and jobs that one of them lacks', async () => {
  class Cart extends Actor {
    state = { items: [] }
    add(item) {
      this.state.items.push(item)
    }
  }
  using folder = new Folder()
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  await node.hostActors({ Cart })
  const queue = new Queue('mails', { connection: node }, createTsunagiBackend)
  const stores = ['tsunagi_store', 'tsunagi_actor_store', 'bullmq']

  for (const [customer, file] of [
    ['ada', 'running.jsonl'],
    ['grace', 'split.jsonl'],
  ]) {
    await node.store().put(`order:${customer}`, { customer })
    await node.actor('Cart', customer).add({ customer })
    await queue.add('welcome', { customer })
    for (const store of stores) {
      const args = ['store', 'export', node.name, join(folder.path, store + file), '--store', store]
      expect(await runCommand(args, cluster)).toMatchObject({ code: 0 })
    }
  }
  await queue.close()

  for (const store of stores) {
    let output = ''
    await runBlock('docs/operate/backups.md', 'compare.mjs', {
      console: { dir: (value, options) => (output += inspect(value, options)) },
      open: (file) => open(join(folder.path, store + file)),
      decode,
    })
    expect(output).toMatch(/customer\W+grace/)
    expect(output).not.toMatch(/customer\W+ada/)
  }
}, 60_000)
