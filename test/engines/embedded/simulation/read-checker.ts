import type { Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import { Random } from '../../../support/random.ts'
import { randomCluster, ScheduleFaults } from './schedule-faults.ts'
import type { SimulatedProcess, SimulationObserver, SimulationOptions } from './simulated-process.ts'
import { SimulatedReads } from './simulated-reads.ts'
import { ScheduleError } from './store-checker.ts'
import { StoreSimulation } from './store-simulation.ts'

/** Options of {@link checkReads}. */
export interface ReadScheduleOptions extends Pick<SimulationOptions, 'seed' | 'mutation'> {
  /** Whether the store has `members`. Otherwise, its voters manage themselves. */
  readonly hasMembers: boolean
  /** Loaders answer reads on the strength of their lease alone, which breaks the protocol. */
  readonly trustsLease?: boolean
}

const STARTUP_MS = 20_000
const FAULTS_MS = 60_000
const RECOVERY_MS = 60_000

/**
 * Writes and reads on all nodes of a store, under random faults and with loaders that are deposed without
 * noticing. Checks that strict reads are linearizable and that each gets an answer. Returns the number of reads.
 *
 * @throws ScheduleError
 */
export function checkReads(options: ReadScheduleOptions): number {
  return new ReadSchedule(options).run()
}

class ReadSchedule implements SimulationObserver {
  readonly #options: ReadScheduleOptions
  readonly #random: Random
  readonly #simulation: StoreSimulation
  readonly #reads: SimulatedReads

  constructor(options: ReadScheduleOptions) {
    const { mutation, seed } = options
    this.#options = options
    this.#random = new Random(seed ^ 0x2c1b3c6d)
    const lag = this.#random.pick([0, 0, 10])
    this.#simulation = new StoreSimulation(
      { ...randomCluster(this.#random, options.hasMembers), seed, mutation, lag },
      this,
    )

    const fail = (message: string): never => {
      throw new ScheduleError(seed, `${message} (at ${Math.round(this.#simulation.now)} ms)`)
    }
    this.#reads = new SimulatedReads(this.#simulation, fail)
  }

  run(): number {
    const [random, simulation] = [this.#random, this.#simulation]
    const faults = new ScheduleFaults(simulation, random)
    for (const name of simulation.options.names) simulation.start(name)
    simulation.run(STARTUP_MS)

    faults.start(STARTUP_MS + FAULTS_MS)
    while (simulation.now < STARTUP_MS + FAULTS_MS) {
      const running = [...simulation.processes.values()].filter(({ paused }) => !paused)
      if (running.length > 0) this.#ask(random.pick(running))
      if (random.chance(0.005)) this.#deposeLoader(running)
      simulation.run(simulation.now + random.next() * 120)
    }
    faults.heal()
    simulation.run(simulation.now + RECOVERY_MS)

    this.#reads.checkAnswered()
    return this.#reads.confirmed
  }

  #ask(process: SimulatedProcess): void {
    if (this.#random.chance(0.3)) {
      const write = { key: 'key', bytes: Buffer.from('value'), ttl: undefined, stale: 0, expected: undefined }
      this.#simulation.submit(process, { kind: 'write', writes: [write] }, 'majority')
    } else {
      this.#reads.read(process)
    }
  }

  /** Most of the loader's peers see their connections close, and it does not. The rest keep following it. */
  #deposeLoader(running: readonly SimulatedProcess[]): void {
    const loader = running.find(({ replica }) => replica.acceptsWrites)
    if (loader === undefined) return
    for (const peer of loader.replica.nodes) {
      if (this.#random.chance(0.8)) this.#simulation.links.reset(peer, loader.name, 1000 + this.#random.below(6000))
    }
  }

  started(process: SimulatedProcess): void {
    if (!this.#options.trustsLease) return
    const { replica } = process
    replica.readIndexFor = (node) => (replica.leading?.sequencer.isComplete(node) ? replica.log.last : undefined)
  }

  settled(_process: SimulatedProcess, _request: number, { version }: Outcome): void {
    this.#reads.seen(version)
  }

  refused(): void {}
  delivered(): void {}
  applied(): void {}
  change(): void {}
  lease(): void {}
  leaseLost(): void {}
  sent(): void {}
  down(): void {}
}
