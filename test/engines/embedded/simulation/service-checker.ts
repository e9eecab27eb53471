import { errorMessage } from '../../../../src/base/errors.ts'
import type { ServiceInstance } from '../../../../src/store/services/service.ts'
import type { ServiceState } from '../../../../src/store/services/service-state.ts'
import { FAULTS, RECOVERY, type RoleScheduleOptions, STARTUP } from './role-checker.ts'
import { decoded, PREFIX, ServiceCluster, stateKeys } from './service-cluster.ts'
import { Ledger, type LedgerCall } from './service-ledger.ts'
import type { SimulatedClient } from './simulated-client.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import { ScheduleError } from './store-checker.ts'

/** Calls start when the cluster has formed. */
const FIRST_CALL_MS = STARTUP - 6000

/** Statistics of a schedule. They show whether enough has happened in it to prove something. */
export interface ServiceReport {
  readonly answered: number
  readonly instances: number
  readonly faults: Readonly<Record<string, number>>
}

/**
 * Runs a random schedule: real service clients call a {@link Ledger}, while nodes are killed, paused, disconnected and
 * replaced, and while messages arrive late.
 *
 * It checks that each call gets a reply and takes effect once, in its client's order; that a failed call changes
 * nothing; and that the keys of the state always belong together. No acknowledged call is undone.
 *
 * @throws ScheduleError
 */
export async function checkService(options: RoleScheduleOptions): Promise<ServiceReport> {
  using schedule = new ServiceSchedule(options)
  return await schedule.run()
}

class ServiceSchedule extends ServiceCluster {
  readonly #ledger = new Ledger((message) => this.#failSoon(message))
  readonly #unanswered = new Map<number, SimulatedProcess>()
  /** Acknowledged items that no call has removed yet. */
  readonly #removable: number[] = []
  #numbers = 0
  #answers = 0

  constructor(options: RoleScheduleOptions) {
    super(options, 0x51ed270b)
  }

  async run(): Promise<ServiceReport> {
    await this.runUntil(STARTUP)
    this.faults.start(STARTUP + FAULTS)
    await this.runUntil(STARTUP + FAULTS)
    this.faults.heal()

    const { simulation } = this.cluster
    const deadline = simulation.now + RECOVERY
    await this.runUntil(simulation.now + RECOVERY / 2)
    while (this.#unfinished() !== undefined && simulation.now < deadline) await this.runUntil(simulation.now + 5000)

    this.#checkEnd()
    return { answered: this.#answers, instances: this.started, faults: this.faults.counts }
  }

  #failSoon(message: string): never {
    this.failure ??= message
    throw new ScheduleError(this.options.seed, message)
  }

  protected createService(state: ServiceState, isReplaced: () => boolean): ServiceInstance {
    return this.#ledger.start(state, isReplaced)
  }

  protected clientStarted(process: SimulatedProcess, client: SimulatedClient): void {
    const { simulation } = this.cluster
    const next = (): void => {
      if (simulation.now >= STARTUP + FAULTS) return
      void this.#call(process, client)
      this.after(process, this.random.next() ** 2 * 1500, next)
    }
    this.after(process, Math.max(0, FIRST_CALL_MS - simulation.now) + this.random.below(1000), next)
  }

  async #call(process: SimulatedProcess, client: SimulatedClient): Promise<void> {
    const random = this.random
    const number = ++this.#numbers
    const isRemoval = this.cluster.simulation.now >= STARTUP && random.chance(0.2)
    const [removed] = isRemoval
      ? this.#removable.splice(Math.floor(random.next() ** 3 * this.#removable.length), 1)
      : []
    const action = removed !== undefined ? 'remove' : random.chance(0.1) ? 'fail' : 'add'
    const call: LedgerCall = [action, removed ?? number, process.client, number, random.chance(0.3)]

    this.#unanswered.set(number, process)
    try {
      await client.service.call(call, { timeout: Number.POSITIVE_INFINITY })
      this.#ledger.acknowledged(call)
      if (action === 'add') this.#removable.push(number)
    } catch (error) {
      if (action !== 'fail') this.failure ??= `${process.client}/${number} failed: ${errorMessage(error)}`
    }
    this.#answers++
    this.#unanswered.delete(number)
  }

  // Checks

  /** Describes a call that is still waiting. */
  #unfinished(): string | undefined {
    for (const [number, { alive, client }] of this.#unanswered) if (alive) return `${client}/${number} has no reply`
    return undefined
  }

  #checkEnd(): void {
    const unfinished = this.#unfinished()
    if (unfinished !== undefined) this.fail(unfinished)
    for (const process of this.cluster.simulation.processes.values()) {
      const { table } = process.replica
      this.#ledger.checkEnd(new Set(stateKeys(process)), decoded(table.read(`${PREFIX}count`)?.bytes))
    }
  }
}
