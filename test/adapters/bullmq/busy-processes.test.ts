/** @module-tag long */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Worker } from 'bullmq'
import { describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { startNodeProcess } from '../../support/child.ts'
import { openQueue, type Peer, type QueueNode, QueueNodes, WAIT } from './queue-nodes.ts'

const PROGRAM = fileURLToPath(new URL('busy-process.mjs', import.meta.url))
const CHILD = 'child@127.0.0.1'
/** Short, so that a blocked process soon loses its connection. */
const netTickTime = 4_000
/** Longer than an unreachable process has to reconnect. */
const PAST_RECONNECT_TIMEOUT_MS = 3_000

async function startChild({ cluster }: QueueNodes, peers: readonly QueueNode[]) {
  const options = { name: CHILD, epmd: cluster.epmdPort, connectTo: peers.map(({ node }) => node.name), netTickTime }
  const process = startNodeProcess([PROGRAM, JSON.stringify(options)])
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-busy-'))
  const path = join(directory, 'unblock')
  const send = (command: string, argument?: unknown) => process.writeLine(JSON.stringify([command, argument]))
  await process.waitForOutput(/^ready$/, WAIT)

  return {
    node: { name: CHILD },
    process,
    /** The file whose creation unblocks the process. */
    path,
    send,
    async run(command: string, argument?: unknown) {
      send(command, argument)
      await process.waitForOutput(new RegExp(`^done ${command}$`), WAIT)
    },
    blocked: () => process.waitForOutput(/^blocked$/, WAIT),
    unblock: () => writeFileSync(path, ''),
    async [Symbol.asyncDispose]() {
      await process[Symbol.asyncDispose]()
      rmSync(directory, { recursive: true })
    },
  }
}

/** The queue that the child's worker processes. */
function openReports(nodes: QueueNodes, { node }: QueueNode) {
  return nodes.track(openQueue('reports', node))
}

/** Starts two nodes, which have a quorum without the child. */
async function startMajority(nodes: QueueNodes, peers: readonly Peer[] = []) {
  const first = await nodes.start('first', peers, { netTickTime })
  return [first, await nodes.start('second', [first, ...peers], { netTickTime })] as const
}

const threeVoters = ({ node }: QueueNode) =>
  expect.poll(() => node.store({ name: 'bullmq' }).status.voters, WAIT).toHaveLength(3)

/** Starts a server and a child, and blocks the child in a job until it has lost its connection. */
async function blockWorker(nodes: QueueNodes) {
  const [server, other] = await startMajority(nodes)
  const child = await startChild(nodes, [server, other])
  await threeVoters(server)
  await child.run('work')
  const job = await openReports(nodes, server).add('year', { path: child.path })

  await child.blocked()
  await expect.poll(() => server.node.nodes(), WAIT).toEqual([other.node.name])
  return { child, job }
}

describe('a worker that blocks its event loop until it loses its connection', {
  tags: ['long'],
  timeout: 120_000,
}, () => {
  it('keeps its lock, and its job runs once', async () => {
    await using nodes = await QueueNodes.create()
    const { child, job } = await blockWorker(nodes)
    await using _child = child

    await sleep(PAST_RECONNECT_TIMEOUT_MS)
    expect(await job.getState()).toBe('active')
    child.unblock()

    await expect.poll(() => job.getState(), WAIT).toBe('completed')
    expect(child.process.output.filter((line) => line === 'blocked')).toHaveLength(1)
  })

  it('loses its job as soon as it is killed', async () => {
    await using nodes = await QueueNodes.create()
    const { child, job } = await blockWorker(nodes)

    await child[Symbol.asyncDispose]()

    await expect.poll(() => job.getState(), WAIT).toBe('waiting')
  })
})

describe('a busy queue server', { tags: ['long'], timeout: 120_000 }, () => {
  it('does not erase the jobs that its successor acknowledged', async () => {
    await using nodes = await QueueNodes.create()
    await using child = await startChild(nodes, [])
    const [other, third] = await startMajority(nodes, [child])
    await threeVoters(other)
    await child.run('work')
    const report = await openReports(nodes, other).add('year', { path: child.path })

    await child.blocked()
    const orders = await other.queue.addBulk(Array.from({ length: 20 }, () => ({ name: 'order', data: {} })))
    await expect.poll(() => other.node.nodes(), WAIT).toEqual([third.node.name])
    child.unblock()

    await expect.poll(() => report.getState(), WAIT).toBe('completed')
    const waiting = await other.queue.getWaiting()
    expect(waiting.map(({ id }) => id).sort()).toEqual(orders.map(({ id }) => id).sort())
  })

  it('keeps its jobs when a new process joins', async () => {
    await using nodes = await QueueNodes.create()
    await using child = await startChild(nodes, [])
    await child.run('add', 100)
    child.send('block', child.path)
    await child.blocked()

    const node = await nodes.cluster.start('new', { connectTo: [CHILD] })
    const queue = nodes.track(openQueue('jobs', node))
    const scheduled = queue.upsertJobScheduler('nightly', { pattern: '0 3 * * *' })
    await expect.poll(() => nodes.cluster.lines('warn', 'store bullmq is not ready'), WAIT).not.toEqual([])
    child.unblock()
    await scheduled

    const state = async () => [await queue.getWaitingCount(), await queue.getJobSchedulersCount()]
    await expect.poll(state, WAIT).toEqual([100, 1])
  })
})

describe('a job that crashes its process', () => {
  /** Crashes the child with a job, while `survivor` has a worker for the given queue. */
  async function crash(nodes: QueueNodes, survivor: QueueNode, others: readonly QueueNode[], queueName: string) {
    await using child = await startChild(nodes, [survivor, ...others])
    await child.run('work')

    // The worker does not run yet, so that the child gets the job first.
    const options = { connection: survivor.node, autorun: false }
    await nodes.track(new Worker(queueName, async () => {}, options, createTsunagiBackend)).waitUntilReady()
    const job = await openReports(nodes, survivor).add('crash', {})
    await child.process.exited
    return job
  }

  it('waits for its lock if the last copy has a worker for its queue', async () => {
    await using nodes = await QueueNodes.create()
    const job = await crash(nodes, await nodes.start('last'), [], 'reports')

    await expect.poll(() => nodes.cluster.lines('warn', 'wait for their locks to expire'), WAIT).toHaveLength(1)
    expect(await job.getState()).toBe('active')
  })

  it('is retried immediately if the last copy only has workers for other queues', async () => {
    await using nodes = await QueueNodes.create()
    const job = await crash(nodes, await nodes.start('last'), [], 'jobs')

    await expect.poll(() => job.getState(), WAIT).toBe('waiting')
  })

  it('is retried immediately if another copy exists', async () => {
    await using nodes = await QueueNodes.create()
    const first = await nodes.start('first')
    const job = await crash(nodes, first, [await nodes.start('second', [first])], 'reports')

    await expect.poll(() => job.getState(), WAIT).toBe('waiting')
  })
})
