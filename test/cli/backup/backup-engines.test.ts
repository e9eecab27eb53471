/** @module-tag long */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Queue, Worker } from 'bullmq'
import { describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { inProcess } from '../../../src/cli/cli-node.ts'
import { redis as redisEngine } from '../../../src/engines/database/redis/index.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { remoteSteps } from '../../../src/store/backup/backup-server.ts'
import type { Store } from '../../../src/store/store.ts'
import { describeServer, POSTGRES, REDIS } from '../../engines/database/servers.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeSkipped } from '../../support/tools.ts'
import { Home, launch, outcome } from '../support.ts'

const SESSIONS = Number(process.env.TSUNAGI_BACKUP_SESSIONS ?? 5000)
const JOBS = SESSIONS / 10
const wait = { timeout: 120_000 }

const sessionData = (i: number): string => JSON.stringify({ user: i, cart: 'x'.repeat(1000) })
const nextFence = (store: Store): Promise<number> => store.lock('invoices', ({ fence }) => fence, wait)

async function addSessions(store: Store, count: number): Promise<void> {
  for (let start = 0; start < count; start += 1000) {
    const page = Array.from({ length: 1000 }, (_, i) => [`session ${start + i}`, sessionData(start + i)] as const)
    await store.putMany(page, { ttl: 3_600_000, ...wait })
  }
}

async function countIntactSessions(store: Store): Promise<number> {
  let count = 0
  for await (const [key, { value, expiresAt }] of store.scan()) {
    if (value === sessionData(Number(key.split(' ')[1])) && expiresAt !== undefined) count++
  }
  return count
}

/** Starts the built command. Unless it loads the store, its heap is smaller than 100,000 sessions. */
function start(cluster: Cluster, command: string, target: string, ...args: string[]) {
  const loadsStore = target.startsWith('file:') || (command === 'export' && target.includes('://'))
  const env = loadsStore ? {} : { NODE_OPTIONS: '--max-old-space-size=64' }
  return launch(['store', command, target, ...args], { epmdPort: cluster.epmdPort, cookie: cluster.cookie, env })
}

async function succeed(...args: Parameters<typeof start>): Promise<string> {
  await using command = start(...args)
  const { code, text } = await outcome(command)
  expect(code, text).toBe(0)
  return text
}

const TITLE = 'moving an application between engines'
const missing = [...POSTGRES.missing, ...REDIS.missing]
if (missing.length > 0) describeSkipped(TITLE, missing, moving)
else describe(TITLE, moving)

function moving(): void {
  it('keeps sessions, queues and rising fencing tokens on every engine', { timeout: 1_200_000 }, async () => {
    using home = new Home()
    await using postgres = await POSTGRES.start()
    await using redis = await REDIS.start()
    await using cluster = await Cluster.create()
    const openQueue = (node: TsunagiNode) => new Queue('emails', { connection: node as never }, createTsunagiBackend)
    const transfer = (command: string, target: string) =>
      Promise.all(
        ['sessions', 'bullmq'].map((store) =>
          succeed(cluster, command, target, join(home.path, store), '--store', store),
        ),
      )

    const first = await cluster.start('first')
    await addSessions(first.store({ name: 'sessions' }), SESSIONS)
    const queue = openQueue(first)
    await queue.addBulk(Array.from({ length: JOBS }, (_, i) => ({ name: 'welcome', data: { to: i } })))
    await queue.add('reminder', {}, { delay: 3_600_000 })
    await transfer('export', first.name)
    let fence = await nextFence(first.store({ name: 'sessions' }))
    await queue.close()
    await first.close()

    /** Checks the data on a node, and processes one job. */
    const check = async (node: TsunagiNode, processed: number): Promise<void> => {
      const sessions = node.store({ name: 'sessions' })
      await sessions.ready(wait)
      expect(await countIntactSessions(sessions)).toBe(SESSIONS)
      const previousFence = fence
      fence = await nextFence(sessions)
      expect(fence).toBeGreaterThan(previousFence)

      const queue = openQueue(node)
      const counts = await queue.getJobCounts('waiting', 'delayed', 'completed')
      expect(counts).toEqual({ waiting: JOBS - processed, delayed: 1, completed: processed })
      const worker = new Worker('emails', null, { connection: node as never }, createTsunagiBackend)
      const job = await worker.getNextJob('token')
      expect(job?.data).toEqual({ to: processed })
      await job?.moveToCompleted('sent', 'token', false)
      await Promise.all([worker.close(), queue.close()])
      await node.close()
    }

    const urls = [`file:${home.path}/data`, postgres.url, redis.url]
    for (const [i, url] of urls.entries()) {
      await transfer('import', url)
      await check(await cluster.start(`app${i}`, { stores: url }), i)
      await transfer('export', url)
    }

    const last = await cluster.start('last')
    for (const name of ['sessions', 'bullmq']) last.store({ name })
    await transfer('import', last.name)
    await check(last, urls.length)
  })
}

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'exports and imports', (server) => {
    it('an import that is killed resumes where it stopped', async () => {
      using home = new Home()
      await using cluster = await Cluster.create()
      const file = join(home.path, 'backup')
      const source = await cluster.start('source')
      await addSessions(source.store({ name: 'killed' }), 10_000)
      await succeed(cluster, 'export', source.name, file, '--store', 'killed')

      const node = await cluster.start('target', { stores: server().url })
      const target = node.store({ name: 'killed', keep: 'none' })
      const watch = target.watch('session 1000')
      // Each page passes through this process, so the import cannot finish while the test is starved of CPU time.
      await using killed = start(cluster, 'import', node.name, file)
      for await (const { type } of watch) if (type === 'put') break
      killed.kill('SIGKILL')
      await killed.exited

      expect(await succeed(cluster, 'import', server().url, file)).toContain('resumed an interrupted import')
      expect(await countIntactSessions(target)).toBe(10_000)
    })

    it.for<[string, (store: Store) => Promise<unknown>]>([
      ['changes', (store) => store.put('session 0', 'new')],
      ['is deleted', (store) => store.delete('session 0')],
    ])('an export that scans the server fails if a key %s meanwhile', async ([name, change]) => {
      await using cluster = await Cluster.create()
      const app = await cluster.start('app', { stores: server().url })
      const store = app.store({ name, keep: 'none' })
      await addSessions(store, 3000)

      const exportWhile = (work: () => Promise<unknown>) =>
        inProcess(app, async (self) => {
          const session = await remoteSteps(self, app.name, name, wait.timeout)
          await session.startExport()
          let count = (await session.readPage()).length
          await work()
          for (let page = await session.readPage(); page.length > 0; page = await session.readPage())
            count += page.length
          return count
        })
      expect(await exportWhile(() => nextFence(store))).toBe(3000)
      await expect(exportWhile(() => change(store))).rejects.toThrow('changed during the export')
    })

    it('an export by URL has all or nothing of each atomic write', async () => {
      using home = new Home()
      await using cluster = await Cluster.create()
      const store = (await cluster.start('app', { stores: server().url })).store({ name: 'atomic', keep: 'none' })
      await addSessions(store, 3000)
      const move = (round: number) =>
        store.putMany(
          ['a', 'z'].map((key) => [key, round] as const),
          wait,
        )
      await move(0)

      let isExporting = true
      const moving = (async () => {
        for (let round = 1; isExporting; round++) await move(round)
      })()
      const file = join(home.path, 'backup')
      await succeed(cluster, 'export', server().url, file, '--store', 'atomic').finally(() => {
        isExporting = false
      })
      await moving

      const entries = readFileSync(file, 'utf8')
        .trim()
        .split('\n')
        .map((line) => JSON.parse(line))
      const [first, last] = ['a', 'z'].map((name) => entries.find(({ key }) => key === name).value)
      expect(last).toBe(first)
    })
  })
}

