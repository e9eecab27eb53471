/** @module-tag long */
import { cpSync } from 'node:fs'
import { Queue, Worker } from 'bullmq'
import { describe, expect, it, vi } from 'vitest'
import { createTsunagiBackend, type TsunagiConnection } from '../../src/adapters/bullmq/index.ts'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'

const VERSIONS = ['0.3.0', '0.4.0', '0.5.0', '0.6.0', '0.7.0', '0.8.0', '0.9.0', '1.0.0', '1.1.0']

/** Opening a directory writes to it, so each test works on a copy. */
function copyFixture(version: string, name: string): Folder {
  const copy = new Folder()
  cpSync(new URL(`fixtures/${version}/${name}`, import.meta.url), copy.path, { recursive: true })
  return copy
}

const openQueue = (connection: TsunagiConnection) => new Queue('mails', { connection }, createTsunagiBackend)

/** Starts a node, opens the `mails` queue in `directory`, and closes both after `use`. */
async function withQueue(
  directory: string,
  use: (queue: ReturnType<typeof openQueue>, connection: TsunagiConnection) => Promise<void>,
): Promise<void> {
  await using cluster = await Cluster.create()
  const connection = { node: await cluster.start('keeper'), directory }
  const queue = openQueue(connection)
  try {
    await use(queue, connection)
  } finally {
    await queue.close()
  }
}

describe.each(VERSIONS)('a queue directory written by %s', (version) => {
  const lastId = version === '0.3.0' ? 21 : 23

  it('has its jobs in every state, with their results, logs, schedulers and flows', async () => {
    using copy = copyFixture(version, 'queues')

    // The second round reads whatever today's build wrote while opening the directory.
    for (let round = 0; round < 2; round++) {
      await withQueue(copy.path, async (queue) => {
        expect(await queue.getJobCounts()).toMatchObject({
          active: 0,
          completed: 1,
          delayed: 2,
          failed: 1,
          prioritized: 1,
          waiting: 21,
          'waiting-children': 1,
        })
        expect(await queue.getJob('done')).toMatchObject({ data: { name: 'done' }, returnvalue: { sent: true } })
        expect(await queue.getJob('broken')).toMatchObject({ failedReason: 'no such address', attemptsMade: 1 })
        expect(await queue.getJob('later')).toMatchObject({ delay: 946_080_000_000 })
        expect(await queue.getJob(String(lastId))).toMatchObject({ name: 'urgent', priority: 3 })
        expect(await queue.getJob(String(lastId - 14))).toMatchObject({
          name: 'welcome',
          data: { i: 6, to: 'grüße 繋ぎ' },
        })
        expect(await queue.getJobLogs('done')).toEqual({ logs: ['a line'], count: 1 })
        expect(await queue.getJobSchedulers()).toMatchObject([
          { key: 'yearly', pattern: '0 0 1 1 *', next: 2_713_910_400_000 },
        ])
        expect(await (await queue.getJob('parent'))?.getDependenciesCount()).toMatchObject({ unprocessed: 1 })
      })
    }
  })

  it('runs its pending jobs in order, and gives new jobs unused ids', async () => {
    using copy = copyFixture(version, 'queues')

    await withQueue(copy.path, async (queue, connection) => {
      const added = await queue.add('new', {})
      expect(Number(added.id)).toBeGreaterThan(lastId)

      const processed: string[] = []
      const worker = new Worker(
        'mails',
        async ({ name, data }) => void processed.push(`${name}${data.i ?? ''}`),
        { connection },
        createTsunagiBackend,
      )
      try {
        await vi.waitFor(() => expect(processed).toHaveLength(24), { timeout: 30_000 })
      } finally {
        await worker.close()
      }

      const welcomes = Array.from({ length: 20 }, (_, i) => `welcome${i}`)
      expect(processed).toEqual([...welcomes, 'child', 'parent', 'new', 'urgent'])
    })
  })
})

describe.each(VERSIONS)('a session directory written by %s', (version) => {
  it('has its sessions, and keeps them alongside new ones', async () => {
    using copy = copyFixture(version, 'sessions')
    const cookie = { originalMaxAge: 946_080_000_000 }

    for (const ids of [['abc'], ['abc', 'new']]) {
      await using cluster = await Cluster.create()
      const sessions = new TsunagiSessionStore(await cluster.start('keeper'), { directory: copy.path })

      expect((await sessions.ids()).sort()).toEqual(ids)
      expect(await sessions.get('abc')).toMatchObject({ cookie, user: 'ada' })
      await sessions.set('new', { cookie })
    }
  })
})

describe.each(VERSIONS)('a service directory written by %s', (version) => {
  it('gives the service its state, and keeps later changes', async () => {
    using copy = copyFixture(version, 'shop')

    for (const left of [96, 95]) {
      await using cluster = await Cluster.create()
      const node = await cluster.start('keeper')
      node.store({ directory: copy.path }).service('stock', (state) => ({
        handleCall() {
          state.set('tea', (state.get<number>('tea') ?? 0) - 1)
          return [...state.keys()].map((key) => [key, state.get<number>(key) ?? null])
        },
      }))

      expect(await node.service('stock').call('take')).toEqual([['tea', left]])
    }
  })
})
