import { totalmem } from 'node:os'
import { heapLimitBytes, heapUsedBytes, readMemoryUsage, serviceHeapBytes } from '../../base/heap.ts'

/** The data that one store holds in memory. */
export interface Footprint {
  readonly entries: number
  /** The size of all keys and values. */
  readonly bytes: number
  /** The store holds data that the two numbers do not include. */
  readonly isLoading: boolean
  /** The combined size of the table and of the incoming snapshot that will replace it. */
  readonly duringTransfer?: Pick<Footprint, 'entries' | 'bytes'> | undefined
}

/** How much of its scarcest resource a process uses. */
export interface MemoryUsage {
  /** From 0 to 1. At 1, the process would crash. */
  readonly share: number
  readonly resource: 'heap' | 'memory'
  readonly limitBytes: number
}

/** The measurements that a gauge takes from its process. */
export interface MemoryProbe {
  heapLimitBytes(): number
  heapUsedBytes(): number
  /** The memory limit of the container, or the size of the machine's memory. */
  memoryLimitBytes(): number
  /** The resident set size of the whole process. */
  rssBytes(): number
  /** Calls `callback` once, after the next full garbage collection. */
  afterCollection(callback: () => void): void
}

/** Heap bytes per entry for its object, version, key header, map slot and expiry. */
const ENTRY_HEAP_BYTES = 300
/** The most heap bytes that a value adds once the heap is filling up: larger values are then stored outside it. */
const VALUE_HEAP_BYTES = 250
/** Resident bytes per entry, in addition to its key and value. */
const ENTRY_RESIDENT_BYTES = 500
/** Stores that are smaller than this share of a limit are not why it is reached, so rejecting their writes is useless. */
const MIN_DATA_SHARE = 0.1

/**
 * Estimates how close the stores of a process are to crashing it.
 *
 * The size of the heap includes garbage, so it shows the live size only right after a full collection. Between two
 * collections, the gauge adds the estimated growth of the stores to that reading. The result includes the application's
 * own objects, and falls as soon as keys are deleted.
 */
export class MemoryGauge {
  readonly #probe: MemoryProbe
  readonly #stores = new Set<() => Footprint>()
  /** The live heap after the last collection, minus the estimate for the stores at that time. */
  #otherHeapBytes = 0
  /** The sizes of the stores and of the process, before the deletions whose memory the process still holds. */
  #peak = { storeBytes: 0, rssBytes: 0 }
  #isWatching = false

  constructor(probe: MemoryProbe) {
    this.#probe = probe
  }

  /** Includes a store in the estimate. Returns a function that removes it. */
  add(footprint: () => Footprint): () => void {
    this.#stores.add(footprint)
    this.#watch()
    return () => this.#stores.delete(footprint)
  }

  /** @param withTransfers whether to count the memory that will be free again when the running transfers end */
  usage(withTransfers = false): MemoryUsage {
    const { heapBytes, residentBytes } = this.#totals(withTransfers)
    const heapLimit = this.#probe.heapLimitBytes()
    const memoryLimit = this.#probe.memoryLimitBytes()

    const isLarge = residentBytes >= MIN_DATA_SHARE * heapLimit
    const liveBytes = isLarge ? Math.min(this.#probe.heapUsedBytes(), this.#otherHeapBytes + heapBytes) : 0
    const heap: MemoryUsage = { resource: 'heap', share: liveBytes / heapLimit, limitBytes: heapLimit }
    const usedBytes = residentBytes >= MIN_DATA_SHARE * memoryLimit ? this.#processBytes(residentBytes) : residentBytes
    const memory: MemoryUsage = { resource: 'memory', share: usedBytes / memoryLimit, limitBytes: memoryLimit }
    return heap.share >= memory.share ? heap : memory
  }

  /**
   * The memory that the whole process needs. Allocators keep the memory of deleted keys for reuse, so the resident size
   * falls late or never, and a full store would stay full. Whatever the stores have freed since their peak is therefore
   * subtracted, except for the part that the process has already returned to the system. That includes a replaced table.
   */
  #processBytes(storeBytes: number): number {
    const rssBytes = this.#probe.rssBytes()
    const heldBytes = this.#totals(true).residentBytes
    const keptBytes = this.#peak.storeBytes - Math.max(0, this.#peak.rssBytes - rssBytes)
    if (heldBytes >= keptBytes) this.#peak = { storeBytes: heldBytes, rssBytes }
    const reusableBytes = Math.max(heldBytes, keptBytes) - storeBytes
    // Swapped pages are not resident, but the stores still need them.
    return Math.max(storeBytes, rssBytes - reusableBytes)
  }

  #totals(withTransfers = false): { heapBytes: number; residentBytes: number; isLoading: boolean } {
    const serviceBytes = [...serviceHeapBytes].reduce((sum, bytes) => sum + bytes(), 0)
    const totals = { heapBytes: serviceBytes, residentBytes: serviceBytes, isLoading: false }
    for (const measure of this.#stores) {
      const footprint = measure()
      const { entries, bytes } = (withTransfers && footprint.duringTransfer) || footprint
      totals.heapBytes += entries * ENTRY_HEAP_BYTES + Math.min(bytes, entries * VALUE_HEAP_BYTES)
      totals.residentBytes += entries * ENTRY_RESIDENT_BYTES + bytes
      totals.isLoading ||= footprint.isLoading
    }
    return totals
  }

  #watch(): void {
    if (this.#isWatching || this.#stores.size === 0) return
    this.#isWatching = true

    this.#probe.afterCollection(() => {
      const { heapBytes, isLoading } = this.#totals()
      // Data that is being loaded or replaced would be attributed to the application, and still be counted afterwards.
      if (!isLoading) this.#otherHeapBytes = this.#probe.heapUsedBytes() - heapBytes
      this.#isWatching = false
      this.#watch()
    })
  }
}

// Only a full collection finalizes an object, so an unreferenced one signals it without the cost of a GC observer.
const collections = new FinalizationRegistry<() => void>((callback) => callback())
let memoryLimit: number | undefined

/** The gauge that all stores of this thread share, as they share its heap. */
export const processGauge = new MemoryGauge({
  heapLimitBytes,
  heapUsedBytes,
  rssBytes: () => readMemoryUsage().rss,
  memoryLimitBytes() {
    memoryLimit ??= Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY)
    return memoryLimit
  },
  afterCollection: (callback) => collections.register({}, callback),
})
