import { Random } from '../../../support/random.ts'
import type { StoreSimulation } from './store-simulation.ts'

/**
 * Makes disks fail and stall, often several at once, and repairs each within 20 s. It has its own random numbers, so it
 * can be added to any schedule.
 */
export function breakDisks(simulation: StoreSimulation, isOver: () => boolean, onFault: () => void = () => {}): void {
  const random = new Random(simulation.options.seed ^ 0x1b873593)
  const next = (): void => {
    if (isOver()) return
    simulation.at(random.next() ** 2 * 20_000, next)
    const healthy = [...simulation.processes.values()].filter((it) => !it.diskFailed && !it.diskStall && !it.paused)
    if (healthy.length === 0) return

    const victim = (random.chance(0.5) && healthy.find(({ replica }) => replica.acceptsWrites)) || random.pick(healthy)
    if (random.chance(0.4)) simulation.stallDisk(victim)
    else simulation.failDisk(victim)
    onFault()
    simulation.at(100 + random.below(20_000), () => simulation.repairDisk(victim, random.chance(0.5)))
  }
  simulation.at(random.below(3000), next)
}
