// Generates load on workload.mjs, records every acknowledged operation outside the cluster, and audits the cluster against that
// history. Each key is written at most once after seeding, so only one final value is correct, even after a network partition.
import { readFileSync, writeFileSync } from 'node:fs'
import { get } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { now, until } from './clock.mjs'
import { Sockets } from './sockets.mjs'

const CLIENTS = 4
const THINK_TIME_MS = 20
const REQUEST_TIMEOUT_MS = 120_000
/** A killed worker's job can stay locked for BullMQ's `lockDuration` plus `stalledInterval`. */
const DRAIN_TIMEOUT_MS = 70_000
/** Followers apply a write shortly after it is acknowledged. */
const REPLICATION_TIMEOUT_MS = 5000
/** About as long as a deploy, so that the actors' first tasks fall due in each of its phases. */
const TASK_WINDOW_MS = 60_000

/** Sends a GET request on a new connection, so that a load balancer can pick another process each time. */
export function request(url, timeoutMs = REQUEST_TIMEOUT_MS) {
  return new Promise((resolve, reject) => {
    get(url, { agent: false, signal: AbortSignal.timeout(timeoutMs) }, (response) => {
      text(response).then((body) => resolve({ status: response.statusCode, body }), reject)
    }).on('error', reject)
  })
}

/** Whether a process closed its port just as the request was routed to it. Load balancers retry these requests. */
const isConnectionError = ({ code }) => code === 'ECONNREFUSED' || code === 'ECONNRESET'

export async function call(url, operation, parameters = {}) {
  const { status, body } = await request(`${url}/workload/${operation}?${new URLSearchParams(parameters)}`)
  if (status !== 200) throw new Error(`${operation} failed with ${body}`)
  return JSON.parse(body)
}

/** Returns a one-element list that describes `items`, or an empty list if there are none. */
export const summarize = (what, items) =>
  items.length === 0
    ? []
    : [`${what}: ${items.length} (${items.slice(0, 3).join(', ')}${items.length > 3 ? ', …' : ''})`]

export class Ledger {
  #options
  #acknowledged = 0
  #slowestMs = 0
  /** Session id → the versions that it may have. `undefined` means deleted. A write with no reply allows both outcomes. */
  #sessions = new Map()
  #mails = []
  /** The expected value of each actor. */
  #counters = []
  #sockets
  /** The notes that actors have confirmed, as pairs of an actor and a note. */
  #notes = []
  /** Invoice id → its acknowledged number. */
  #invoices = new Map()
  #failedRequests = []
  #missedReads = []
  #sequence = 0
  #changedSeeds = 0
  #clients = []
  #isRunning = false

  /**
   * @param options.targets returns the URLs of the processes that currently receive traffic
   * @param options.size the numbers of `sessions` and `jobs` to seed
   * @param options.hasFaults whether processes crash, freeze or are partitioned. Requests may then fail and jobs may run twice, and
   *   the service is not called, because each side of a partition would issue the same invoice numbers.
   * @param options.actors the number of actors, each with storage, tasks and a WebSocket. Default 0
   * @param options.retriesConnections whether a refused or reset connection is acceptable. Default true
   */
  constructor(options) {
    this.#options = { retriesConnections: true, ...options }
    writeFileSync(options.jobLog, '')
  }

  get summary() {
    return `${this.#acknowledged} operations, slowest ${Math.round(this.#slowestMs)} ms`
  }

  /** Seeds the cluster, and starts the load. */
  async start() {
    const { actors = 0, size, targets } = this.#options
    await call(targets()[0], 'seed', size)
    this.#sockets = new Sockets(actors, targets)
    await this.#sockets.connected()
    this.#counters = await call(targets()[0], 'increment-counters', { count: actors, taskWindowMs: TASK_WINDOW_MS })
    for (let n = 0; n < size.sessions; n++) this.#sessions.set(`seed-${n}`, [0])

    this.#isRunning = true
    this.#clients = Array.from({ length: CLIENTS }, () => this.#runClient())
    await this.progress()
  }

