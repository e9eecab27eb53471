// Generates load on workload.mjs, records every operation outside the cluster, and audits the cluster against that history.
//
// A *step* is one operation: `{ id, n, url, from, to }`, with the process that received it and the times at which it began and ended.
// Each class in records/ sends the steps of one feature, and later checks what became of them.
import { readFileSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { now, until } from './clock.mjs'
import { ActorRecords } from './records/actors.mjs'
import { ComputationRecords } from './records/computations.mjs'
import { Findings } from './records/findings.mjs'
import { JobRecords } from './records/jobs.mjs'
import { MessageRecords } from './records/messages.mjs'
import { LockRecords, ServiceRecords } from './records/sequences.mjs'
import { SessionRecords } from './records/sessions.mjs'
import { AlarmRecords, CounterRecords, ExpiryRecords } from './records/values.mjs'

const CLIENTS = 4
const THINK_TIME_MS = 20

const defaults = {
  actors: 0,
  excuse: () => [],
  retriesConnections: true,
  // About as long as a full-size deploy, so that the actors' first tasks fall due in each of its phases.
  taskWindowMs: 60_000,
}

/** Whether a process closed its port just as the request was routed to it. Load balancers retry these requests. */
const isConnectionError = ({ code }) => code === 'ECONNREFUSED' || code === 'ECONNRESET'

export class Ledger {
  /** Every step so far, by id. One that has succeeded has `isAcknowledged`, and one that has failed has an `error`. */
  steps = new Map()
  findings
  #options
  #records
  #operations
  #acknowledged = 0
  #slowestMs = 0
  #sequence = 0
  #running = []
  #isRunning = false

  /**
   * @param options.targets returns the URLs of the processes that currently receive traffic
   * @param options.size the numbers of `sessions` and `jobs` to seed
   * @param options.jobLog the file in which the application reports its side effects
   * @param options.excuse see `Findings`. By default, no request may fail, and nothing may be lost or repeated
   * @param options.actors the number of actors, each with storage, tasks and a WebSocket
   * @param options.hasCoordination whether to use the features in coordination.mjs
   * @param options.hasValues whether to use those in values.mjs
   * @param options.ratePerSecond sends steps at this rate, even while others hang. By default, each of four clients waits for its reply
   * @param options.retriesConnections whether a refused or reset connection is acceptable
   */
  constructor(options) {
    this.#options = { ...defaults, ...options }
    const { actors, excuse, hasCoordination, hasValues, jobLog } = this.#options
    writeFileSync(jobLog, '')
    this.findings = new Findings(excuse)

    const context = { ...this.#options, countEffects: () => this.#countEffects(), findStep: (id) => this.steps.get(id) }
    this.#records = [
      SessionRecords,
      JobRecords,
      ServiceRecords,
      ...(actors > 0 ? [ActorRecords] : []),
      ...(hasCoordination ? [MessageRecords, ComputationRecords, LockRecords] : []),
      ...(hasValues ? [CounterRecords, ExpiryRecords, AlarmRecords] : []),
    ].map((Records) => new Records(context))
    this.#operations = this.#records.flatMap((records) =>
      Object.entries(records.operations).map(([kind, operation]) => ({ kind, send: operation.bind(records) })),
    )
  }

  get summary() {
    return `${this.#acknowledged} operations, slowest ${Math.round(this.#slowestMs)} ms`
  }

  get #failures() {
    return [...this.steps.values()].filter(({ error }) => error !== undefined)
  }

  /** Seeds the cluster, and starts the load. */
  async start() {
    const { ratePerSecond, targets } = this.#options
    const seeding = { id: 'seed', n: 0, url: targets()[0], from: now() }
    this.steps.set(seeding.id, seeding)
    for (const records of this.#records) await records.seed?.(seeding)
    seeding.to = now()

    this.#isRunning = true
    if (ratePerSecond === undefined) this.#running = Array.from({ length: CLIENTS }, () => this.#runClient())
    else void this.#runAtRate(ratePerSecond)
    await this.progress()
  }

  /** Waits until `count` more operations are acknowledged. */
  async progress(count = 50) {
    const goal = this.#acknowledged + count
    if (!(await until(() => this.#acknowledged >= goal, 60_000))) {
      throw new Error(`the application stopped serving requests: ${this.#failures.at(-1)?.error}`)
    }
  }

  /** Waits until the next `count` steps all succeed, and starts over whenever one fails. */
  async recovery(count = 50) {
    let first = this.steps.size
    const hasRecovered = () => {
      const next = [...this.steps.values()].slice(first, first + count)
      if (next.some(({ error }) => error !== undefined)) first = this.steps.size
      return next.filter(({ isAcknowledged }) => isAcknowledged).length === count
    }
    if (await until(hasRecovered, 60_000)) return

    const hanging = [...this.steps.values()].filter(({ to }) => to === Infinity).map(({ id }) => id)
    throw new Error(`the application did not recover. Hanging: ${hanging.slice(0, 5)}. ${this.#failures.at(-1)?.error}`)
  }

  /** Stops the load, and returns a description of each violated guarantee. */
  async audit() {
    this.#isRunning = false
    await Promise.all(this.#running)

    for (const records of this.#records) {
      this.#options.log?.(`auditing ${records.constructor.name}`)
      await records.audit(this.#options.targets(), this.findings)
    }
    this.findings.add(
      'failed requests',
      this.#failures.map((step) => ({ ...step, id: `${step.id}: ${step.error}` })),
    )
    return this.findings.violations
  }

  async #runClient() {
    for (; this.#isRunning; await sleep(THINK_TIME_MS)) await this.#send()
  }

  async #runAtRate(ratePerSecond) {
    for (; this.#isRunning; await sleep(1000 / ratePerSecond)) this.#running.push(this.#send())
  }

  async #send() {
    const urls = this.#options.targets()
    if (urls.length === 0) return

    const n = this.#sequence++
    const { kind, send } = this.#operations[n % this.#operations.length]
    const url = urls[Math.floor(n / this.#operations.length) % urls.length]
    const step = { id: `${kind}-${n}`, n, url, from: now(), to: Infinity }
    this.steps.set(step.id, step)
    try {
      await send(step)
      step.isAcknowledged = true
      this.#acknowledged++
      this.#slowestMs = Math.max(this.#slowestMs, now() - step.from)
    } catch (error) {
      if (!this.#options.retriesConnections || !isConnectionError(error)) step.error = error.message
    }
    step.to = now()
  }

  /** How often the application has reported each side effect. */
  #countEffects() {
    const counts = new Map()
    for (const id of readFileSync(this.#options.jobLog, 'utf8').split('\n')) counts.set(id, (counts.get(id) ?? 0) + 1)
    return counts
  }
}
