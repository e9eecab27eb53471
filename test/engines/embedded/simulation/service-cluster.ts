import { setImmediate } from 'node:timers/promises'
import { errorMessage } from '../../../../src/base/errors.ts'
import type { Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import { decode, encode, type Term, tuple } from '../../../../src/erlang/term/index.ts'
import { HEAD, statePrefix } from '../../../../src/store/engine/service-keys.ts'
import {
  CallProcessor,
  type CallProcessorHost,
  type ServiceCall,
  type ServiceReply,
} from '../../../../src/store/services/call-processor.ts'
import type { ServiceCallMessage } from '../../../../src/store/services/messages.ts'
import type { ServiceInstance } from '../../../../src/store/services/service.ts'
import { type ServiceState, ServiceStateImpl } from '../../../../src/store/services/service-state.ts'
import { type Role, ScheduledCluster } from './role-checker.ts'
import { SimulatedClient } from './simulated-client.ts'
import type { SimulatedProcess } from './simulated-process.ts'

const ROLE: Role = ['singleton', 'service x']
export const PREFIX = statePrefix('x')
/** Promises settle, and process groups are updated, between steps of this length. */
const STEP_MS = 100

interface Instance {
  readonly number: number
  readonly process: SimulatedProcess
  readonly processor: CallProcessor
  readonly writes: Map<number, Parameters<CallProcessorHost['write']>[2]>
}

/** A simulated cluster in which every node is a candidate for one service, and has a real client for it. */
export abstract class ServiceCluster extends ScheduledCluster {
  /** A check that failed inside the service, which catches errors. */
  protected failure: string | undefined
  /** The number of instances that have started. */
  protected started = 0
  /** The key with which each process holds the role. */
  readonly #holders = new Map<SimulatedProcess, string>()
  readonly #instances = new Map<SimulatedProcess, Instance>()
  readonly #clients = new Map<SimulatedProcess, SimulatedClient>()

  /** @param isReplaced whether another instance has written since this one started */
  protected abstract createService(state: ServiceState, isReplaced: () => boolean): ServiceInstance
  protected abstract clientStarted(process: SimulatedProcess, client: SimulatedClient): void

  /** An instance that is left running keeps its `AsyncLocalStorage` enabled, which slows down all later schedules. */
  [Symbol.dispose](): void {
    for (const { processor } of this.#instances.values()) processor.end()
  }

  protected async runUntil(time: number): Promise<void> {
    const { simulation } = this.cluster
    while (simulation.now < time) {
      simulation.run(Math.min(time, simulation.now + STEP_MS))
      this.#updateClients()
      await setImmediate()
      if (this.failure !== undefined) this.fail(this.failure)
    }
  }

  // The role

  granted(process: SimulatedProcess, _role: Role, key: string, fence: number): void {
    this.#holders.set(process, key)
    this.#start(process, key, fence)
  }

  lost(process: SimulatedProcess, _role: Role, key: string): void {
    this.#stop(process, key)
  }

  ended(process: SimulatedProcess, request: number, outcome: Outcome | string): void {
    const writes = this.#instances.get(process)?.writes
    const done = writes?.get(request)
    writes?.delete(request)
    // A real store settles a promise, so the instance continues after the current event.
    this.after(process, 0, () => {
      if (typeof outcome === 'string' || outcome.refused !== undefined) done?.(undefined, outcome)
      else done?.(outcome.version)
    })
  }

  change(process: SimulatedProcess, { key, entry, version }: TableChange): void {
    const instance = this.#instances.get(process)
    if (key === PREFIX + HEAD) instance?.processor.headChanged(entry && decode(entry.bytes), version)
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
    this.#instances.delete(process)
    this.#holders.delete(process)

    this.after(process, this.random.below(50), () => {
      this.cluster.leave(process, key)
      this.cluster.join(process, ROLE)
    })
  }

  // The service

  #start(process: SimulatedProcess, key: string, fence: number): void {
    const { simulation } = this.cluster
    const { table } = process.replica
    const number = ++this.started
    const writes: Instance['writes'] = new Map()
    const later = (run: () => void): void => this.after(process, 0, run)
    this.log(`${process.client} starts instance ${number} with ${fence}`)

    const host: CallProcessorHost = {
      fence,
      id: number,
      read: (name) => decoded(table.read(PREFIX + name)?.bytes),
      has: (name) => table.read(PREFIX + name) !== undefined,
      entries: () => Array.from(stateKeys(process), (name) => [name, host.read(name)]),
      handle: (request) => service.handleCall(request, { node: '' }),
      recall: (note, request) => service.recall?.(note, request, { node: '' }),
      toAnswer: (value, isError) => ({ isError, value: (isError ? errorMessage(value) : value) as Term, size: 0 }),
      answer: (client, number, answer) => this.#answer(process, client, number, answer),
      write: (changes, head, done) => {
        const list = Array.from(changes, ([name, value]) => ({
          key: PREFIX + name,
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
    const state = new ServiceStateImpl(processor.draft, {}, () => processor.changed(), {
      prefix: PREFIX,
      full: () => undefined,
    })
    const firstHead = table.read(PREFIX + HEAD)?.version
    const isReplaced = (): boolean => {
      const head = table.read(PREFIX + HEAD)
      if (head === undefined || head.version.equals(firstHead)) return false
      return (decoded(head.bytes) as Term[])[2] !== number
    }
    const service = this.createService(state, isReplaced)
    this.#instances.set(process, { number, process, processor, writes })
  }

  protected after(process: SimulatedProcess, delay: number, run: () => void): void {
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
    const client = new SimulatedClient(process.client, 'x', (to, message) => this.#send(process, to, message))
    this.#clients.set(process, client)
    this.cluster.join(process, ROLE)

    this.clientStarted(process, client)
    return client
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
    if (from === to) this.after(to, 0, run)
    else if (from.alive) simulation.links.send(from.name, to.name, () => simulation.handle(to, run))
  }
}

export function* stateKeys({ replica }: SimulatedProcess): Generator<string> {
  for (const [key] of replica.table.entries()) if (key.startsWith(PREFIX)) yield key.slice(PREFIX.length)
}

export function decoded(bytes: Uint8Array | undefined): Term | undefined {
  return bytes && decode(bytes)
}
