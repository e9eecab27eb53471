// Every mail must have run. Every job of the seeded backlog must have run or still be queued.
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'

/** A killed worker's job can stay locked for BullMQ's `lockDuration` plus `stalledInterval`. */
const DRAIN_TIMEOUT_MS = 70_000

export class JobRecords {
  operations = { mail: this.#addMail }
  #added = []
  #seeding
  #options

  constructor(options) {
    this.#options = options
  }

  async seed(step) {
    await call(step.url, 'seed-jobs', { count: this.#options.size.jobs })
    this.#seeding = step
  }

  async #addMail(step) {
    await call(step.url, 'add-job', { id: step.id })
    this.#added.push(step)
  }

  async audit([url], findings) {
    if (!(await until(async () => (await call(url, 'count-mails')) === 0, DRAIN_TIMEOUT_MS))) {
      findings.add('queues that did not drain', [{ id: 'mails' }])
    }

    // Read the queue before the log, because jobs move from the queue to the log.
    const queued = new Set(await call(url, 'list-reports'))
    const runs = this.#options.countEffects()
    const backlog = Array.from({ length: this.#options.size.jobs }, (_, n) => ({ ...this.#seeding, id: `report-${n}` }))
    for (const step of [...backlog, ...this.#added]) {
      if (!runs.has(step.id) && !queued.has(step.id)) findings.add('jobs lost', [step])
      if (runs.get(step.id) > 1) findings.add('jobs that ran twice', [step])
    }
  }
}
