// Checks the shop's externally visible side effects: its cron job, its locks and its cache.
import { now } from './clock.mjs'

const CRON_INTERVAL_MS = 2000

export class SideEffects {
  #shop
  #startedAt = Date.now()

  constructor(shop) {
    this.#shop = shop
  }

  #effects(what, which) {
    return this.#shop.deeds.filter((deed) => deed.what === what && deed.which === which)
  }

  /** Returns the holders of a lock or singleton, and when each held it. */
  #holders(which) {
    return this.#effects('begin', which).map(({ server, at: from }) => {
      const end = this.#shop.deeds.find(
        (deed) => deed.what === 'end' && deed.which === which && deed.server === server && deed.at >= from,
      )
      return { server, from, to: end?.at ?? server.stoppedAt }
    })
  }

  /** Checks mutual exclusion, except where an injected fault excuses an overlap. */
  #checkHolders(which) {
    const holders = this.#holders(which).sort((a, b) => a.from - b.from)
    for (const [i, { from, server }] of holders.entries()) {
      const other = holders.slice(0, i).find((one) => one.to > from && one.server !== server)
      if (other === undefined || other.server.hadTrouble(from, from + 1)) continue
      this.#shop.notice('lock had two holders', `${which}: ${other.server.child.pid} and ${server.child.pid}`)
    }
  }

  /** Exactly one process sends reminders. */
  get hasReminders() {
    return this.#holders('reminders').filter(({ server, to }) => to === Infinity && server.isRunning).length === 1
  }

  /** A process that loses its quorum may have claimed a run without learning of it. */
  #mayBeSkipped(due) {
    const { outage } = this.#shop
    const at = now() - (Date.now() - due)
    const hasOthers = outage.servers.length < this.#shop.up.length
    return at > outage.from - CRON_INTERVAL_MS && at < (hasOthers ? outage.from : outage.to)
  }

  /** @param end the wall-clock time when the scenario finished */
  check(end) {
    const { servers } = this.#shop
    for (
      let due = Math.ceil(this.#startedAt / CRON_INTERVAL_MS) * CRON_INTERVAL_MS;
      due < end;
      due += CRON_INTERVAL_MS
    ) {
      const runs = this.#effects('report', new Date(due).toISOString())
      const by = `the run at ${new Date(due).toISOString()}: ${runs.map(({ server }) => server.child.pid)}`
      if (runs.length === 0 && !this.#mayBeSkipped(due)) this.#shop.notice('job did not run', by)
      if (runs.length > 1) this.#shop.notice('job ran twice', by)
    }
    this.#checkHolders('invoice')
    this.#checkHolders('reminders')
    // Each process may fetch the rates once per expiry. Keyv itself deletes a value that has expired by the local clock.
    const expiries = Math.ceil((Date.now() - this.#startedAt) / 60_000) + this.#shop.clockJumps
    const fetches = this.#effects('fetch', 'rates').filter(({ server, at }) => !this.#shop.lackedQuorum(server, at))
    const times = fetches.length - servers.length * expiries
    if (times > 0) this.#shop.notice('value computed again, though cached', 'the rates', { times })
  }
}
