import type { Version } from '../../../../src/store/engine/version.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { StoreSimulation } from './store-simulation.ts'

/** Makes strict reads, and checks that each includes the writes that any client had seen before it began. */
export class SimulatedReads {
  /** The number of reads that have completed. */
  confirmed = 0
  readonly #simulation: StoreSimulation
  readonly #fail: (message: string) => never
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
    this.#pending.add(read)
    this.#simulation.catchUp(process, () => {
      const { lastApplied, vector } = process.replica.table
      if (required !== undefined && !vector.covers(required)) {
        this.#fail(`a stale read on ${process.client} has ${lastApplied}, but ${required} was seen before it began`)
      }
      this.#pending.delete(read)
      this.confirmed++
      this.seen(lastApplied)
    })
  }

  /** Checks that no read is stuck. Call it when the cluster has recovered. */
  checkAnswered(): void {
    for (const { process } of this.#pending) if (process.alive) this.#fail(`a read on ${process.client} has no answer`)
  }

  /** Call it for each acknowledged write. */
  seen(version: Version): void {
    if (this.#latest === undefined || version.compare(this.#latest) > 0) this.#latest = version
  }
}
