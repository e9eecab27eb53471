import type { Clock, Timer } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import type { PgScope } from '../../erlang/kernel/pg/pg-scope.ts'
import { atom, isTuple, type Term, tuple } from '../../erlang/term/index.ts'
import { pickOwner } from '../../store/locks/rendezvous-hash.ts'
import { splitAddress } from '../protocol/wire.ts'

/** How long the hosts must stay the same before actors move. It is also the time between two passes. */
const STABLE_MS = 15_000
/** A pass is spread over this many steps. */
const STEPS = 100
const STEP_MS = 200
/** After this many failed moves of a class in a row, its actors stay until the hosts change. */
const MAX_FAILURES = 3
const SINCE = atom('since')

/** The group that a host joins to announce when it started, in milliseconds since 1970. */
export function ageGroup(startedAt: number): Term {
  return tuple(SINCE, startedAt)
}

export function hostsStartedAfter(scope: PgScope, time: number): Set<string> {
  const isLater = (group: Term): boolean => isTuple(group) && group[0] === SINCE && Number(group[1]) > time
  const groups = scope.closed ? [] : scope.groups().filter(isLater)
  return new Set(groups.flatMap((group) => scope.members(group).map(({ node }) => node)))
}

/** Everything that a {@link Rebalancer} needs from its host. */
export interface RebalancerEnvironment {
  readonly clock: Clock
  readonly logger: Logger
  hosts(className: string): readonly string[]
  /** The hosts that started after this one. */
  newerHosts(): ReadonlySet<string>
  /** The addresses of the live actors whose classes allow moves. */
  actors(): string[]
  /** Stops an actor between two turns, unless it is busy. Resolves with whether it has stopped. */
  release(address: string): Promise<boolean>
  /** Starts an actor on the host that hashing picks. Rejects unless it is running on another host afterwards. */
  restart(address: string): Promise<void>
}

/**
 * Moves a host's actors to where rendezvous hashing would start them now, which evens out the hosts without any
 * coordination. Actors move only to newer hosts, because an older one may run code that cannot read their state. That
 * is enough: hashing preferred this host to all older ones when the actor started.
 */
export class Rebalancer {
  readonly #environment: RebalancerEnvironment
  readonly #moving = new Set<string>()
  /** The number of consecutive failures, by class. */
  readonly #failures = new Map<string, number>()
  #timer: Timer | undefined
  #isClosed = false

  constructor(environment: RebalancerEnvironment) {
    this.#environment = environment
  }

  /** Called when a host has joined or left. It interrupts the current pass. */
  hostsChanged(): void {
    this.#failures.clear()
    this.#schedule(STABLE_MS, () => this.#startPass())
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  #schedule(delay: number, run: () => void): void {
    this.#timer?.cancel()
    if (!this.#isClosed) this.#timer = this.#environment.clock.after(delay, run)
  }

  #startPass(): void {
    const newer = this.#environment.newerHosts()
    const addresses = newer.size === 0 ? [] : this.#environment.actors()
    const perStep = Math.ceil(addresses.length / STEPS)
    let hasMisplaced = false

    const step = (): void => {
      for (const address of addresses.splice(-perStep)) {
        const [className] = splitAddress(address)
        const target = pickOwner(this.#environment.hosts(className), address)
        if (target === undefined || !newer.has(target) || this.#failuresOf(className) >= MAX_FAILURES) continue
        hasMisplaced = true
        if (!this.#moving.has(address)) void this.#move(className, address, target)
      }

      // Another pass picks up the actors that were busy.
      if (addresses.length > 0) this.#schedule(STEP_MS, step)
      else if (hasMisplaced) this.#schedule(STABLE_MS, () => this.#startPass())
    }
    step()
  }

  async #move(className: string, address: string, target: string): Promise<void> {
    const { logger, release, restart } = this.#environment
    this.#moving.add(address)
    try {
      if (!(await release(address))) return
      await restart(address)
      this.#failures.delete(className)
    } catch (error) {
      this.#failures.set(className, this.#failuresOf(className) + 1)
      if (this.#isClosed || this.#failuresOf(className) !== MAX_FAILURES) return
      const message = `stopped rebalancing ${className} actors, because ${address} did not start on ${target}`
      logger.warn({ err: error, actor: className }, `${message}: ${errorMessage(error)}`)
    } finally {
      this.#moving.delete(address)
    }
  }

  #failuresOf(className: string): number {
    return this.#failures.get(className) ?? 0
  }
}
