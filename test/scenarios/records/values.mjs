// A counter, expiring values with a watcher on each process, and alarms. Watchers and alarms report to a file outside the cluster.
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'
import { REPLICATION_TIMEOUT_MS } from './findings.mjs'

/** Long enough for another process, and often another build, to take over in the meantime. */
const DELAY_MS = 8000
const HOUR_MS = 3_600_000
/** A process that stops sooner than this after a change need not have seen it. */
const DELIVERY_MS = 3000
/** An idle actor's alarm can be late if its host has just changed. */
const ALARM_TIMEOUT_MS = 30_000

const idsOf = (steps) => steps.map(({ id }) => id)

export class CounterRecords {
  operations = { visit: this.#visit }
  #visits = []

  async #visit(step) {
    this.#visits.push(step)
    step.count = await call(step.url, 'count-visit')
  }

  async audit([url], findings) {
    const total = await call(url, 'get-visits')
    const counted = this.#visits.filter(({ isAcknowledged }) => isAcknowledged)
    const counts = counted.map(({ count }) => count)
    const isLost = ({ count }, index) => count > total || counts.lastIndexOf(count) !== index
    findings.add('increments lost', counted.filter(isLost))
    // A request with no reply may have counted too.
    if (total > this.#visits.length) findings.add('increments applied twice', [{ id: `${total} visits` }])
  }
}

export class ExpiryRecords {
  operations = { offer: this.#addOffer }
  #offers = []
  /** For each change, a promise of the watch events that it owes. */
  #events = []
  #options

  constructor(options) {
    this.#options = options
  }

  /** Every other offer expires during the scenario. */
  async #addOffer(step) {
    const { id, url } = step
    step.isBrief = this.#offers.length % 2 === 0
    step.expiresAt = await call(url, 'add-offer', { id, ttl: step.isBrief ? DELAY_MS : HOUR_MS })
    this.#offers.push(step)

    const watchers = this.#options.targets()
    const listOwed = (type) => () => {
      const running = watchers.filter((watcher) => this.#options.targets().includes(watcher))
      return running.map((watcher) => eventOf(step, type, watcher))
    }
    this.#events.push(sleep(DELIVERY_MS).then(listOwed('put')))
    if (step.isBrief) this.#events.push(sleep(DELAY_MS + DELIVERY_MS).then(listOwed('delete')))
  }

  async audit(urls, findings) {
    // A process that started later finds these offers in its watch's snapshot.
    const lasting = this.#offers.filter(({ isBrief }) => !isBrief)
    const events = (await Promise.all(this.#events)).flat()
    events.push(...urls.flatMap((url) => lasting.map((step) => eventOf(step, 'put', url))))

    let counts
    const missed = () => events.filter(({ id }) => !counts.has(id))
    await until(() => {
      counts = this.#options.countEffects()
      return missed().length === 0
    }, REPLICATION_TIMEOUT_MS)
    const isRepeated = ({ id }) => counts.get(id) > 1
    const isEarly = ({ id }) => counts.has(`${id} expired early`)
    findings.add('watch events missed', missed())
    findings.add('watch events delivered twice', events.filter(isRepeated))
    findings.add('values that expired early', this.#offers.filter(isEarly))

    for (const url of urls) {
      const expiries = await call(url, 'get-expiries', { ids: idsOf(this.#offers) })
      const isWrong = ({ isBrief, expiresAt }, index) =>
        expiresAt === null || expiries[index] !== (isBrief ? null : expiresAt)
      findings.add('values lost, or with a wrong expiry', this.#offers.filter(isWrong))
    }
  }
}

function eventOf(step, type, watcher) {
  return { ...step, id: `${step.id} ${type} at ${new URL(watcher).port}` }
}

export class AlarmRecords {
  operations = { timer: this.#startTimer }
  #timers = []
  #options

  constructor(options) {
    this.#options = options
  }

  async #startTimer(step) {
    await call(step.url, 'start-timer', { id: step.id, delayMs: DELAY_MS })
    this.#timers.push(step)
  }

  async audit([url], findings) {
    // This only listens, because a call could wake an actor whose alarm had been forgotten.
    const listSilent = () => {
      const counts = this.#options.countEffects()
      return this.#timers.filter(({ id }) => !counts.has(`${id} rang`))
    }
    await until(() => listSilent().length === 0, DELAY_MS + ALARM_TIMEOUT_MS)
    findings.add('alarms lost', listSilent())

    // An alarm can run again, but only one run may commit.
    const states = await call(url, 'inspect-timers', { ids: idsOf(this.#timers) })
    const isWrong = (_step, index) => states[index].rings !== 1 || states[index].isEarly
    findings.add('alarms that were early, or not committed exactly once', this.#timers.filter(isWrong))
  }
}
