import type { ShutdownPhase, WorkKind } from '../../../../src/node/shutdown-phases.ts'
import { Deploys } from './deploy-checker.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import { ScheduleError } from './store-checker.ts'

/** Work that ends with a write: the phase that waits for it, its kind, and its longest duration. */
const WORK: readonly (readonly [ShutdownPhase, WorkKind, number])[] = [
  ['grace', 'background', 6000],
  ['drain', 'call', 2000],
  ['stop', 'actor', 2000],
]
/** Longer than all of that work with an election, and shorter than the longest wait for a peer. */
const LEAVE_MS = 20_000

/**
 * Makes most or all members of a store leave together, each with its own grace period, calls and `onStop` hooks. All of
 * their writes must be committed, and no member may wait until its time limit.
 *
 * @throws ScheduleError
 */
export function checkMemberShutdown(seed: number, keepsQuorum: boolean): void {
  const members = Array.from({ length: seed % 3 === 0 ? 5 : 3 }, (_, index) => `n${index}`)
  const failure = new MemberShutdown({ seed, durable: true, members }).findFailure(members.length, keepsQuorum)
  if (failure !== undefined) throw new ScheduleError(seed, failure)
}

class MemberShutdown extends Deploys {
  readonly #keys: string[] = []

  findFailure(count: number, keepsQuorum: boolean): string | undefined {
    const { random, simulation } = this
    const processes = Array.from({ length: count }, () => this.start())
    simulation.run(30_000)

    const leaving = processes.filter(() => random.chance(0.9))
    for (const process of leaving) simulation.handle(process, () => this.#leave(process, keepsQuorum))
    simulation.run(simulation.now + LEAVE_MS)

    const lost = this.#keys.find((key) => !this.acknowledged.has(key))
    if (lost !== undefined) return `a member could not commit ${lost}`
    return leaving.some(({ alive }) => alive) ? 'members are still waiting for each other' : undefined
  }

  #leave(process: SimulatedProcess, handsOver: boolean): void {
    const { random, simulation } = this
    const work = WORK.filter(() => random.chance(0.4))
    const keys = new Map<WorkKind, string>()
    const advance = (current: ShutdownPhase): void => {
      for (const [phase, kind, maxMs] of work) {
        if (phase !== current || keys.has(kind)) continue
        const key = `${process.name} ${kind}`
        keys.set(kind, key)
        this.#keys.push(key)
        simulation.at(random.below(maxMs), () => this.put(process, key, Buffer.from('v')))
      }
    }
    const has = (kind: WorkKind): boolean => keys.has(kind) && !this.acknowledged.has(keys.get(kind) as string)
    this.shutdowns.leave(process, { advance, has }, { handsOver })
  }
}
