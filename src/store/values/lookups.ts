import type { Term } from '../../erlang/term/index.ts'
import type { Entry } from '../engine/engine.ts'
import type { Computations, Compute, ComputeOptions } from './computations.ts'
import type { StoreCore } from './store-core.ts'

/** Implements `get` for one namespace. It finds a value here, on another node or on the server, or computes it. */
export class Lookups {
  readonly #core: StoreCore
  readonly #computations: Computations
  readonly #prefix: string

  constructor(core: StoreCore, computations: Computations, prefix: string) {
    this.#core = core
    this.#computations = computations
    this.#prefix = prefix
  }

  /** May also throw synchronously. @param key the engine's key, which includes the namespace */
  get(key: string, compute: Compute | undefined, options: ComputeOptions): Promise<Term> {
    if (this.#core.remote !== undefined) return this.#getRemote(key, compute, options)

    const entry = this.#core.live(key)
    if (entry === undefined) return this.#miss(key, compute, options)
    const { value } = entry
    if (value === undefined && entry.missingBytes !== undefined) return this.#fetch(key, compute, options)

    this.#hit(key, entry, compute, options)
    return Promise.resolve(value)
  }

  async #getRemote(key: string, compute: Compute | undefined, options: ComputeOptions): Promise<Term> {
    if (!this.#core.gate.isOpen) await this.#core.gate.wait(options)
    const entry = await this.#core.remote?.get(key, options)
    if (entry === undefined) return this.#compute(key, compute, options)
    this.#hit(key, entry, compute, options)
    return entry.value
  }

  async #miss(key: string, compute: Compute | undefined, options: ComputeOptions): Promise<Term> {
    // Throws if the store is closed, so that a closed store is not mistaken for a cache miss.
    const { gate, opening } = this.#core
    if (opening !== undefined) return this.get(key, compute, await opening(options))

    gate.rejectIfUnusable()
    if (compute !== undefined || gate.isOpen) return this.#compute(key, compute, options)
    await gate.wait(options)
    return this.get(key, undefined, options)
  }

  /** Fetches a value that this node has dropped, then reads the key again because it may have changed meanwhile. */
  async #fetch(key: string, compute: Compute | undefined, options: ComputeOptions): Promise<Term> {
    await this.#core.engine.fetch?.(key, options)
    return this.get(key, compute, options)
  }

  /** Counts a miss, and computes the value if there is a function for it. */
  async #compute(key: string, compute: Compute | undefined, options: ComputeOptions): Promise<Term> {
    this.#core.counts.misses++
    if (compute === undefined) return undefined

    const entry = await this.#computations.value(key, key.slice(this.#prefix.length), compute, options)
    return entry.missingBytes === undefined ? entry.value : this.#fetch(key, compute, options)
  }

  /** Counts a hit, and recomputes the value in the background if it is stale. */
  #hit(key: string, entry: Entry, compute: Compute | undefined, options: ComputeOptions): void {
    const { counts } = this.#core
    counts.hits++
    if (entry.staleAt === undefined || !this.#core.isStale(entry)) return

    counts.stale++
    if (compute === undefined) return
    this.#computations.refresh(key, key.slice(this.#prefix.length), compute, entry, options)
  }
}
