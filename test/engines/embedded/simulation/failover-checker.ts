import type { Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { Durability } from '../../../../src/store/engine/engine.ts'
import { Random } from '../../../support/random.ts'
import type { Mutation, SimulatedProcess, SimulationObserver } from './simulated-process.ts'
import { ScheduleError } from './store-checker.ts'
import { StoreSimulation } from './store-simulation.ts'

const STARTUP_MS = 10_000
const WRITES_MS = 12_000

/**
 * Kills or pauses a store's loader, and then writes on all nodes. Checks that each acknowledged write is on at least two
 * nodes, or on all of those that are running, as its durability says. Returns the number of writes that it has checked.
 *
 * @throws ScheduleError
 */
export function checkFailover(seed: number, mutation?: Mutation): number {
  return new Failover(seed, mutation).run()
}

class Failover implements SimulationObserver {
  readonly #seed: number
  readonly #random: Random
  readonly #simulation: StoreSimulation
  readonly #durabilities = new Map<string, Durability>()
  /** The killed or paused loader, which may lack an acknowledged write. */
  #victim: SimulatedProcess | undefined
  #checked = 0

  constructor(seed: number, mutation: Mutation | undefined) {
    this.#seed = seed
    const random = new Random(seed ^ 0x3c6ef372)
    this.#random = random
    const names = Array.from({ length: 3 + random.below(3) }, (_, i) => `n${i}`)
    const cluster = { names, members: undefined, loader: random.pick([undefined, names]), durable: random.chance(0.3) }
    const latency = random.pick([2, 50])
    this.#simulation = new StoreSimulation({ ...cluster, seed, mutation, latency, logEntries: 1000 }, this)
  }

  run(): number {
    const [random, simulation] = [this.#random, this.#simulation]
    const processes = simulation.options.names.map((name) => simulation.start(name))
    simulation.run(STARTUP_MS)
    this.#fault(processes.find(({ replica }) => replica.acceptsWrites) as SimulatedProcess)

    while (simulation.now < STARTUP_MS + WRITES_MS) {
      this.#write(random.pick(processes.filter(({ alive, paused }) => alive && !paused)))
      simulation.run(simulation.now + random.next() * 100)
    }
    return this.#checked
  }

  #fault(loader: SimulatedProcess): void {
    const [random, simulation] = [this.#random, this.#simulation]
    this.#victim = loader
    if (random.chance(0.4)) return simulation.kill(loader)
    simulation.pause(loader)
    simulation.at(random.below(10_000), () => simulation.resume(loader, 'source'))
  }

  #write(process: SimulatedProcess): void {
    const durability = this.#random.pick(['majority', 'all'] as const)
    const write = { key: 'key', bytes: Buffer.from('value'), ttl: undefined, stale: 0, expected: undefined }
    const request = this.#simulation.submit(process, { kind: 'write', writes: [write] }, durability)
    this.#durabilities.set(`${process.client}/${request}`, durability)
  }

  settled(writer: SimulatedProcess, request: number, { version }: Outcome): void {
    const processes = [...new Set([...this.#simulation.processes.values(), this.#victim as SimulatedProcess])]
    const holders = processes.filter(
      ({ replica: { log, table } }) => table.vector.covers(version) || version.equals(log.at(version.sequence)),
    )
    const durability = this.#durabilities.get(`${writer.client}/${request}`)
    const hasAll = processes.every((process) => process === this.#victim || holders.includes(process))
    const isMet = durability === 'all' ? hasAll : holders.length >= 2
    this.#checked++
    if (isMet) return

    const names = holders.map(({ name }) => name).join(', ')
    throw new ScheduleError(this.#seed, `the '${durability}' write ${version} is acknowledged, but only on ${names}`)
  }

  applied(): void {}
  change(): void {}
  sent(): void {}
  delivered(): void {}
  refused(): void {}
  lease(): void {}
  leaseLost(): void {}
  down(): void {}
}