describeServer(POSTGRES, '--schema', (server) => {
  it('is created by an import, but not by an export', async () => {
    using home = new Home()
    await using cluster = await Cluster.create()
    const file = join(home.path, 'backup')
    await using mistyped = start(cluster, 'export', server().url, file, '--schema', 'stagin')
    expect(await outcome(mistyped)).toMatchObject({ code: 1, text: expect.stringContaining('stagin has no stores') })

    await succeed(cluster, 'export', server().url, file)
    await succeed(cluster, 'import', server().url, file, '--schema', 'stagin')
    await succeed(cluster, 'export', server().url, `${file}2`, '--schema', 'stagin')
  })
})

describeServer(REDIS, '--prefix', (server) => {
  it('selects the keys that are exported and imported', async () => {
    using home = new Home()
    await using cluster = await Cluster.create()
    const file = join(home.path, 'backup')
    const open = async (prefix: string) =>
      (await cluster.start(prefix, { stores: { engine: redisEngine(server().url, { prefix }) } })).store()
    await (await open('old')).put('k', 1, wait)

    await succeed(cluster, 'export', server().url, file, '--prefix', 'old')
    await succeed(cluster, 'import', server().url, file, '--prefix', 'new')
    expect(await (await open('new')).get('k', wait)).toBe(1)
  })
})
