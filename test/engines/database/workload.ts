import { expect, vi } from 'vitest'
import type { LockHandle, Store } from '../../../src/store/index.ts'

const FOREVER = { timeout: Number.POSITIVE_INFINITY }
export const EVENTUALLY = { timeout: 60_000, interval: 10 }

/**
 * Keeps some stores busy during a fault. Each increments a counter, writes new keys, and adds to a sum under a lock by
 * reading it and writing it back with the fencing token. No call has a timeout, so every outcome is known.
 */
export class Workload {
  readonly #stores = new Set<Store>()
  readonly #counts: number[] = []
  readonly #sums: { readonly sum: number; readonly fence: number }[] = []
  readonly #holders = new Set<LockHandle>()
  readonly #loops = new Map<Store, Promise<unknown>>()
  /** The number of fenced writes of each store. */
  readonly #progress: number[] = []
  #overlaps = 0
  #isStopping = false

  constructor(stores: readonly Store[]) {
    for (const store of stores) this.add(store)
  }

  add(store: Store): void {
    const index = this.#progress.push(0) - 1
    const steps = [() => this.#count(store), () => this.#add(store, index)]
    this.#stores.add(store)
    this.#loops.set(store, Promise.all(steps.map((step) => this.#repeat(store, step))))
  }

  /** Stops the work of one store, so that its node can leave. */
  async remove(store: Store): Promise<void> {
    this.#stores.delete(store)
    await this.#loops.get(store)
    this.#loops.delete(store)
  }

  /** Resolves when each of these stores has completed two more fenced writes. */
  async progress(indexes: readonly number[] = [...this.#progress.keys()]): Promise<void> {
    const before = [...this.#progress]
    const isBehind = (i: number): boolean => (this.#progress[i] as number) < (before[i] as number) + 2
    await Promise.race([vi.waitUntil(() => !indexes.some(isBehind), EVENTUALLY), ...this.#loops.values()])
  }

  /** Stops the work, and checks that each write applied exactly once and that the lock never had two holders. */
  async verify(): Promise<void> {
    this.#isStopping = true
    await Promise.all(this.#loops.values())

    const upTo = ({ length }: readonly unknown[]): number[] => Array.from({ length }, (_, i) => i + 1)
    expect(this.#overlaps).toBe(0)
    expect(this.#counts.toSorted((a, b) => a - b)).toEqual(upTo(this.#counts))
    expect(this.#sums.toSorted((a, b) => a.fence - b.fence).map(({ sum }) => sum)).toEqual(upTo(this.#sums))

    for (const store of this.#stores) {
      const read = async () => [await store.get('count'), await store.count({ prefix: 'key:' }), await store.get('sum')]
      await expect.poll(read, EVENTUALLY).toEqual([this.#counts.length, this.#counts.length, this.#sums.length])
    }
  }

  async #repeat(store: Store, step: () => Promise<void>): Promise<void> {
    while (!this.#isStopping && this.#stores.has(store)) await step()
  }

  async #count(store: Store): Promise<void> {
    const count = await store.increment('count', 1, FOREVER)
    this.#counts.push(count)
    await store.put(`key:${count}`, count, FOREVER)
  }

  async #add(store: Store, index: number): Promise<void> {
    const use = async (lock: LockHandle): Promise<void> => {
      if ([...this.#holders].some(({ signal }) => !signal.aborted)) this.#overlaps++
      this.#holders.add(lock)
      try {
        const sum = ((await store.get<number>('sum')) ?? 0) + 1
        await store.put('sum', sum, { ...FOREVER, fence: lock.fence })
        this.#sums.push({ sum, fence: lock.fence })
        ;(this.#progress[index] as number)++
      } finally {
        this.#holders.delete(lock)
      }
    }

    await store.lock('sum', use, FOREVER).catch((error: { code?: string }) => {
      // Only the read can time out.
      if (error.code !== 'ERR_LOCK_LOST' && error.code !== 'ERR_TIMEOUT') throw error
    })
  }
}
