// Computed values and a distributed function. Each price changes once, so a missed invalidation stays visible until the audit.
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'
import { REPLICATION_TIMEOUT_MS } from './findings.mjs'

/** Some invalidations arrive during the computation, which takes 100 ms, and others after it. */
const INVALIDATION_DELAYS_MS = [20, 60, 100, 140, 400]

export class ComputationRecords {
  operations = { price: this.#changePrice, tax: this.#runFunction }
  #changes = []
  #wrongResults = []
  #seeding
  #options

  constructor(options) {
    this.#options = options
  }

  async seed(step) {
    await this.#runFunction(step)
    this.#seeding = step
  }

  /** Reads a price on one process, while another changes its source and invalidates it. */
  async #changePrice(step) {
    const { id, n, url } = step
    const urls = this.#options.targets()
    const reader = urls[(urls.indexOf(url) + 1) % urls.length]
    const change = async () => {
      await sleep(INVALIDATION_DELAYS_MS[n % INVALIDATION_DELAYS_MS.length])
      writeFileSync(join(dirname(this.#options.jobLog), id), '')
      await call(url, 'invalidate-price', { id })
      this.#changes.push(Object.assign(step, { reader }))
    }
    const outcomes = await Promise.allSettled([call(reader, 'get-prices', { ids: id }), change()])
    for (const { reason } of outcomes) if (reason !== undefined) throw reason
  }

  async #runFunction(step) {
    if ((await call(step.url, 'add-tax', { net: step.n })) !== step.n * 1.25) this.#wrongResults.push(step)
  }

  async audit(urls, findings) {
    const ids = this.#changes.map(({ id }) => id)
    let views
    const outdated = () => this.#changes.filter((_, index) => views.some((prices) => !prices[index].isChanged))
    await until(async () => {
      views = await Promise.all(urls.map((url) => call(url, 'get-prices', { ids })))
      return findings.unexcused('invalidations lost', outdated()).length === 0
    }, REPLICATION_TIMEOUT_MS)

    const wasComputedTwice = (_, index) => views.some((prices) => prices[index].by !== views[0][index].by)
    for (const step of outdated()) findings.add('invalidations lost', [step])
    findings.add('computed values that differ between processes', this.#changes.filter(wasComputedTwice))
    findings.add('function calls with a wrong result', this.#wrongResults)
    if (this.#options.countEffects().get('definition') > 1) findings.add('function definitions lost', [this.#seeding])
  }
}
