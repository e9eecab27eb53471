// A release that removes a task can leave every stored actor with a due task that no host defines. Starting those actors
// again is usually pointless until the hosts or their code change, so their wakes back off.
//
// A feature flag can bring a task back without either change, and only a new instance shows that. So each host keeps
// starting one waiting actor per class, a *scout*, and ends the backoff when a scout defines its task. Each scout is
// chosen afresh, because a fixed one could be deleted, move, or stay live with its old definitions. Other instances prove
// nothing: with a flag per actor, each of them would restart the whole class.
//
// The backoff exists only in each host's memory. The stored wake time stays overdue, so a host that starts later, with
// any version, tries at once.
import { getOrAdd } from '../../base/maps.ts'
import { splitAddress } from '../protocol/wire.ts'
import type { Host } from '../runtime/live-actor.ts'

const MIN_RETRY_DELAY_MS = 60_000
const MAX_RETRY_DELAY_MS = 3_600_000
const SCOUT_INTERVAL_MS = 15_000
const MIN_CHECK_INTERVAL_MS = 1000
/** Per class. A node tracks no more conditions of one kind anyway. */
const MAX_REPORTED_ACTORS = 100

/** The wakes of one class's actors. Times are on the wall clock. */
interface Wakes {
  /** Suspends an actor's wakes until its waiting tasks should be retried, or another of its tasks is due. */
  defer(address: string, retryAt: number, nextTaskAt: number): void
  /** Resumes one actor's wakes. */
  resume(address: string): void
  retryNow(): void
}

interface WaitingActor {
  /** One of the tasks that it waits for. For a scout, the task for which it was chosen. */
  readonly name: string
  /** All queues that it may be in. */
  readonly names: readonly string[]
  /** When it started waiting, on the monotonic clock. */
  readonly since: number
  readonly isScout: boolean
}

interface WaitingClass {
  readonly wakes: Wakes
  /** By task name: the addresses that wait for it. Names and addresses take turns to provide the scout, in this order. */
  readonly queues: Map<string, Set<string>>
  /** By address. */
  readonly actors: Map<string, WaitingActor>
  /** On the monotonic clock. */
  nextScoutAt: number
}

/** The actors, live or stopped, that a host has found waiting for a task that no host defines. */
export class WaitingTasks {
  readonly #host: Host
  readonly #classes = new Map<string, WaitingClass>()
  #checkedAt = Number.NEGATIVE_INFINITY

  constructor(host: Host) {
    this.#host = host
  }

  /** Called when the host starts to follow a class's wake times, or starts over. */
  follow(className: string, wakes: Wakes): void {
    this.#classes.set(className, { wakes, queues: new Map(), actors: new Map(), nextScoutAt: 0 })
  }

  /** Backs off an actor that has nothing else to run before `nextTaskAt`. Returns false if its class is not followed yet. */
  add(address: string, names: ReadonlySet<string>, nextTaskAt: number): boolean {
    const { clock, wallClock } = this.#host.environment
    const waiting = this.#classes.get(splitAddress(address)[0])
    if (waiting === undefined) return false

    if (waiting.queues.size === 0) waiting.nextScoutAt = clock.now() + SCOUT_INTERVAL_MS
    const before = waiting.actors.get(address)
    const since = before?.since ?? clock.now()
    const allNames = [...new Set([...(before?.names ?? []), ...names])]
    for (const name of names) {
      getOrAdd(waiting.queues, name, () => new Set<string>()).add(address)
      waiting.actors.set(address, { name, names: allNames, since, isScout: false })
    }
    // Waiting as long again doubles the delay, however many passes other tasks have caused in between.
    const delay = Math.min(MAX_RETRY_DELAY_MS, Math.max(MIN_RETRY_DELAY_MS, clock.now() - since))
    waiting.wakes.defer(address, wallClock() + delay, nextTaskAt)
    return true
  }

  /** Called with the tasks that a new instance defines. */
  started(address: string, definitions: ReadonlyMap<string, unknown>): void {
    const [className] = splitAddress(address)
    const actor = this.#classes.get(className)?.actors.get(address)
    if (actor?.isScout && definitions.has(actor.name)) this.retry(className)
  }

  delete(address: string): void {
    const waiting = this.#classes.get(splitAddress(address)[0])
    for (const name of waiting?.actors.get(address)?.names ?? []) waiting?.queues.get(name)?.delete(address)
    waiting?.actors.delete(address)
  }

  /** Ends the backoff of a class's actors, because some host may define their tasks now. */
  retry(className: string): void {
    const waiting = this.#classes.get(className)
    if (waiting === undefined || waiting.queues.size === 0) return
    waiting.queues.clear()
    waiting.actors.clear()
    waiting.wakes.retryNow()
  }

  /** Keeps the problems raised, notices a host that has become responsive, and starts scouts. Called periodically. */
  check(now: number): void {
    if (now - this.#checkedAt < MIN_CHECK_INTERVAL_MS) return
    this.#checkedAt = now

    const { environment, problems } = this.#host
    for (const [className, waiting] of this.#classes) {
      const hasCandidates = (name: string): boolean => environment.taskHosts.candidates(className, name).length > 0
      if ([...waiting.queues.keys()].some(hasCandidates)) this.retry(className)
      else if (now >= waiting.nextScoutAt && this.#startScout(waiting)) waiting.nextScoutAt = now + SCOUT_INTERVAL_MS

      let reported = 0
      for (const [address, { name, since }] of waiting.actors) {
        if (++reported > MAX_REPORTED_ACTORS) break
        problems.taskUnknown(address, name, now - since)
      }
    }
  }

  /**
   * Returns false if all waiting actors are live here. The scout leaves its queue until it backs off again. If another
   * host has it, its wakes continue until it has run here, or its wake time changes.
   */
  #startScout({ actors, queues, wakes }: WaitingClass): boolean {
    for (const [name, queue] of queues) {
      for (const address of queue) {
        if (this.#host.isRunning(address)) continue

        queue.delete(address)
        queues.delete(name)
        queues.set(name, queue)
        actors.set(address, { ...(actors.get(address) as WaitingActor), name, isScout: true })
        wakes.resume(address)
        return true
      }
    }
    return false
  }
}
