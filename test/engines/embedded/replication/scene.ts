import { expect } from 'vitest'
import type { Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { LeaseVerdict, ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { withoutSizeRecords } from '../../../../src/engines/embedded/replication/log/size-records.ts'
import type { TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import type { Durability } from '../../../../src/store/engine/engine.ts'
import type { SimulatedProcess, SimulationObserver, SimulationOptions } from '../simulation/simulated-process.ts'
import { StoreSimulation } from '../simulation/store-simulation.ts'

/** The keys that a node's store lists. */
export function listKeys({ replica }: Pick<SimulatedProcess, 'replica'>): string[] {
  return Array.from(withoutSizeRecords(replica.table.entries()), ([key]) => key)
}

/** An already formed, simulated cluster without random faults. */
export class Scene implements SimulationObserver {
  readonly simulation: StoreSimulation
  readonly refusals: string[] = []
  readonly settlements: string[] = []
  readonly granted: { readonly node: string; readonly verdict: LeaseVerdict }[] = []
  readonly lost: string[] = []
  readonly sentMessages: ReplicaMessage[] = []
  /** The nodes that were sent a whole table, and why the comparison was abandoned if there was one. */
  readonly fullTransfers: { readonly peer: string; readonly reason: string | undefined }[] = []
  /** The nodes that have given up their history, and those that have stopped instead. */
  readonly yields: string[] = []
  readonly splits: string[] = []
  /** By comparison id, which is also the id of the snapshot that follows. */
  readonly #abandoned = new Map<number, string>()

  constructor({
    members,
    others = [],
    absent = [],
    ...options
  }: Partial<SimulationOptions> & {
    readonly members?: readonly string[]
    readonly others?: readonly string[]
    /** The nodes that are not started. */
    readonly absent?: readonly string[]
  }) {
    const names = [...(members ?? []), ...others]
    const usual = { seed: 1, loader: undefined, durable: false, logEntries: 100 }
    this.simulation = new StoreSimulation({ ...usual, ...options, names, members }, this)
    for (const name of names) if (!absent.includes(name)) this.simulation.start(name)
    this.run(20_000)
  }

  get all(): SimulatedProcess[] {
    return [...this.simulation.processes.values()]
  }

  process(name: string): SimulatedProcess {
    return this.simulation.processes.get(name) as SimulatedProcess
  }

  loader(): SimulatedProcess {
    return this.all.find(({ replica, paused }) => replica.acceptsWrites && !paused) as SimulatedProcess
  }

  others(than: SimulatedProcess): SimulatedProcess[] {
    return this.all.filter((process) => process !== than)
  }

  run(time: number): void {
    this.simulation.run(this.simulation.now + time)
  }

  put(name: string, key: string, text = key, durability: Durability = 'majority'): void {
    const write = { key, bytes: Buffer.from(text), ttl: undefined, stale: 0, expected: undefined }
    this.simulation.submit(this.process(name), { kind: 'write', writes: [write] }, durability)
  }

  expectEqual(): void {
    const [first, ...others] = this.all.map(({ replica }) => ({
      loader: typeof replica.loader,
      entries: Array.from(replica.table.entries(), ([key, { version }]) => `${key} ${version}`).sort(),
    }))
    expect(first?.loader).toBe('string')
    for (const other of others) expect(other).toEqual(first)
  }

  applied(): void {}
  change(_process: SimulatedProcess, _change: TableChange): void {}
  settled(process: SimulatedProcess, _request: number, _outcome: Outcome): void {
    this.settlements.push(process.name)
  }
  refused(process: SimulatedProcess, _request: number, code: string): void {
    this.refusals.push(`${process.name} ${code}`)
  }
  lease(process: SimulatedProcess, _request: number, verdict: LeaseVerdict): void {
    this.granted.push({ node: process.name, verdict })
  }
  leaseLost(process: SimulatedProcess): void {
    this.lost.push(process.name)
  }
  delivered(): void {}
  sent(_process: SimulatedProcess, to: string, message: ReplicaMessage): void {
    this.sentMessages.push(message)
    if ('step' in message && message.step.kind === 'abandon') this.#abandoned.set(message.id, message.step.reason)
    if (message.kind === 'snapshot' && message.index === 0) {
      this.fullTransfers.push({ peer: to, reason: this.#abandoned.get(message.id) })
      this.#abandoned.delete(message.id)
    }
  }
  down(): void {}
  yielded(process: SimulatedProcess): void {
    this.yields.push(process.name)
  }
  split(process: SimulatedProcess): void {
    this.splits.push(process.name)
  }
}
