// The operations of workload.mjs that use a counter, expiring values, a watch and alarms.
import { appendFileSync } from 'node:fs'
import { Actor } from 'tsunagi'

/** The clocks of a node and of a store's loader or server are read at different moments. */
const CLOCK_TOLERANCE_MS = 100

/** Each value is the earliest time at which it may expire. */
async function reportChanges(offers, report, port) {
  const deadlines = new Map()
  for await (const { type, key, value } of offers.watch()) {
    if (type === 'put') deadlines.set(key, value)
    if (type === 'delete' && Date.now() < deadlines.get(key) - CLOCK_TOLERANCE_MS) report(`${key} expired early`)
    report(`${key} ${type} at ${port}`)
  }
}

export function openValues(node, { jobLog, port }) {
  const report = (effect) => appendFileSync(jobLog, `${effect}\n`)
  const store = node.store({ name: 'values' })
  const offers = store.namespace('offers')

  // A watch that fails takes the process down, which fails the scenario.
  void reportChanges(offers, report, port)

  class Timer extends Actor {
    state = { rings: 0 }

    start(delayMs) {
      this.state.dueAt = Date.now() + delayMs
      this.setAlarm(this.state.dueAt)
    }

    onAlarm() {
      this.state.rings++
      this.state.isEarly ||= Date.now() < this.state.dueAt - CLOCK_TOLERANCE_MS
      report(`${this.id} rang`)
    }

    inspect() {
      return this.state
    }
  }
  // Most timers have stopped by the time that they are due.
  void node.hostActors({ Timer }, { idleTimeout: 2000 })

  const readExpiry = async (id) => (await offers.getEntry(id, { consistent: 'strict' }))?.expiresAt
  return {
    'count-visit': () => store.increment('visits'),
    'get-visits': () => store.get('visits', { consistent: 'strict' }),
    async 'add-offer'({ id, ttl }) {
      await offers.put(id, Date.now() + Number(ttl), { ttl: Number(ttl) })
      return readExpiry(id)
    },
    'get-expiries': ({ ids }) => Promise.all(ids.split(',').map(readExpiry)),
    'start-timer': ({ id, delayMs }) => node.actor('Timer', id).start(Number(delayMs)),
    'inspect-timers': ({ ids }) => Promise.all(ids.split(',').map((id) => node.actor('Timer', id).inspect())),
  }
}
