// The state that the scenarios must not lose (sessions, jobs, a service and actors), and the HTTP API through which ledger.mjs
// changes and audits it.
import { appendFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import { ConnectedActor, defineTask } from 'tsunagi'
import { createTsunagiBackend } from 'tsunagi/bullmq'
import { TsunagiSessionStore } from 'tsunagi/express-session'
import { WebSocketServer } from 'ws'

const SEED_BATCH = 1000
/** Slow enough that most of the backlog is still waiting when a scenario finishes. */
const REPORT_DURATION_MS = 100
const MAIL_DURATION_MS = 5

const sessionData = (version) => ({ cookie: { originalMaxAge: 86_400_000 }, version, cart: 'x'.repeat(900) })
const job = (id) => ({ name: 'job', data: { id, text: 'x'.repeat(180) } })

/** Keeps the ids of its calls and finished tasks in its state, and in its storage a key for each call and each note from a socket. */
class Counter extends ConnectedActor {
  state = { steps: [], finished: [], taskKeys: [] }

  #task = defineTask(this, 'task', (id, { key }) => {
    this.state.finished.push(id)
    this.state.taskKeys.push(key)
    this.broadcast(this.#summary())
  })

  #summary() {
    const { steps, finished } = this.state
    return JSON.stringify({ count: steps.length, pendingTasks: steps.filter((id) => !finished.includes(id)).length })
  }

  /** Also schedules a task if it is given a delay. */
  increment(id, taskDelayMs) {
    this.state.steps.push(id)
    this.storage.put(id, true)
    if (taskDelayMs > 0) this.#task.schedule(id, { delay: taskDelayMs })
    this.broadcast(this.#summary())
    return this.state.steps.length
  }

  async inspect() {
    return { ...this.state, keys: [...(await this.storage.list()).keys()] }
  }

  onConnect(connection) {
    connection.send(this.#summary())
  }

  onReattach(connection) {
    connection.send(JSON.stringify({ isReattached: true }))
    connection.send(this.#summary())
  }

  onMessage(connection, note) {
    this.storage.put(note, true)
    connection.send(JSON.stringify({ note }))
  }
}

/** Calls `write` with the numbers from 0 to `count - 1`, one batch at a time. */
async function inBatches(count, write) {
  for (let start = 0; start < count; start += SEED_BATCH) {
    await write(Array.from({ length: Math.min(SEED_BATCH, count - start) }, (_, i) => start + i))
  }
}

/**
 * Opens the stores without waiting for them, as most applications do.
 *
 * @param options.jobLog a file outside the cluster, to which workers append the id of each job that they run
 * @param options.more further groups of operations
 */
export function openWorkload(node, { directory, jobLog, hasActors, more = [] }) {
  const storage = (name) => (directory === undefined ? {} : { directory: `${directory}/${name}` })

  const sessions = new TsunagiSessionStore(node, storage('sessions'))
  /** Seeding and auditing in bulk take a fraction of the adapter's time per session. */
  const sessionStore = () => sessions.length().then(() => node.store({ name: 'express-session' }))

  const connection = { node, ...storage('queues') }
  const openQueue = (name) => new Queue(name, { connection }, createTsunagiBackend).on('error', console.error)
  const startWorker = (name, durationMs, concurrency) => {
    const processor = async ({ data }) => {
      await sleep(durationMs)
      appendFileSync(jobLog, `${data.id}\n`)
    }
    // A scenario may kill several processes in a row, each with the same job.
    const options = { connection, concurrency, maxStalledCount: 10, removeOnComplete: { count: 100 } }
    return new Worker(name, processor, options, createTsunagiBackend).on('error', console.error)
  }
  const [mails, reports] = ['mails', 'reports'].map(openQueue)
  const workers = [startWorker('mails', MAIL_DURATION_MS, 8), startWorker('reports', REPORT_DURATION_MS, 1)]

  node.store({ name: 'billing', ...storage('billing') }).service('invoices', (state) => ({
    handleCall({ id }) {
      const count = state.get('count') ?? 0
      if (id === undefined) return Array.from({ length: count }, (_, i) => state.get(`invoice ${i + 1}`))

      state.set('count', count + 1)
      state.set(`invoice ${count + 1}`, id)
      return count + 1
    },
  }))

  if (hasActors) void node.hostActors({ Counter }, { idleTimeout: 600_000 })

  const operations = {
    ...Object.assign({}, ...more),

    /** With `taskWindowMs`, each counter also schedules a task. Their due times are spread evenly over that period. */
    async 'increment-counters'({ id, first = 0, count, taskWindowMs = 0 }) {
      const taskDelayMs = (n) => Math.ceil((Number(taskWindowMs) * (n + 1)) / Number(count))
      const increment = (n) => node.actor('Counter', `${Number(first) + n}`).increment(id, taskDelayMs(n))
      const counts = []
      await inBatches(Number(count), async (numbers) => counts.push(...(await Promise.all(numbers.map(increment)))))
      return counts
    },
    async 'inspect-counters'({ count }) {
      const inspect = (n) => node.actor('Counter', `${n}`).inspect()
      const contents = []
      await inBatches(Number(count), async (numbers) => contents.push(...(await Promise.all(numbers.map(inspect)))))
      return contents
    },
    async 'seed-sessions'({ count }) {
      await sessions.set('seed-0', sessionData(0))
      const store = await sessionStore()
      const { value, expiresAt } = await store.getEntry('seed-0')
      const copy = (n) => [`seed-${n}`, value, { ttl: expiresAt - Date.now() }]
      await inBatches(Number(count), (numbers) => store.putMany(numbers.map(copy)))
    },
    'seed-jobs': ({ count }) =>
      inBatches(Number(count), (numbers) => reports.addBulk(numbers.map((n) => job(`report-${n}`)))),
    'get-session': async ({ id }) => (await sessions.get(id))?.version,
    'set-session': ({ id }) => sessions.set(id, sessionData(1)),
    'destroy-session': ({ id }) => sessions.destroy(id),
    'add-job': async ({ id }) => (await mails.add('job', job(id).data)).id,
    'add-invoice': ({ id }) => node.service('invoices').call({ id }),

    async 'list-sessions'() {
      const found = []
      for await (const [id, { value }] of (await sessionStore()).scan()) found.push([id, JSON.parse(value).version])
      return found
    },
    'list-stores': () => node.stores().map(({ name, status: { loader, role } }) => ({ name, loader, role })),
    'list-invoices': () => node.service('invoices').call({}),
    'count-mails': () => mails.getJobCountByTypes('waiting', 'active'),
    'list-reports': async () => (await reports.getJobs(['waiting', 'active'])).map((found) => found?.data.id),
  }

  return {
    sessions,

    /** Handles `/workload/OPERATION?ARGUMENTS`. */
    async handle(request, response) {
      const { pathname, searchParams } = new URL(request.url, 'http://localhost')
      try {
        const result = await operations[pathname.split('/').at(-1)](Object.fromEntries(searchParams))
        response.end(JSON.stringify(result ?? null))
      } catch (error) {
        response.writeHead(500).end(`${error.code}: ${error.message}`)
      }
    },

    /** Connects a WebSocket for `/ID` to that counter. */
    acceptSockets(server) {
      new WebSocketServer({ server }).on('connection', (socket, { url }) => {
        node.connectActor('Counter', url.slice(1), socket)
      })
    },

    /** Waits for active jobs to finish. */
    async close() {
      await Promise.all(workers.map((worker) => worker.close()))
      await Promise.all([mails.close(), reports.close()])
    },
  }
}
