import { isReadMessage, ReadIndex } from '../../../../src/engines/embedded/read-index.ts'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { Version } from '../../../../src/store/engine/version.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { StoreSimulation } from './store-simulation.ts'

/**
 * Runs strict reads through the real {@link ReadIndex}, and checks that each includes the writes that were acknowledged
 * before it began. A schedule passes its observer's events on to the methods of the same names.
 */
export class SimulatedReads {
  /** The number of reads that have completed. */
  confirmed = 0
  readonly #simulation: StoreSimulation
  readonly #fail: (message: string) => never
  readonly #indexes = new Map<SimulatedProcess, ReadIndex>()
  readonly #pending = new Set<{ readonly process: SimulatedProcess }>()
  /** The latest version that any client has seen. */
  #latest: Version | undefined

  constructor(simulation: StoreSimulation, fail: (message: string) => never) {
    this.#simulation = simulation
    this.#fail = fail
  }

  read(process: SimulatedProcess): void {
    if (process.paused) return
    const required = this.#latest
    const read = { process }
    const resolve = (): void => {
      const { lastApplied, vector } = process.replica.table
      if (required !== undefined && !vector.covers(required)) {
        this.#fail(`a stale read on ${process.client} has ${lastApplied}, but ${required} was seen before it began`)
      }
      this.#pending.delete(read)
      this.confirmed++
      // Without members, a read can see a write that is never acknowledged.
      if (this.#simulation.members !== undefined) this.#seen(lastApplied)
    }

    this.#pending.add(read)
    const result = { resolve, reject: () => void this.#pending.delete(read) }
    this.#simulation.handle(process, () => this.#indexes.get(process)?.add(new AbortController().signal, result))
  }

  /** Checks that no read is stuck. Call it when the cluster has recovered. */
  checkAnswered(): void {
    for (const { process } of this.#pending) if (process.alive) this.#fail(`a read on ${process.client} has no answer`)
  }

  started(process: SimulatedProcess): void {
    const { replica } = process
    const index = new ReadIndex(replica, (to, message) => replica.send(to, message))
    this.#indexes.set(process, index)

    const flush = replica.flush.bind(replica)
    replica.flush = (now) => {
      flush(now)
      index.advance()
    }
  }

  delivered(process: SimulatedProcess, from: string, message: ReplicaMessage): void {
    if (isReadMessage(message)) this.#indexes.get(process)?.receive(from, message)
  }

  settled(version: Version): void {
    this.#seen(version)
  }

  #seen(version: Version): void {
    if (this.#latest === undefined || version.compare(this.#latest) > 0) this.#latest = version
  }
}
