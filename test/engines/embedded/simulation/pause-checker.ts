import type { Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import { decode } from '../../../../src/erlang/term/index.ts'
import { Random } from '../../../support/random.ts'
import type { SimulatedProcess, SimulationObserver, SimulationOptions } from './simulated-process.ts'
import { SimulatedReads } from './simulated-reads.ts'
import { ScheduleError } from './store-checker.ts'
import { StoreSimulation } from './store-simulation.ts'

/** Options of {@link checkPauses}. */
export interface PauseOptions extends Pick<SimulationOptions, 'seed' | 'durable' | 'mutation'> {
  /** Whether the `loader` option lists the nodes. Default false. */
  readonly listsLoaders?: boolean
  /** Whether the nodes also make strict reads, which must include every acknowledged increment. Default false. */
  readonly reads?: boolean
  /** Whether new loaders often freeze before they have announced themselves, while other nodes resume. Default false. */
  readonly delaysClaims?: boolean
}

/** Shows whether enough has happened in a schedule to prove something. */
export interface PauseReport {
  acknowledged: number
  rejected: number
  pauses: number
  loaders: number
}

const COUNTER = 'n'
const STARTUP_MS = 10_000
const FAULTS_MS = 90_000
const RECOVERY_MS = 30_000
const POLL_MS = 50
/** A resumed process runs long enough to respond. */
const MIN_RUNNING_MS = 150

/**
 * Pauses any number of a store's nodes for up to 20 s, while all of them increment a counter.
 *
 * It checks that every increment gets an answer, that no two return the same sum, and that the counter includes all
 * that were acknowledged.
 *
 * @throws ScheduleError
 */
export function checkPauses(options: PauseOptions): PauseReport {
  return new Pauses(options).run()
}

class Pauses implements SimulationObserver {
  readonly #options: PauseOptions
  readonly #random: Random
  readonly #simulation: StoreSimulation
  readonly #reads: SimulatedReads
  readonly #report: PauseReport = { acknowledged: 0, rejected: 0, pauses: 0, loaders: 0 }
  readonly #resumesAt = new Map<SimulatedProcess, number>()
  readonly #sums = new Set<number>()

  constructor(options: PauseOptions) {
    this.#options = options
    this.#random = new Random(options.seed ^ 0x1b873593)
    const names = Array.from({ length: this.#random.pick([2, 3, 3, 4, 5]) }, (_, i) => `n${i}`)
    const cluster = { names, members: undefined, loader: options.listsLoaders ? names : undefined }
    const compares = options.seed % 2 === 0
    const [latency, logEntries] = [this.#random.pick([2, 50]), this.#random.pick([20, 1000])]
    this.#simulation = new StoreSimulation({ ...options, ...cluster, latency, logEntries, compares }, this)
    this.#reads = new SimulatedReads(this.#simulation, (message) => this.#fail(message))
  }

  run(): PauseReport {
    const [random, simulation] = [this.#random, this.#simulation]
    const processes = simulation.options.names.map((name) => simulation.start(name))
    const [writeChance, pauseChance] = [random.pick([0.03, 0.5]), random.pick([0.01, 0.03])]
    simulation.run(STARTUP_MS)

    while (simulation.now < STARTUP_MS + FAULTS_MS) {
      for (const [process, at] of this.#resumesAt) if (at <= simulation.now) this.#resume(process)
      if (random.chance(pauseChance)) for (const process of processes) if (random.chance(0.4)) this.#pause(process)
      if (random.chance(writeChance)) this.#increment(random.pick(processes))
      if (this.#options.reads) this.#reads.read(random.pick(processes))
      simulation.run(simulation.now + POLL_MS)
    }
    for (const process of processes) this.#resume(process)
    simulation.run(simulation.now + RECOVERY_MS)

    for (const process of processes) this.#checkTotal(process)
    this.#reads.checkAnswered()
    return this.#report
  }

  #increment(process: SimulatedProcess): void {
    if (process.paused) return
    this.#simulation.submit(process, { kind: 'increment', key: COUNTER, by: 1, ttl: undefined, stale: 0 }, 'majority')
  }

  #pause(process: SimulatedProcess): void {
    const [random, simulation] = [this.#random, this.#simulation]
    if (!this.#mayPause(process)) return

    this.#report.pauses++
    this.#resumesAt.set(process, simulation.now + random.below(random.pick([4000, 8000, 20_000])))
    if (random.chance(0.5)) simulation.pause(process)
    else simulation.pauseBeforeSend(process)
  }

  /** The pause is too short for the new loader to step down. */
  #delayClaim(loader: SimulatedProcess): void {
    const [random, simulation] = [this.#random, this.#simulation]
    if (!this.#mayPause(loader)) return

    for (const [process, at] of this.#resumesAt) {
      if (random.chance(0.7)) this.#resumesAt.set(process, Math.min(at, simulation.now + random.below(600)))
    }
    this.#report.pauses++
    this.#resumesAt.set(loader, simulation.now + random.below(2500))
    simulation.pauseBeforeSend(loader)
  }

  #mayPause(process: SimulatedProcess): boolean {
    const { now } = this.#simulation
    return now < STARTUP_MS + FAULTS_MS && !this.#resumesAt.has(process) && now - process.resumedAt >= MIN_RUNNING_MS
  }

  #resume(process: SimulatedProcess): void {
    if (this.#resumesAt.delete(process)) this.#simulation.resume(process, 'source')
  }

  #checkTotal({ name, replica }: SimulatedProcess): void {
    if (!replica.status.ready || !replica.requests.isEmpty) this.#fail(`${name} has not recovered from the pauses`)
    const entry = replica.table.read(COUNTER)
    const total = entry === undefined ? 0 : Number(decode(entry.bytes))
    const { acknowledged, rejected } = this.#report
    if (total >= acknowledged && total <= acknowledged + rejected) return
    this.#fail(`${name} reads ${total} after ${acknowledged} acknowledged and ${rejected} rejected increments`)
  }

  settled(process: SimulatedProcess, _request: number, outcome: Outcome, written: Uint8Array | undefined): void {
    if (outcome.changed.length === 0) return
    this.#reads.seen(outcome.version)
    this.#report.acknowledged++
    if (written === undefined) return

    const sum = Number(decode(written))
    if (this.#sums.has(sum)) this.#fail(`an increment on ${process.name} returns ${sum}, as an earlier one did`)
    this.#sums.add(sum)
  }

  refused(): void {
    this.#report.rejected++
  }

  /** The moments after a failover are the most delicate, and random times would rarely hit them. */
  leader(process: SimulatedProcess, name: string | undefined): void {
    if (name === undefined || this.#simulation.now < STARTUP_MS) return
    if (name === process.name) this.#report.loaders++
    if (name === process.name && this.#options.delaysClaims && this.#random.chance(0.7)) this.#delayClaim(process)
    if (this.#random.chance(0.15)) this.#simulation.at(this.#random.below(200), () => this.#pause(process))
  }

  applied(): void {}
  change(): void {}
  lease(): void {}
  leaseLost(): void {}
  sent(): void {}
  delivered(): void {}
  down(): void {}

  #fail(message: string): never {
    throw new ScheduleError(this.#options.seed, `${message} (at ${Math.round(this.#simulation.now)} ms)`)
  }
}
