import { setImmediate } from 'node:timers/promises'
import { errorMessage } from '../../../../src/base/errors.ts'
import type { LogEntry, Outcome } from '../../../../src/engines/mesh/replication/log.ts'
import type { TableChange } from '../../../../src/engines/mesh/replication/table.ts'
import { decode, encode, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import { isIncomplete } from '../../../../src/store/engine/service-history.ts'
import { HEAD, SET_ASIDE_PREFIX, statePrefix } from '../../../../src/store/engine/service-keys.ts'
import {
  CallProcessor,
  type CallProcessorHost,
  type ServiceCall,
  type ServiceReply,
} from '../../../../src/store/services/call-processor.ts'
import { MergeDelivery, STALLED_MERGE_MS } from '../../../../src/store/services/merge-delivery.ts'
import type { ServiceCallMessage } from '../../../../src/store/services/messages.ts'
import type { ServiceInstance } from '../../../../src/store/services/service.ts'
import { ServiceState } from '../../../../src/store/services/service-state.ts'
import { FAULTS, RECOVERY, type Role, type RoleScheduleOptions, ScheduledCluster, STARTUP } from './role-checker.ts'
import { Ledger, type LedgerCall } from './service-ledger.ts'
import { SimulatedClient } from './simulated-client.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import { ScheduleError } from './store-checker.ts'

const ROLE: Role = ['singleton', 'service x']
const PREFIX = statePrefix('x')
/** Promises settle, and process groups are updated, between steps of this length. */
const STEP_MS = 100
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

interface Instance {
  readonly number: number
  readonly process: SimulatedProcess
  readonly processor: CallProcessor
  readonly merges: MergeDelivery
  readonly writes: Map<number, Parameters<CallProcessorHost['write']>[2]>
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

class ServiceSchedule extends ScheduledCluster {
  readonly #ledger = new Ledger(PREFIX, this.options.voters, (message) => this.#failSoon(message))
  /** The key with which each process holds the role. */
  readonly #holders = new Map<SimulatedProcess, string>()
  readonly #instances = new Map<SimulatedProcess, Instance>()
  readonly #clients = new Map<SimulatedProcess, SimulatedClient>()
  readonly #unanswered = new Map<number, SimulatedProcess>()
  /** Acknowledged items that no call has removed yet. */
  readonly #removable: number[] = []
  /** A check that failed inside the service, which catches errors. */
  #failure: string | undefined
  #numbers = 0
  #started = 0
  #answers = 0

  constructor(options: RoleScheduleOptions) {
    super(options, 0x51ed270b)
  }

  async run(): Promise<ServiceReport> {
    await this.#runUntil(STARTUP)
    this.#ledger.markCommon()
    this.faults.start(STARTUP + FAULTS)
    await this.#runUntil(STARTUP + FAULTS)
    this.faults.heal()

    // An interrupted merge can be waited for twice: by the instance before it starts, and for a seal.
    const { simulation } = this.cluster
    const deadline = simulation.now + RECOVERY + 2 * STALLED_MERGE_MS
    await this.#runUntil(simulation.now + RECOVERY / 2)
    while (this.#unfinished() !== undefined && simulation.now < deadline) await this.#runUntil(simulation.now + 5000)

    this.#checkEnd()
    const { merged } = this.#ledger
    return { answered: this.#answers, instances: this.#started, merged, faults: this.faults.counts }
  }

  /** An instance that is left running keeps its `AsyncLocalStorage` enabled, which slows down all later schedules. */
  [Symbol.dispose](): void {
    for (const { processor } of this.#instances.values()) processor.end()
  }

  async #runUntil(time: number): Promise<void> {
    const { simulation } = this.cluster
    while (simulation.now < time) {
      simulation.run(Math.min(time, simulation.now + STEP_MS))
      this.#updateClients()
      await setImmediate()
      if (this.#failure !== undefined) this.fail(this.#failure)
    }
  }

  #failSoon(message: string): never {
    this.#failure ??= message
    throw new ScheduleError(this.options.seed, message)
  }

  // The role

  granted(process: SimulatedProcess, _role: Role, key: string, fence: number): void {
    const { simulation } = this.cluster
    const deadline = simulation.now + STALLED_MERGE_MS
    this.#holders.set(process, key)

    const start = (): void => {
      if (this.#holders.get(process) !== key) return
      const isWaiting = isIncomplete(process.replica.table.read(PREFIX + HEAD)?.bytes)
      if (isWaiting && simulation.now < deadline) return this.#after(process, STEP_MS, start)
      this.#ledger.isMixed ||= isWaiting
      this.#start(process, key, fence)
    }
    start()
  }

  lost(process: SimulatedProcess, _role: Role, key: string): void {
    this.#stop(process, key)
  }

  ended(process: SimulatedProcess, request: number, outcome: Outcome | string): void {
    const writes = this.#instances.get(process)?.writes
    const done = writes?.get(request)
    writes?.delete(request)
    // A real store settles a promise, so the instance continues after the current event.
    this.#after(process, 0, () => {
      if (typeof outcome === 'string' || outcome.refused !== undefined) done?.(undefined, outcome)
      else done?.(outcome.version)
    })
  }

  change(process: SimulatedProcess, { key, entry, version }: TableChange): void {
    const instance = this.#instances.get(process)
    if (key === PREFIX + HEAD) instance?.processor.headChanged(entry && decode(entry.bytes), version)
    else if (entry !== undefined) instance?.merges.added(key)
  }

  applied(process: SimulatedProcess, entry: LogEntry): void {
    const { table } = process.replica
    if (entry.operation.kind !== 'write' || table.isOver(entry.client, entry.request)) return
    const expected = entry.operation.writes.find(({ key }) => key === PREFIX + HEAD)?.expected
    const head = table.read(PREFIX + HEAD)
    if (expected === 'absent' ? head === undefined : expected?.equals(head?.version)) this.#ledger.applied(entry)
  }

  /** The members of a disconnected node leave the process group immediately. */
  down(process: SimulatedProcess, peer: string): void {
    const client = this.#clients.get(process)
    const remaining = [...this.#instances.values()].filter((instance) => instance.process.name !== peer)
    client?.setMembers(client.members.filter((member) => remaining.some(({ number }) => number === member)))
  }

  #stop(process: SimulatedProcess, key: string): void {
    if (this.#holders.get(process) !== key) return
    this.#instances.get(process)?.processor.end()
    this.#instances.get(process)?.merges.end()
    this.#instances.delete(process)
    this.#holders.delete(process)

    this.#after(process, this.random.below(50), () => {
      this.cluster.leave(process, key)
      this.cluster.join(process, ROLE)
    })
  }

  // The service

  #start(process: SimulatedProcess, key: string, fence: number): void {
    const { simulation } = this.cluster
    const { table } = process.replica
    const number = ++this.#started
    const writes: Instance['writes'] = new Map()
    const later = (run: () => void): void => this.#after(process, 0, run)
    this.log(`${process.client} starts instance ${number} with ${fence}`)

    const host: CallProcessorHost = {
      fence,
      id: number,
      wallClock: () => process.replica.options.wallOffset() + simulation.clock(process),
      read: (name) => decoded(table.read(PREFIX + name)?.bytes),
      entries: () => Array.from(stateKeys(process), (name) => [name, host.read(name)]),
      handle: (request) => service.handleCall(request, { node: '' }),
      recall: (note, request) => service.recall?.(note, request, { node: '' }),
      toAnswer: (value, isError) => ({ isError, value: (isError ? errorMessage(value) : value) as Term, size: 0 }),
      answer: (client, number, answer) => this.#answer(process, client, number, answer),
      write: (changes, head, done) => {
        const list = Array.from(changes, ([name, value]) => ({
          key: name.startsWith(SET_ASIDE_PREFIX) ? name : PREFIX + name,
          bytes: value === undefined ? undefined : encode(value),
          ttl: undefined,
          stale: 0,
          expected: name === HEAD ? head : undefined,
        }))
        writes.set(simulation.submit(process, { kind: 'write', writes: list }, 'majority', { fence }), done)
      },
      isCurrent: () => this.cluster.isHolder(process, ROLE),
      later,
      lost: () => this.#stop(process, key),
    }
    const processor = new CallProcessor(host, table.read(PREFIX + HEAD)?.version ?? 'absent')
    const state = new ServiceState(processor.draft, {}, () => processor.changed(), {
      prefix: PREFIX,
      full: () => undefined,
    })
    const firstHead = table.read(PREFIX + HEAD)?.origin
    const isReplaced = (): boolean => {
      const head = table.read(PREFIX + HEAD)
      if (head === undefined || head.origin.equals(firstHead)) return false
      return (decoded(head.bytes) as Term[])[2] !== number
    }
    const service: ServiceInstance = this.#ledger.start(state, this.random.chance(0.5), isReplaced)

    const merges = new MergeDelivery(
      {
        service: 'x',
        merge: service.merge,
        storeKeys: () => Array.from(table.entries(), ([key]) => key),
        readBytes: (key) => table.read(key)?.bytes,
        decode,
        discarded: () => {},
        failed: (_count, error) => {
          this.#failure ??= `a merge failed: ${errorMessage(error)}`
        },
        takeTurn: () => this.random.chance(0.8),
        later: (run) => this.#after(process, this.random.below(20), run),
        after: (delay, run) => this.#after(process, delay, run),
      },
      processor,
    )
    this.#instances.set(process, { number, process, processor, merges, writes })
    merges.start()
  }

  #after(process: SimulatedProcess, delay: number, run: () => void): void {
    const { simulation } = this.cluster
    simulation.at(delay, () => simulation.handle(process, run))
  }

  // Clients

  /** Each client sees the instances on all connected nodes, including those that have not noticed their loss yet. */
  #updateClients(): void {
    for (const process of this.cluster.simulation.processes.values()) {
      const client = this.#clients.get(process) ?? this.#startClient(process)
      if (process.paused) continue
      const isVisible = ({ process: host }: Instance): boolean =>
        host === process || (host.alive && process.replica.peers.get(host.name)?.client === host.client)
      client.setMembers([...this.#instances.values()].filter(isVisible).map(({ number }) => number))
    }
  }

  #startClient(process: SimulatedProcess): SimulatedClient {
    const { simulation } = this.cluster
    const client = new SimulatedClient(process.client, 'x', (to, message) => this.#send(process, to, message))
    this.#clients.set(process, client)
    this.cluster.join(process, ROLE)

    const next = (): void => {
      if (simulation.now >= STARTUP + FAULTS) return
      if (simulation.now < PAUSE_MS || simulation.now >= STARTUP) void this.#call(process, client)
      this.#after(process, this.random.next() ** 2 * 1500, next)
    }
    this.#after(process, Math.max(0, FIRST_CALL_MS - simulation.now) + this.random.below(1000), next)
    return client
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
      if (action !== 'fail') this.#failure ??= `${process.client}/${number} failed: ${errorMessage(error)}`
    }
    this.#answers++
    this.#unanswered.delete(number)
  }

  #send(from: SimulatedProcess, number: number, [, , list]: ServiceCallMessage): void {
    const to = [...this.#instances.values()].find((instance) => instance.number === number)
    if (to === undefined) return
    const calls = list.map(([slot, number, request]) => ({ slot, number, request }) as ServiceCall)
    this.#deliver(from, to.process, () => to.processor.receive(from.client, calls))
  }

  #answer(from: SimulatedProcess, name: string, number: number, { isError, value }: ServiceReply): void {
    for (const [process, client] of this.#clients) {
      if (process.client === name) this.#deliver(from, process, () => client.receive([tuple(number, isError, value)]))
    }
  }

  #deliver(from: SimulatedProcess, to: SimulatedProcess, run: () => void): void {
    const { simulation } = this.cluster
    if (from === to) this.#after(to, 0, run)
    else if (from.alive) simulation.links.send(from.name, to.name, () => simulation.handle(to, run))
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

function* stateKeys({ replica }: SimulatedProcess): Generator<string> {
  for (const [key] of replica.table.entries()) if (key.startsWith(PREFIX)) yield key.slice(PREFIX.length)
}

function decoded(bytes: Uint8Array | undefined): Term | undefined {
  return bytes && decode(bytes)
}
