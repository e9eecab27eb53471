// A release that removes a task can leave every stored actor with a due task that no host defines. Starting those actors
// again is pointless until the hosts or their code change, so their wakes back off.
//
// The backoff exists only in each host's memory. The stored wake time stays overdue, so a host that starts later, with
// any version, tries at once.
import { splitAddress } from '../protocol/wire.ts'
import type { ReportingHost } from '../runtime/problems.ts'

const MIN_RETRY_DELAY_MS = 60_000
const MAX_RETRY_DELAY_MS = 3_600_000
const MIN_CHECK_INTERVAL_MS = 1000
/** Per class. A node tracks no more conditions of one kind anyway. */
const MAX_REPORTED_ACTORS = 100

/** The wakes of one class's actors. Times are on the wall clock. */
interface Wakes {
  /** Suspends an actor's wakes until its waiting tasks should be retried, or another of its tasks is due. */
  defer(address: string, retryAt: number, nextTaskAt: number): void
  retryNow(): void
}

interface WaitingClass {
  readonly wakes: Wakes
  /** The tasks that the actors wait for. */
  readonly names: Set<string>
  /** By address: one of those tasks, and when it began to wait, on the monotonic clock. */
  readonly actors: Map<string, { readonly name: string; readonly since: number }>
}

/** The actors, live or stopped, that a host has found waiting for a task that no host defines. */
export class WaitingTasks {
  readonly #host: ReportingHost
  readonly #classes = new Map<string, WaitingClass>()
  #checkedAt = Number.NEGATIVE_INFINITY

  constructor(host: ReportingHost) {
    this.#host = host
  }

  /** Called when the host starts to follow a class's wake times, or starts over. */
  follow(className: string, wakes: Wakes): void {
    this.#classes.set(className, { wakes, names: new Set(), actors: new Map() })
  }

  /** Backs off an actor that has nothing else to run before `nextTaskAt`. Returns false if its class is not followed yet. */
  add(address: string, names: ReadonlySet<string>, nextTaskAt: number): boolean {
    const { clock, wallClock } = this.#host.environment
    const waiting = this.#classes.get(splitAddress(address)[0])
    if (waiting === undefined) return false

    const since = waiting.actors.get(address)?.since ?? clock.now()
    for (const name of names) {
      waiting.names.add(name)
      waiting.actors.set(address, { name, since })
    }
    // Waiting as long again doubles the delay, however many passes other tasks have caused in between.
    const delay = Math.min(MAX_RETRY_DELAY_MS, Math.max(MIN_RETRY_DELAY_MS, clock.now() - since))
    waiting.wakes.defer(address, wallClock() + delay, nextTaskAt)
    return true
  }

  delete(address: string): void {
    this.#classes.get(splitAddress(address)[0])?.actors.delete(address)
  }

  /** Ends the backoff of a class's actors, because some host may define their tasks now. */
  retry(className: string): void {
    const waiting = this.#classes.get(className)
    if (waiting === undefined || waiting.names.size === 0) return
    waiting.names.clear()
    waiting.actors.clear()
    waiting.wakes.retryNow()
  }

  /** Keeps the problems raised, and notices a host that has become responsive. Called periodically, and reads no keys. */
  check(now: number): void {
    if (now - this.#checkedAt < MIN_CHECK_INTERVAL_MS) return
    this.#checkedAt = now

    const { environment, problems } = this.#host
    for (const [className, { actors, names }] of this.#classes) {
      if ([...names].some((name) => environment.taskHosts.candidates(className, name).length > 0)) this.retry(className)

      let reported = 0
      for (const [address, { name, since }] of actors) {
        if (++reported > MAX_REPORTED_ACTORS) break
        problems.taskUnknown(address, name, now - since)
      }
    }
  }
}
