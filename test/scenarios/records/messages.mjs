// Calls and broadcasts. Providers and subscribers report what they receive to a file outside the cluster.
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'
import { REPLICATION_TIMEOUT_MS } from './findings.mjs'

/** A process that stops sooner than this after a broadcast may take it along, whether it sent it or was to receive it. */
const DELIVERY_MS = 2000

export class MessageRecords {
  operations = { quote: this.#quote, news: this.#broadcast }
  #calls = []
  /** For each broadcast, a promise of the deliveries that it owes. */
  #deliveries = []
  #options

  constructor(options) {
    this.#options = options
  }

  async #quote(step) {
    this.#calls.push(step)
    step.reply = await call(step.url, 'quote', { id: step.id })
  }

  async #broadcast(step) {
    const { targets } = this.#options
    const listeners = targets()
    await call(step.url, 'broadcast', { id: step.id })

    const listDeliveries = () =>
      listeners
        .filter((listener) => targets().includes(listener) && targets().includes(step.url))
        .map((listener) => ({ ...step, listener, id: `${step.id} at ${new URL(listener).port}` }))
    this.#deliveries.push(sleep(DELIVERY_MS).then(listDeliveries))
  }

  async audit(_urls, findings) {
    const deliveries = (await Promise.all(this.#deliveries)).flat()
    let counts
    const missed = () => deliveries.filter(({ id }) => !counts.has(id))
    await until(() => {
      counts = this.#options.countEffects()
      return findings.unexcused('broadcasts missed', missed()).length === 0
    }, REPLICATION_TIMEOUT_MS)

    const isRepeated = ({ id }) => counts.get(id) > 1
    const isWrong = ({ id, reply }) => reply !== undefined && (reply !== `price of ${id}` || !counts.has(id))
    findings.add('broadcasts missed', missed())
    findings.add('broadcasts delivered twice', deliveries.filter(isRepeated))
    findings.add('calls that ran twice', this.#calls.filter(isRepeated))
    findings.add('calls with a wrong reply', this.#calls.filter(isWrong))
  }
}
