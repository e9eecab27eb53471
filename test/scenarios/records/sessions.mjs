// Each session is written at most once after seeding, so only one final value is correct, even after a network partition.
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'
import { REPLICATION_TIMEOUT_MS } from './findings.mjs'

export class SessionRecords {
  operations = { login: this.#logIn, read: this.#read, change: this.#changeSeed }
  /** Session id → its last acknowledged step, and the versions that it may have. `undefined` means deleted. */
  #sessions = new Map()
  #missedReads = []
  #changedSeeds = 0
  #seeds
  #seeding

  constructor({ size }) {
    this.#seeds = size.sessions
  }

  async seed(step) {
    await call(step.url, 'seed-sessions', { count: this.#seeds })
    this.#seeding = step
    for (let n = 0; n < this.#seeds; n++) this.#sessions.set(`seed-${n}`, { step, versions: [0] })
  }

  async #write(step, id, version) {
    // A write with no reply allows both outcomes.
    const before = this.#sessions.get(id) ?? { step, versions: [undefined] }
    this.#sessions.set(id, { ...before, versions: [...before.versions, version] })
    await call(step.url, version === undefined ? 'destroy-session' : 'set-session', { id })
    this.#sessions.set(id, { step, versions: [version] })
  }

  #logIn(step) {
    return this.#write(step, step.id, 1)
  }

  /** Updates or deletes the next session in the first half of the seed. */
  #changeSeed(step) {
    if (this.#changedSeeds >= Math.floor(this.#seeds / 2)) return this.#logIn(step)
    const index = this.#changedSeeds++
    return this.#write(step, `seed-${index}`, index % 2 === 0 ? 1 : undefined)
  }

  /** Reads from the second half of the seed, which never changes. */
  async #read({ n, url }) {
    const id = `seed-${this.#seeds - 1 - ((n * 7919) % Math.ceil(this.#seeds / 2))}`
    if ((await call(url, 'get-session', { id })) !== 0) this.#missedReads.push({ ...this.#seeding, id })
  }

  async audit(urls, findings) {
    await Promise.all(urls.map((url) => this.#auditProcess(url, findings)))
    findings.add('reads that missed an existing session', this.#missedReads)
  }

  async #auditProcess(url, findings) {
    let found
    let wrong
    await until(async () => {
      found = new Map(await call(url, 'list-sessions'))
      wrong = [...this.#sessions]
        .filter(([id, { versions }]) => !versions.includes(found.get(id)))
        .map(([id, { step }]) => ({ ...step, id }))
      return findings.unexcused('sessions lost', wrong).length === 0
    }, REPLICATION_TIMEOUT_MS)

    for (const step of wrong) {
      findings.add(found.has(step.id) ? 'session updates or deletions undone' : 'sessions lost', [step])
    }
  }
}
