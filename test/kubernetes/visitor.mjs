import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../scenarios/clock.mjs'
import { summarize } from '../scenarios/records/findings.mjs'
import { request } from '../scenarios/requests.mjs'

/** The `Ledger` for examples/deploy/node.mjs, whose only state is a visit counter: the count must keep increasing. */
export class Visitor {
  #targets
  #count = 0
  #problems = []
  #isRunning = true
  #visiting

  constructor({ targets }) {
    this.#targets = targets
  }

  get summary() {
    return `${this.#count} visits`
  }

  async start() {
    this.#visiting = this.#visit()
    await this.progress()
  }

  async progress() {
    const goal = this.#count + 20
    if (!(await until(() => this.#count >= goal))) throw new Error(`the count stopped: ${this.#problems.at(-1)}`)
  }

  async audit() {
    this.#isRunning = false
    await this.#visiting
    return summarize('failed visits', this.#problems)
  }

  async #visit() {
    for (let n = 0; this.#isRunning; n++, await sleep(20)) {
      const urls = this.#targets()
      if (urls.length === 0) continue

      try {
        const { status, body } = await request(urls[n % urls.length])
        if (status !== 200) throw new Error(`a visit failed with ${status}`)

        const count = Number(/\d+/.exec(body))
        if (count <= this.#count) this.#problems.push(`visit ${count} followed visit ${this.#count}`)
        this.#count = count
      } catch (error) {
        this.#problems.push(error.message)
      }
    }
  }
}
