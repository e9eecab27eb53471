import type {
  Increment,
  LogEntry,
  Operation,
  Outcome,
  Write,
} from '../../../../src/engines/embedded/replication/log/log.ts'
import type { LeaseVerdict, ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import type { Version } from '../../../../src/store/engine/version.ts'
import { Random } from '../../../support/random.ts'
import { breakDisks } from './disk-faults.ts'
import { ScheduleFaults } from './schedule-faults.ts'
import type { Mutation, SimulatedProcess, SimulationObserver } from './simulated-process.ts'
import { CounterWatch, LeaseWatch, OwnKeys, SHORTEST_HOLD, StoreHistory } from './store-guarantees.ts'
import { StoreSimulation } from './store-simulation.ts'

/** Options of {@link checkSchedule}. */
export interface ScheduleOptions {
  readonly seed: number
  /** Whether the store has `members`. Otherwise, its voters manage themselves. */
  readonly hasMembers: boolean
  /** Whether the nodes have disks. */
  readonly durable: boolean
  /** Whether disks fail and stall frequently. */
  readonly diskFaults?: boolean
  /** The stores' `lag` option. Defaults to 10 in every third schedule. */
  readonly lag?: number
  /** Breaks the protocol, to test that the checks notice it. */
  readonly mutation?: Mutation | undefined
}

/** Statistics of a schedule. They show whether enough has happened in it to prove something. */
export interface ScheduleReport {
  readonly acknowledged: number
  readonly refused: number
  readonly faults: Readonly<Record<string, number>>
  readonly epochs: number
  readonly leases: number
  readonly increments: number
}

/** A schedule has found an error. Its message contains the seed, which reproduces it. */
export class ScheduleError extends Error {
  readonly seed: number

  constructor(seed: number, message: string) {
    super(`seed ${seed}: ${message}`)
    this.seed = seed
  }

  static {
    ScheduleError.prototype.name = 'ScheduleError'
  }
}

interface Pending {
  readonly process: SimulatedProcess
  readonly operation: Operation | Increment
  /** The highest index that was acknowledged before this request. */
  readonly acknowledged: number
}

const KEYS = ['a', 'b', 'c', 'd'] as const
const LEASED = ['x', 'y'] as const
const COUNTER = 'n'
// Phases of a schedule, in milliseconds
const STARTUP = 30_000
const FAULTS = 60_000
const RECOVERY = 60_000
/** Milliseconds before the end at which each node writes a last value. */
const LAST_WRITES = 10_000

/**
 * Runs a random schedule: clients write and compute values while nodes are killed, paused, disconnected, and restarted
 * with and without the contents of their disks. Then all faults end, and the values are compared with the results that
 * the clients got.
 *
 * It checks these guarantees.
 *
 * - No acknowledged write is lost, and all replicas apply the same operations at the same indexes.
 * - An operation comes after all that were acknowledged before it was requested. It is applied once, with the reported
 *   outcome. The version of a key that a node shows never goes back.
 * - A loader grants one lease per key at a time.
 * - An increment adds to the value that its key has, once, and returns the sum.
 * - In the end, all nodes can write.
 *
 * @throws ScheduleError
 */
export function checkSchedule(options: ScheduleOptions): ScheduleReport {
  return new Schedule(options).run()
}

class Schedule implements SimulationObserver {
  readonly #options: ScheduleOptions
  readonly #random: Random
  readonly #simulation: StoreSimulation
  readonly #names: readonly string[]
  readonly #history: StoreHistory
  readonly #pending = new Map<string, Pending>()
  readonly #settled = new Map<string, Outcome>()
  readonly #shown = new Map<string, Version>()
  readonly #leases: LeaseWatch
  readonly #counter: CounterWatch
  readonly #faults: ScheduleFaults
  readonly #own: OwnKeys
  readonly #leaseKeys = new Map<string, string>()
  readonly #epochs = new Set<string>()
  /** The writes that were requested after the faults. */
  readonly #last: string[] = []
  #acknowledged = 0
  #refusals = 0
  #highestAcknowledged = 0
  #values = 0

  constructor(options: ScheduleOptions) {
    this.#options = options
    this.#random = new Random(options.seed ^ 0x5bd1e995)
    const random = this.#random
    const voters = options.hasMembers ? random.pick([3, 3, 3, 5, 5, 1, 2]) : 0
    const others = options.hasMembers ? random.below(3) : 2 + random.below(5)
    this.#names = Array.from({ length: voters + others }, (_, i) => `n${i}`)
    const members = options.hasMembers ? this.#names.slice(0, voters) : undefined

    const eligible = members ?? this.#names
    const loader = random.pick([undefined, undefined, eligible.slice(0, 1), eligible.slice(0, 2)])
    this.#simulation = new StoreSimulation(
      {
        seed: options.seed,
        names: this.#names,
        members,
        loader,
        durable: options.durable,
        lag: options.lag ?? (options.seed % 3 === 0 ? 10 : 0),
        mutation: options.mutation,
        compares: [1, 2].includes(options.seed % 4),
        logEntries: random.pick([20, 100, 1000]),
      },
      this,
    )

    const simulation = this.#simulation
    this.#faults = new ScheduleFaults(simulation, random)

    const fail = (message: string): never => this.#fail(message)
    this.#leases = new LeaseWatch((process) => simulation.clock(process), fail)
    this.#counter = new CounterWatch(fail)
    this.#history = new StoreHistory(fail)
    this.#own = new OwnKeys(fail)
  }

  run(): ScheduleReport {
    const simulation = this.#simulation
    for (const name of this.#names) simulation.at(this.#random.below(2000), () => simulation.start(name))
    simulation.run(STARTUP)
    this.#checkFormed()
    this.#shown.clear()
    this.#client(STARTUP + FAULTS)
    if (this.#options.diskFaults) breakDisks(simulation, () => simulation.now >= STARTUP + FAULTS)
    this.#faults.start(STARTUP + FAULTS)
    simulation.run(STARTUP + FAULTS)
    this.#faults.heal()
    simulation.run(STARTUP + FAULTS + RECOVERY - LAST_WRITES)
    for (const process of simulation.processes.values()) this.#askLast(process)
    simulation.run(STARTUP + FAULTS + RECOVERY)
    this.#checkAnswered()
    this.#deliverLastEntry()
    this.#checkEqual()
    this.#own.check(simulation.processes.values())
    this.#history.check(this.#settled, simulation.processes.values(), this.#highestAcknowledged)
    return {
      acknowledged: this.#acknowledged,
      refused: this.#refusals,
      faults: this.#faults.counts,
      epochs: this.#epochs.size,
      leases: this.#leases.granted,
      increments: this.#counter.added,
    }
  }

  // Clients

  #client(until: number): void {
    const random = this.#random
    const simulation = this.#simulation
    const next = (): void => {
      if (simulation.now >= until) return
      const processes = [...simulation.processes.values()]
      const process = processes.length === 0 ? undefined : random.pick(processes)
      if (process !== undefined && !process.paused) this.#ask(process)
      simulation.at(random.next() * 120, next)
    }
    next()
  }

  #ask(process: SimulatedProcess): void {
    const random = this.#random
    if (random.chance(0.2)) return this.#askLease(process)
    if (random.chance(0.4)) return this.#writeOwn(process)

    const operation: Operation | Increment = random.chance(0.3)
      ? { kind: 'increment', key: COUNTER, by: 1 + random.below(3), ttl: random.pick([undefined, 2000]), stale: 0 }
      : {
          kind: 'write',
          writes: Array.from({ length: random.chance(0.1) ? 2 : 1 }, () => this.#write(process, random.pick(KEYS))),
        }
    const request = this.#simulation.submit(
      process,
      operation,
      random.pick(['local', 'majority', 'majority', 'all'] as const),
    )
    const id = `${process.client}/${request}`
    if (operation.kind === 'increment') this.#counter.requested(id, operation.by)
    this.#pending.set(id, { process, operation, acknowledged: this.#highestAcknowledged })

    if (random.chance(0.05)) {
      this.#simulation.at(random.below(4000), () => {
        if (!this.#pending.delete(id)) return
        this.#simulation.handle(process, () => process.replica.requests.forget(request))
      })
    }
  }

  #writeOwn(process: SimulatedProcess): void {
    const operation: Operation = { kind: 'write', writes: [this.#own.next(process, process.request + 1)] }
    const request = this.#simulation.submit(process, operation, 'majority')
    this.#pending.set(`${process.client}/${request}`, { process, operation, acknowledged: this.#highestAcknowledged })
  }

  #write(process: SimulatedProcess, key: string): Write {
    const random = this.#random
    const bytes = random.chance(0.2) ? undefined : Buffer.from(`v${++this.#values}`)
    const there = process.replica.table.read(key)
    const absent = bytes === undefined ? undefined : ('absent' as const)
    // A value that expires soon may be absent on one node and not on another. The loader's clock must decide.
    const expiring = there?.expiresAt !== undefined && random.chance(0.5)
    const current = expiring ? absent : (there?.version ?? absent)
    const expected = random.chance(expiring ? 0.9 : 0.3) ? current : undefined
    const ttl = bytes !== undefined && random.chance(0.2) ? random.below(3000) : undefined
    return { key, bytes, ttl, stale: 0, expected }
  }

  #askLease(process: SimulatedProcess): void {
    const random = this.#random
    const key = random.pick(LEASED)
    if (process.replica.table.read(key) !== undefined && random.chance(0.6)) {
      const write: Write = { key, bytes: undefined, ttl: undefined, stale: 0, expected: undefined }
      this.#simulation.submit(process, { kind: 'write', writes: [write] }, 'majority')
      return
    }

    const request = ++process.request
    this.#leaseKeys.set(`${process.client}/${request}`, key)

    this.#simulation.handle(process, () =>
      process.replica.requests.requestLease({
        kind: 'lease-request',
        request,
        key,
        hold: SHORTEST_HOLD + random.below(4000),
        newerThan: undefined,
        wait: random.chance(0.9),
      }),
    )

    if (random.chance(0.1)) {
      this.#simulation.at(random.below(3000), () => {
        this.#endLease(process, request, undefined)
      })
    }
  }

  #endLease(process: SimulatedProcess, request: number, failure: string | undefined): void {
    this.#simulation.handle(process, (now) => {
      // First, because the next request gets the lease immediately.
      this.#leases.over(process, process.name, request)
      process.replica.endLease(request, failure, now)
    })
  }

  // Events

  applied(process: SimulatedProcess, entry: LogEntry): void {
    this.#epochs.add(`${entry.version.epoch} ${entry.version.loader}`)
    this.#counter.applied(process, entry)
    this.#history.applied(process, entry)
  }

  change(process: SimulatedProcess, change: TableChange): void {
    const { key, version, cause } = change
    const place = `${process.client} ${key}`
    const shown = this.#shown.get(place)
    if (shown !== undefined && version.compare(shown) < 0) {
      this.#fail(`${process.client} shows ${key} at ${version} after ${shown} (${cause})`)
    }

    this.#shown.set(place, version)
  }

  settled(process: SimulatedProcess, request: number, outcome: Outcome, written: Uint8Array | undefined): void {
    this.#acknowledged++
    const id = `${process.client}/${request}`
    this.#counter.settled(id, outcome, written)
    this.#settled.set(id, outcome)
    this.#own.settled(process.client, request)

    const pending = this.#pending.get(id)
    this.#pending.delete(id)

    const { sequence } = outcome.version
    if (pending !== undefined && sequence <= pending.acknowledged) {
      this.#fail(
        `${id} has the index ${sequence}, but ${pending.acknowledged} was acknowledged before it was requested`,
      )
    }

    this.#highestAcknowledged = Math.max(this.#highestAcknowledged, sequence)
  }

  refused(process: SimulatedProcess, request: number, _code: string): void {
    this.#refusals++
    this.#pending.delete(`${process.client}/${request}`)
  }

  lease(process: SimulatedProcess, request: number, verdict: LeaseVerdict): void {
    const key = this.#leaseKeys.get(`${process.client}/${request}`)
    if (verdict.kind !== 'granted' || key === undefined) return

    if (process.replica.acceptsWrites) this.#leases.grant(process, process.name, key, request)
    const random = this.#random
    const { expected } = verdict
    const fate = random.next()
    if (fate > 0.9) return

    this.#simulation.at(random.below(3000), () => {
      if (!process.alive) return
      if (fate < 0.7) {
        const bytes = Buffer.from(`v${++this.#values}`)
        const write: Write = { key, bytes, ttl: undefined, stale: 0, expected }
        const id = this.#simulation.submit(process, { kind: 'write', writes: [write] }, 'majority', {
          lease: request,
        })

        this.#pending.set(`${process.client}/${id}`, {
          process,
          operation: { kind: 'write', writes: [write] },
          acknowledged: this.#highestAcknowledged,
        })

        this.#leases.over(process, process.name, request)
        return
      }

      this.#endLease(process, request, fate < 0.8 ? 'failed' : undefined)
    })
  }

  leaseLost(): void {}

  sent(process: SimulatedProcess, to: string, message: ReplicaMessage): void {
    this.#leases.sent(process, to, message)
  }

  delivered(process: SimulatedProcess, from: string, message: ReplicaMessage): void {
    if (message.kind === 'vote' && message.granted && !message.preVote) this.#faults.voted(from)
    this.#leases.delivered(process, from, message)
  }

  down(process: SimulatedProcess, peer: string): void {
    this.#leases.down(process, peer)
  }

  // Checks

  /** After the faults, each node must be able to write. */
  #askLast(process: SimulatedProcess): void {
    const writes = [this.#write(process, 'last')].map((write) => ({ ...write, expected: undefined }))
    const operation: Operation = { kind: 'write', writes }
    const id = `${process.client}/${this.#simulation.submit(process, operation, 'all')}`
    this.#pending.set(id, { process, operation, acknowledged: this.#highestAcknowledged })
    this.#last.push(id)
  }

  #checkAnswered(): void {
    for (const id of this.#last) {
      if (!this.#settled.has(id)) this.#fail(`${id} was requested after the faults, and has no answer`)
    }
  }

  #checkFormed(): void {
    for (const { name, replica } of this.#simulation.processes.values()) {
      if (!replica.status.ready) this.#fail(`${name} is not ready after ${STARTUP} ms`)
    }
  }

  /** After a clock was set back, a key can expire just as the schedule ends. That entry must reach all nodes first. */
  #deliverLastEntry(): void {
    const simulation = this.#simulation
    const processes = [...simulation.processes.values()]
    const isOnItsWay = (): boolean =>
      new Set(processes.map(({ replica }) => replica.table.lastApplied.sequence)).size > 1
    for (const end = simulation.now + 2000; simulation.now < end && isOnItsWay(); ) simulation.run(simulation.now + 10)
  }

  #checkEqual(): void {
    const [first, ...others] = [...this.#simulation.processes.values()]
    if (first === undefined) return
    for (const process of [first, ...others]) {
      const { loader, status } = process.replica
      if (loader === undefined) this.#fail(`${process.client} has no loader after the faults: ${status.missing}`)
    }
    const expected = contents(first)
    for (const other of others) {
      const found = contents(other)
      if (found !== expected) this.#fail(`${first.client} and ${other.client} differ:\n${expected}\n${found}`)
    }
  }

  #fail(message: string): never {
    throw new ScheduleError(this.#options.seed, `${message} (at ${Math.round(this.#simulation.now)} ms)`)
  }
}

function contents({ replica }: SimulatedProcess): string {
  const entries = Array.from(
    replica.table.entries(),
    ([key, { version, bytes }]) => `${key}=${Buffer.from(bytes)} ${version}`,
  )
  return [`${replica.table.lastApplied}`, ...entries.sort()].join('\n')
}
