import { errorMessage } from '../../../../src/base/errors.ts'
import type { LogEntry } from '../../../../src/engines/embedded/replication/log/log.ts'
import { isIncomplete } from '../../../../src/store/engine/service-history.ts'
import { HEAD, SET_ASIDE_PREFIX } from '../../../../src/store/engine/service-keys.ts'
import { STALLED_MERGE_MS } from '../../../../src/store/services/merge-delivery.ts'
import type { ServiceInstance } from '../../../../src/store/services/service.ts'
import type { ServiceState } from '../../../../src/store/services/service-state.ts'
import { FAULTS, RECOVERY, type RoleScheduleOptions, STARTUP } from './role-checker.ts'
import { decoded, type InstanceContext, PREFIX, ServiceCluster, stateKeys } from './service-cluster.ts'
import { Ledger, type LedgerCall } from './service-ledger.ts'
import type { SimulatedClient } from './simulated-client.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import { ScheduleError } from './store-checker.ts'

/** Calls start when the cluster has formed, and pause before the first fault, so that all nodes have the same state. */
const FIRST_CALL_MS = STARTUP - 6000
const PAUSE_MS = STARTUP - 2000

/** Statistics of a schedule. They show whether enough has happened in it to prove something. */
export interface ServiceReport {
  readonly answered: number
  readonly instances: number
  readonly merged: number
  readonly faults: Readonly<Record<string, number>>
}

/**
 * Runs a random schedule: real service clients call a {@link Ledger}, while nodes are killed, paused, disconnected and
 * replaced, and while messages arrive late.
 *
 * It checks that each call gets a reply and takes effect once, in its client's order; that a failed call changes
 * nothing; and that the keys of the state always belong together. With members, no acknowledged call is undone. Without
 * them, a merge keeps the writes and deletions of all sides, and invents none.
 *
 * @throws ScheduleError
 */
export async function checkService(options: RoleScheduleOptions): Promise<ServiceReport> {
  using schedule = new ServiceSchedule(options)
  return await schedule.run()
}

class ServiceSchedule extends ServiceCluster {
  readonly #ledger = new Ledger(PREFIX, this.options.voters, (message) => this.#failSoon(message))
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
    this.#ledger.markCommon()
    this.faults.start(STARTUP + FAULTS)
    await this.runUntil(STARTUP + FAULTS)
    this.faults.heal()

    // An interrupted merge can be waited for twice: by the instance before it starts, and for a seal.
    const { simulation } = this.cluster
    const deadline = simulation.now + RECOVERY + 2 * STALLED_MERGE_MS
    await this.runUntil(simulation.now + RECOVERY / 2)
    while (this.#unfinished() !== undefined && simulation.now < deadline) await this.runUntil(simulation.now + 5000)

    this.#checkEnd()
    const { merged } = this.#ledger
    return { answered: this.#answers, instances: this.started, merged, faults: this.faults.counts }
  }

  #failSoon(message: string): never {
    this.failure ??= message
    throw new ScheduleError(this.options.seed, message)
  }

  applied(process: SimulatedProcess, entry: LogEntry): void {
    const { table } = process.replica
    if (entry.operation.kind !== 'write' || table.isOver(entry.client, entry.request)) return
    const expected = entry.operation.writes.find(({ key }) => key === PREFIX + HEAD)?.expected
    const head = table.read(PREFIX + HEAD)
    if (expected === 'absent' ? head === undefined : expected?.equals(head?.version)) this.#ledger.applied(entry)
  }

  protected createService(state: ServiceState, { isMixed, isReplaced }: InstanceContext): ServiceInstance {
    this.#ledger.isMixed ||= isMixed
    return this.#ledger.start(state, this.random.chance(0.5), isReplaced)
  }

  protected clientStarted(process: SimulatedProcess, client: SimulatedClient): void {
    const { simulation } = this.cluster
    const next = (): void => {
      if (simulation.now >= STARTUP + FAULTS) return
      if (simulation.now < PAUSE_MS || simulation.now >= STARTUP) void this.#call(process, client)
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

  /** Describes the activity that has not settled yet. */
  #unfinished(): string | undefined {
    for (const [number, { alive, client }] of this.#unanswered) if (alive) return `${client}/${number} has no reply`
    for (const { client, replica } of this.cluster.simulation.processes.values()) {
      if (isIncomplete(replica.table.read(PREFIX + HEAD)?.bytes) && !this.#ledger.isMixed) return `${client} is merging`
      for (const [key] of replica.table.entries()) if (key.startsWith(SET_ASIDE_PREFIX)) return `${key} is not merged`
    }
    return undefined
  }

  #checkEnd(): void {
    const unfinished = this.#unfinished()
    if (unfinished !== undefined) this.fail(unfinished)
    for (const process of this.cluster.simulation.processes.values()) {
      const { table } = process.replica
      this.#ledger.checkEnd(new Set(stateKeys(process)), decoded(table.read(`${PREFIX}count`)?.bytes), table.vector)
    }
  }
}
