// A process of fault-cluster.ts: node process.mjs '{"name", "epmd", "names", "members", "directory"}'. Prints what it does, one line each.
import { Queue, Worker } from 'bullmq'
import { createTsunagiBackend } from '../../../dist/adapters/bullmq/index.js'
import { startNode } from '../../../dist/index.js'

const { directory, epmd, members, name, names } = JSON.parse(process.argv[2])
const logger = {
  debug() {},
  info() {},
  warn: (...words) => say('log', ...words),
  error: (...words) => say('log', ...words),
}
const connectTo = names.filter((other) => other !== name)
const node = await startNode({ name, cookie: 'c', epmd: { port: epmd }, connectTo, logger })
const say = (...words) =>
  process.stdout.write(`${words.map((it) => (typeof it === 'string' ? it : JSON.stringify(it))).join(' ')}\n`)

const serves = name.startsWith('serve')
const connection = {
  node,
  serve: serves,
  ...(serves && directory ? { directory } : {}),
  ...(members ? { members } : {}),
}
const jobs = new Queue('jobs', { connection, defaultJobOptions: { removeOnComplete: true } }, createTsunagiBackend)
jobs.on('error', (error) => say('error', `${error}`))
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

if (name.startsWith('work')) {
  const work = async ({ id }) => {
    say('start', id)
    await pause(Math.random() * 20)
    say('end', id)
  }
  const worker = new Worker('jobs', work, { connection, concurrency: 10 }, createTsunagiBackend)
  worker.on('error', (error) => say('error', `${error}`))
}
let isOver = false
const add = async () => {
  while (!isOver) {
    const { id } = await jobs.add('job', { text: 'x'.repeat(100) })
    say('added', id)
    await pause(20)
    // The workers can be slower on a busy machine.
    while (Math.random() < 0.05 && (await jobs.getWaitingCount()) > 1000) await pause(100)
  }
}
process.stdin.on('data', async (data) => {
  for (const word of `${data}`.trim().split('\n')) {
    if (word === 'add') for (let i = 0; i < 10; i++) add().catch((error) => say('error', `${error}`))
    if (word === 'stop') isOver = true
    if (word === 'counts') say('counts', await jobs.getJobCounts())
    if (word === 'who') say('who', node.service('bullmq_queues').node ?? 'nobody')
  }
})
say('ready')
if (serves) await jobs.waitUntilReady().then(() => say('replica'))
