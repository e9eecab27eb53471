// Load for examples/deploy/node.mjs, whose only state is a counter. A lost write shows as a count that is handed out again.
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../clock.mjs'
import { summarize } from '../records/findings.mjs'
import { request } from '../requests.mjs'

const INTERVAL_MS = 50
/** Longer than a write waits for a quorum. */
const REQUEST_TIMEOUT_MS = 15_000

export class Visits {
  /** The event that is under way, and whether a visit that begins during it may fail. */
  event = { name: 'the start', mayFail: false }
  #targets
  #counts = new Set()
  #highest = 0
  #lost = []
  #failed = []
  #pending = new Set()
  #timer

  constructor(targets) {
    this.#targets = targets
  }

  get summary() {
    return `${this.#counts.size} visits`
  }

  start() {
    let turn = 0
    this.#timer = setInterval(() => {
      const urls = this.#targets()
      if (urls.length === 0) return
      const visit = this.#visit(urls[turn++ % urls.length]).finally(() => this.#pending.delete(visit))
      this.#pending.add(visit)
    }, INTERVAL_MS)
  }

  /** Waits until every instance has acknowledged a new visit, and all earlier visits have ended. */
  async progress() {
    for (const url of this.#targets()) {
      if (!(await until(() => this.#visit(url), 60_000))) throw new Error(`${this.event.name}: ${url} accepts no write`)
    }
    await Promise.all(this.#pending)
  }

  async audit() {
    clearInterval(this.#timer)
    await this.progress()
    return [...summarize('increments lost', this.#lost), ...summarize('failed visits', this.#failed)]
  }

  /** Resolves with whether the visit was acknowledged. */
  async #visit(url) {
    const { event } = this
    const floor = this.#highest
    const { status, body, code } = await request(url, REQUEST_TIMEOUT_MS).catch((error) => error)
    if (status !== 200) {
      // A load balancer retries the requests that were routed to an instance just as it stopped.
      const isRetried = (code === 'ECONNREFUSED' || code === 'ECONNRESET') && !this.#targets().includes(url)
      if (!isRetried && !event.mayFail && !this.event.mayFail)
        this.#failed.push(`${event.name}: ${status ?? code} from ${url}`)
      return sleep(INTERVAL_MS, false)
    }

    const count = Number(/\d+/.exec(body))
    if (count <= floor || this.#counts.has(count))
      this.#lost.push(`${event.name}: visit ${count} followed visit ${floor}`)
    this.#counts.add(count)
    this.#highest = Math.max(this.#highest, count)
    return true
  }
}
