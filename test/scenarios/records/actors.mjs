// Actors with storage, tasks and a WebSocket each. A call adds its id to the state and to the storage, and schedules a task.
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'
import { Sockets } from '../sockets.mjs'
import { REPLICATION_TIMEOUT_MS } from './findings.mjs'

/** Covers the seeded tasks, and a task's backoff after a crash. */
const TASK_TIMEOUT_MS = 65_000

export class ActorRecords {
  operations = { step: this.#increment, note: this.#sendNote }
  /** By actor: the acknowledged calls, and the notes. */
  #actors
  #sockets
  #options

  constructor(options) {
    this.#options = options
    this.#actors = Array.from({ length: options.actors }, () => ({ calls: [], notes: [] }))
  }

  async seed(step) {
    const { actors: count, targets, taskWindowMs } = this.#options
    this.#sockets = new Sockets(count, targets)
    await this.#sockets.connected()
    await call(step.url, 'increment-counters', { id: step.id, count, taskWindowMs })
    for (const { calls } of this.#actors) calls.push(step)
  }

  #pick() {
    return Math.floor(Math.random() * this.#actors.length)
  }

  async #increment(step) {
    const first = this.#pick()
    await call(step.url, 'increment-counters', { id: step.id, first, count: 1, taskWindowMs: 1000 })
    this.#actors[first].calls.push(step)
  }

  async #sendNote(step) {
    const actor = this.#pick()
    step.url = this.#sockets.urls[actor]
    step.isOwed = await this.#sockets.sendNote(actor, step.id)
    this.#actors[actor].notes.push(step)
  }

  async audit([url], findings) {
    const count = this.#actors.length
    const actorsWhere = (isWrong) => [...this.#actors.keys()].filter(isWrong).map((id) => ({ id }))
    const { states } = this.#sockets

    // This only listens, because a call could wake an actor whose tasks had been forgotten.
    await this.#sockets.connected()
    const kept = this.#actors.map(
      ({ calls }) => calls.flatMap((step) => findings.unexcused('actor calls lost', [step])).length,
    )
    const waiting = () => actorsWhere((id) => states[id].count < kept[id] || states[id].pendingTasks > 0)
    await until(() => waiting().length === 0, TASK_TIMEOUT_MS)
    const describe = ({ id }) => ({ id: `${id} reported ${JSON.stringify(states[id])} after ${kept[id]} calls` })
    findings.add('actors that did not report each call and task', waiting().map(describe))

    const contents = await call(url, 'inspect-counters', { count })
    for (const [actor, content] of contents.entries()) this.#auditActor(actor, content, findings)

    // Each client must hear of one more call.
    const counts = await call(url, 'increment-counters', { id: 'audit', count })
    const outdated = () => actorsWhere((id) => states[id].count !== counts[id])
    await until(() => outdated().length === 0, REPLICATION_TIMEOUT_MS)
    findings.add('sockets that missed the last broadcast', outdated())
    findings.add('socket messages without a reply', this.#sockets.unanswered)
    findings.add('sockets that closed unexpectedly', this.#sockets.failures)
  }

  #auditActor(actor, { steps, finished, taskKeys, keys }, findings) {
    const { calls, notes } = this.#actors[actor]
    const report = (what, found) =>
      findings.add(
        what,
        found.map((step) => ({ ...step, id: `${step.id} of actor ${actor}` })),
      )
    const absentFrom = (ids, expected) => expected.filter(({ id }) => !ids.includes(id))
    // A call with no reply may have taken effect too, but only once and as a whole.
    const asSteps = (ids) => ids.map((id) => this.#options.findStep(id))
    const repeated = (ids, by = ids) => asSteps(ids.filter((_id, index) => by.indexOf(by[index]) !== index))
    const stepKeys = keys.filter((key) => !key.startsWith('note-'))

    report('actor calls lost', absentFrom(steps, calls))
    report('actor calls applied twice', repeated(steps))
    report('storage keys lost', absentFrom(keys, asSteps(steps)))
    report('storage keys without their state', absentFrom(steps, asSteps(stepKeys)))
    report('tasks lost', absentFrom(finished, asSteps(steps)))
    report('calls with two tasks', repeated(finished))
    report('tasks applied twice', repeated(finished, taskKeys))
    report(
      'socket messages lost',
      absentFrom(keys, notes).filter(({ isOwed }) => isOwed()),
    )
  }
}