  /** Waits until `count` more operations are acknowledged. */
  async progress(count = 50) {
    const goal = this.#acknowledged + count
    if (!(await until(() => this.#acknowledged >= goal, 60_000))) {
      throw new Error(`the application stopped serving requests: ${this.#failedRequests.at(-1)}`)
    }
  }

  /** Stops the load, and returns a description of each violated guarantee. */
  async audit() {
    this.#isRunning = false
    await Promise.all(this.#clients)

    const { hasFaults, targets } = this.#options
    const urls = targets()

    const perProcess = await Promise.all(urls.map((url) => this.#auditSessions(url)))
    return [
      ...new Set(perProcess.flat()),
      ...(await this.#auditJobs(urls[0])),
      ...(await this.#auditInvoices(urls[0])),
      ...(await this.#auditTasks()),
      ...(await this.#auditCounters(urls[0])),
      ...summarize('reads that missed an existing session', this.#missedReads),
      ...summarize('failed requests', hasFaults ? [] : this.#failedRequests),
    ]
  }

  async #runClient() {
    const operations = [this.#logIn, this.#read, this.#addJob, this.#changeSeed]
    if (!this.#options.hasFaults) operations.push(this.#addInvoice)
    if (this.#counters.length > 0) operations.push(this.#increment, this.#sendNote)

    for (; this.#isRunning; await sleep(THINK_TIME_MS)) {
      const urls = this.#options.targets()
      if (urls.length === 0) continue

      const n = this.#sequence++
      const url = urls[Math.floor(n / operations.length) % urls.length]
      const startedAt = now()
      try {
        await operations[n % operations.length].call(this, url, n)
        this.#acknowledged++
        this.#slowestMs = Math.max(this.#slowestMs, now() - startedAt)
      } catch (error) {
        if (!this.#options.retriesConnections || !isConnectionError(error)) this.#failedRequests.push(error.message)
      }
    }
  }

  async #writeSession(url, id, version) {
    this.#sessions.set(id, [...(this.#sessions.get(id) ?? [undefined]), version])
    await call(url, version === undefined ? 'destroy-session' : 'set-session', { id })
    this.#sessions.set(id, [version])
  }

  #logIn(url, n) {
    return this.#writeSession(url, `login-${n}`, 1)
  }

  /** Updates or deletes the next session in the first half of the seed. */
  async #changeSeed(url, n) {
    if (this.#changedSeeds >= Math.floor(this.#options.size.sessions / 2)) return this.#logIn(url, n)
    const index = this.#changedSeeds++
    await this.#writeSession(url, `seed-${index}`, index % 2 === 0 ? 1 : undefined)
  }

  /** Reads from the second half of the seed, which never changes. */
  async #read(url, n) {
    const { sessions } = this.#options.size
    const id = `seed-${sessions - 1 - ((n * 7919) % Math.ceil(sessions / 2))}`
    if ((await call(url, 'get-session', { id })) !== 0) this.#missedReads.push(id)
  }

  async #addJob(url, n) {
    await call(url, 'add-job', { id: `mail-${n}` })
    this.#mails.push(`mail-${n}`)
  }

  async #addInvoice(url, n) {
    this.#invoices.set(`invoice-${n}`, await call(url, 'add-invoice', { id: `invoice-${n}` }))
  }

  async #increment(url, n) {
    const first = (n * 7919) % this.#counters.length
    await call(url, 'increment-counters', { first, count: 1, taskWindowMs: 1000 })
    this.#counters[first]++
  }

  async #sendNote(_url, n) {
    const id = (n * 7919) % this.#counters.length
    if (await this.#sockets.sendNote(id, `note-${n}`)) this.#notes.push([id, `note-${n}`])
  }

  /** Each increment so far has scheduled one task. This only listens, because a call could wake an actor that had been forgotten. */
  async #auditTasks() {
    await this.#sockets.connected()
    const isWrong = (id) => this.#sockets.states[id].finishedTasks !== this.#counters[id]
    const wrong = () => [...this.#counters.keys()].filter(isWrong)
    await until(() => wrong().length === 0, TASK_WINDOW_MS + REPLICATION_TIMEOUT_MS)
    return summarize('actors that did not report each task once', wrong())
  }

  /** Increments every actor once more, which each client must hear of. */
  async #auditCounters(url) {
    const expected = this.#counters.map((count) => count + 1)
    const idsWhere = (isWrong) => [...expected.keys()].filter(isWrong)
    const found = await call(url, 'increment-counters', { count: expected.length })
    const keys = await call(url, 'list-actor-keys', { count: expected.length })

    const wrongCounts = idsWhere((id) => found[id] !== expected[id])
    const wrongKeys = idsWhere((id) => keys[id].filter((key) => key.startsWith('step-')).length !== expected[id])
    const lostNotes = this.#notes.filter(([id, note]) => !keys[id].includes(note))
    const outdated = () => idsWhere((id) => this.#sockets.states[id].count !== found[id])
    await until(() => outdated().length === 0, REPLICATION_TIMEOUT_MS)
    return [
      ...summarize('actors with a wrong count', wrongCounts),
      ...summarize('actors with wrong keys', wrongKeys),
      ...summarize('notes lost', lostNotes),
      ...summarize('sockets that missed the last broadcast', outdated()),
      ...summarize('sockets that closed unexpectedly', this.#sockets.failures),
    ]
  }

  async #auditSessions(url) {
    let wrong
    let found
    await until(async () => {
      found = new Map(await call(url, 'list-sessions'))
      wrong = [...this.#sessions].filter(([id, versions]) => !versions.includes(found.get(id))).map(([id]) => id)
      return wrong.length === 0
    }, REPLICATION_TIMEOUT_MS)

    return [
      ...summarize(
        'sessions lost',
        wrong.filter((id) => !found.has(id)),
      ),
      ...summarize(
        'session updates or deletions undone',
        wrong.filter((id) => found.has(id)),
      ),
    ]
  }

  /** Every mail must have run. Every job of the backlog must have run or still be queued. */
  async #auditJobs(url) {
    const { hasFaults, jobLog, size } = this.#options
    await until(async () => (await call(url, 'count-mails')) === 0, DRAIN_TIMEOUT_MS)

    // Read the queue before the log, because jobs move from the queue to the log.
    const queued = new Set(await call(url, 'list-reports'))
    const runs = new Map()
    for (const id of readFileSync(jobLog, 'utf8').split('\n')) runs.set(id, (runs.get(id) ?? 0) + 1)

    const added = [...Array.from({ length: size.jobs }, (_, n) => `report-${n}`), ...this.#mails]
    return [
      ...summarize(
        'jobs lost',
        added.filter((id) => !runs.has(id) && !queued.has(id)),
      ),
      ...summarize('jobs that ran twice', hasFaults ? [] : added.filter((id) => runs.get(id) > 1)),
    ]
  }

  async #auditInvoices(url) {
    const ids = await call(url, 'list-invoices')
    const lost = [...this.#invoices].filter(([id, number]) => ids[number - 1] !== id).map(([id]) => id)
    return [
      ...summarize('service calls lost', lost),
      ...summarize(
        'service calls applied twice',
        ids.filter((id, i) => ids.indexOf(id) !== i),
      ),
    ]
  }
}
