import { type DeployOptions, type DeployReport, Deploys, LARGE_VALUE, type Script } from './deploy-checker.ts'
import type { SimulatedProcess } from './simulated-process.ts'

/** Shows whether enough has happened in a schedule to prove something. */
export interface LifecycleReport extends DeployReport {
  /** Nodes that began to leave after a partition had healed, but before their writes were merged. */
  leftUnmerged: number
  /** Writes that were lost, and logged as such. */
  lost: number
}

/**
 * Cuts some nodes of a store without members off while clients write on both sides. Those nodes then leave, during the
 * partition or right after it, while the loader of the other side is replaced by a node that they never meet.
 *
 * Besides everything that `checkDeploys` checks, a write may be lost only if the nodes that had it left during the
 * partition, with a short deadline, or together with every node that they knew. One of them must then log an error.
 *
 * @throws ScheduleError
 */
export function checkLifecycles(options: DeployOptions): LifecycleReport {
  const schedule = new Lifecycles(options)
  return { ...schedule.run(), ...schedule.counts }
}

class Lifecycles extends Deploys {
  readonly counts = { leftUnmerged: 0, lost: 0 }
  #round = 0

  protected override *round(): Script {
    const { random, simulation } = this
    const [mainSize, cutSize] = [random.pick([1, 2, 2, 3]), random.pick([1, 1, 2])]
    while (this.running.length < mainSize + cutSize) this.start()
    yield* this.#settled()

    const offset = random.below(this.running.length - cutSize + 1)
    const cut = this.running.slice(offset, offset + cutSize)
    const main = this.running.filter((process) => !cut.includes(process))
    const pairs = cut.flatMap((a) => main.map((b) => [a, b] as const))
    for (const [a, b] of pairs) simulation.links.block(a.name, b.name)
    yield 1000 + random.below(4000)
    this.#round++
    // Several copies must fit into the deadline, even on the slowest network.
    const maxKeys = Math.min(300, 9000 / (simulation.options.latency as number))
    for (let i = random.pick([1, 10, maxKeys]); i > 0; i--)
      this.put(random.pick(cut), `${this.#round}/${i}`, LARGE_VALUE)
    yield 1000 + random.below(2000)

    const heals = random.chance(0.8)
    if (heals) {
      for (const [a, b] of pairs) simulation.links.unblock(a.name, b.name)
      yield* this.until(() => pairs.every(([a, b]) => a.replica.peers.has(b.name) && b.replica.peers.has(a.name)))
      const key = `${this.#round}/1`
      if (!main.some(({ replica }) => replica.table.read(key))) this.counts.leftUnmerged += cut.length
    }

    const deadlineMs = random.chance(0.2) ? random.below(2000) : undefined
    const loader = main.find(({ replica }) => replica.acceptsWrites) ?? random.pick(main)
    const replaced = random.pick([[], [loader], [loader], main])
    for (const process of cut) this.leave(process, deadlineMs)
    if (replaced.length > 0) yield* this.replace(replaced, random.chance(0.4))
    yield* this.until(() => [...cut, ...replaced].every(({ alive }) => !alive))
    yield* this.#settled()

    if (!heals || deadlineMs !== undefined || replaced.length === main.length) this.#excuseLoggedLosses(cut, replaced)
    // On the slowest network, several merges in a row can use up a deadline. That is logged, and must lose nothing.
    if (maxKeys > 30 || cut.length === 1) return
    for (const process of cut) if (this.errors.get(process)?.endsWith('a longer deadline')) this.errors.delete(process)
  }

  *#settled(): Script {
    yield 2000
    const isSettled = ({ paused, replica }: SimulatedProcess): boolean =>
      !paused && replica.ready && replica.leader === this.running[0]?.replica.leader
    yield* this.until(() => this.running.every(isSettled))
  }

  /** Only a write that never reached the main side can be excused. */
  #excuseLoggedLosses(cut: readonly SimulatedProcess[], replaced: readonly SimulatedProcess[]): void {
    const logged = cut.filter((process) => this.errors.has(process))
    const main = [...this.running, ...replaced]
    for (const key of this.acknowledged) {
      const hasKey = ({ replica }: SimulatedProcess): boolean => replica.table.read(key) !== undefined
      if (main.some(hasKey) || !logged.some(hasKey)) continue
      this.acknowledged.delete(key)
      this.counts.lost++
    }
    for (const process of [...cut, ...replaced]) this.errors.delete(process)
  }
}
