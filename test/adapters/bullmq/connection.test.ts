/** @module-tag long */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq'
import { describe, expect, it, onTestFinished } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { startNodeProcess } from '../../support/child.ts'
import { Cluster } from '../../support/cluster.ts'

const WAIT = { timeout: 30_000 }
const silent = { debug() {}, info() {}, warn() {}, error() {} }

function fixture(name: string): string {
  return fileURLToPath(new URL(name, import.meta.url))
}

/** The options of a node in a cluster that only this test uses. */
function ownNode({ cookie, epmdPort }: Cluster) {
  return { cluster: `shop-${epmdPort}`, cookie, epmd: { port: epmdPort } }
}

describe('a connection that names a cluster', () => {
  it('shares one node, which leaves when the last user closes', async () => {
    await using cluster = await Cluster.create()
    const connection = { ...ownNode(cluster), logger: silent }
    const queue = new Queue('mails', { connection }, createTsunagiBackend)
    const flows = new FlowProducer({ connection: { cluster: connection.cluster } }, createTsunagiBackend)
    await queue.waitUntilReady()
    const observer = await cluster.start('observer', ownNode(cluster))

    await flows.add({ name: 'welcome', queueName: 'mails' })
    await flows.close()
    expect(await queue.count()).toBe(1)
    await expect.poll(() => observer.nodes(), WAIT).toHaveLength(1)

    await queue.close()
    await expect.poll(() => observer.nodes(), WAIT).toEqual([])
  })

  it("uses the process's node of that cluster, even while it is starting, and leaves it running", async () => {
    await using cluster = await Cluster.create()
    const starting = cluster.start('app', { ...ownNode(cluster), stores: 'memory:' })
    const queue = new Queue('mails', { connection: { ...ownNode(cluster), logger: silent } }, createTsunagiBackend)
    await queue.add('welcome', {})
    const node = await starting
    expect([node.nodes(), node.stores().map(({ name }) => name)]).toEqual([[], ['bullmq']])

    await queue.close()
    expect(node.closed).toBe(false)
  })

  it("refuses other stores than those of the process's node", async () => {
    await using cluster = await Cluster.create()
    await cluster.start('app', ownNode(cluster))
    const connection = { ...ownNode(cluster), logger: silent, stores: 'redis://127.0.0.1:1' }
    const queue = new Queue('mails', { connection }, createTsunagiBackend).on('error', () => {})
    await expect(queue.waitUntilReady()).rejects.toThrow('has other stores')
    await queue.close()
  })

  it('makes a later startNode with other stores fail, until its own node has left', async () => {
    await using cluster = await Cluster.create()
    const queue = new Queue('mails', { connection: { ...ownNode(cluster), logger: silent } }, createTsunagiBackend)
    const start = () => cluster.start('app', { ...ownNode(cluster), stores: 'redis://127.0.0.1:1' })
    await expect(start()).rejects.toThrow('Call startNode before you create a queue')

    await queue.waitUntilReady()
    await queue.close()
    expect((await start()).closed).toBe(false)
  })

  it('finishes the requests in flight, and can be opened again while its node is leaving', async () => {
    await using cluster = await Cluster.create()
    const directory = await mkdtemp(join(tmpdir(), 'queues-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    const connection = { ...ownNode(cluster), logger: silent, directory }
    const first = new Queue('mails', { connection }, createTsunagiBackend)
    await first.count()

    const added = first.add('welcome', {})
    const closed = first.close()
    await added
    await new Promise(setImmediate)
    const second = new Queue('mails', { connection }, createTsunagiBackend)
    expect(await second.count()).toBe(1)
    await Promise.all([closed, second.close()])
  })

  it('rejects other options for the same cluster', async () => {
    await using cluster = await Cluster.create()
    const connection = { ...ownNode(cluster), logger: silent }
    const queue = new Queue('mails', { connection }, createTsunagiBackend)

    const open = () => new Queue('mails', { connection: { ...connection, cookie: 'other' } }, createTsunagiBackend)
    expect(open).toThrow('the same options')
    await queue.close()
  })

  it('reports a node that cannot start, and still closes', async () => {
    const queue = new Queue('mails', { connection: { cluster: 'not a name!' } }, createTsunagiBackend)
    queue.on('error', () => {})

    await expect(queue.add('welcome', {})).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
    await queue.close()
  })

  it('lets the process exit after everything is closed', async () => {
    await using cluster = await Cluster.create()
    await using child = startNodeProcess([fixture('own-node.mjs'), JSON.stringify(ownNode(cluster))])

    await child.waitForOutput(/completed 42/, WAIT)
    expect((await child.exited).code).toBe(0)
  })
})

describe('a sandboxed processor that uses a queue', () => {
  it.each([false, true])('holds no replica (worker threads: %s)', async (useWorkerThreads) => {
    await using cluster = await Cluster.create()
    const connection = await cluster.start('parent', ownNode(cluster))
    const queue = new Queue('videos', { connection }, createTsunagiBackend)
    const events = new QueueEvents('videos', { connection }, createTsunagiBackend)
    const options = { connection, useWorkerThreads }
    const worker = new Worker('videos', fixture('sandbox-with-queue.cjs'), options, createTsunagiBackend)
    await events.waitUntilReady()

    const job = await queue.add('encode', ownNode(cluster))
    const result = await job.waitUntilFinished(events, WAIT.timeout)
    await Promise.all([worker.close(), events.close(), queue.close()])

    expect(result).toEqual({ active: 1, isReplica: false })
    expect(connection.whereis('bullmq_queues')).toBeDefined()
  })
})

describe('waitUntilReady', () => {
  it.each([
    ['Queue', (connection: TsunagiNode) => new Queue('mails', { connection }, createTsunagiBackend)],
    ['Worker', (connection: TsunagiNode) => new Worker('mails', null, { connection }, createTsunagiBackend)],
    ['QueueEvents', (connection: TsunagiNode) => new QueueEvents('mails', { connection }, createTsunagiBackend)],
    ['FlowProducer', (connection: TsunagiNode) => new FlowProducer({ connection }, createTsunagiBackend)],
  ])('of a %s resolves only when the node has its own copy of the jobs', async (_, open) => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old')
    const before = new Queue('mails', { connection: old }, createTsunagiBackend)
    await before.addBulk(Array.from({ length: 2_000 }, () => ({ name: 'mail', data: 'x'.repeat(2_000) })))
    await before.close()

    const joiner = await cluster.join('joiner')
    const opened = open(joiner)
    await opened.waitUntilReady()
    await old.close()

    const after = new Queue('mails', { connection: joiner }, createTsunagiBackend)
    expect(await after.count()).toBe(2_000)
    await Promise.all([opened.close(), after.close()])
  })
})
