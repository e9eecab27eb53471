import { getOrAdd } from '../../base/maps.ts'
import { yieldToEventLoop } from '../../base/timers.ts'
import { STORAGE_PREFIX } from '../../store/engine/actor-keys.ts'
import type { Entry, EntryPage, KeyRange } from '../../store/engine/engine.ts'
import type { StoreCore } from '../../store/values/store-core.ts'
import { compareKeys, rangeAfter } from '../api/key-order.ts'

const PAGE_ENTRIES = 1000
/** After this many changes without a read, sorting the keys again is cheaper than keeping them sorted. */
const MAX_SPLICES = 1000

/** Reads ranges of storage keys. A local table has no order, so its keys are indexed from the first read on. */
export class StorageIndex {
  readonly #core: StoreCore
  /** By storage prefix. */
  readonly #actors = new Map<string, SortedKeys>()
  #built: Promise<void> | undefined

  constructor(core: StoreCore) {
    this.#core = core
  }

  /** Like `RemoteValues.range`, for a range within one actor's storage. */
  async range(range: KeyRange): Promise<EntryPage> {
    const core = this.#core
    if (core.remote !== undefined) return core.remote.range(range)

    this.#built ??= this.#build()
    await this.#built
    while (!core.engine.isCurrent) {
      // A reload can stall until the server is back, and never ends if the store closes.
      await core.engine.ready()
      await yieldToEventLoop()
    }

    const keys = this.#actors.get(prefixOf(range.start))?.page(range) ?? []
    const entries = await Promise.all(keys.map(async (key) => [key, await core.read(key)] as const))
    const page = entries.filter((entry): entry is [string, Entry] => entry[1] !== undefined)
    return page.length > 0 || keys.length === 0 ? page : this.range(rangeAfter(range, keys.at(-1) as string, 0))
  }

  async #build(): Promise<void> {
    this.#core.onChange(({ key }) => key.startsWith(STORAGE_PREFIX) && this.#update(key))
    for await (const [key] of this.#core.scan(STORAGE_PREFIX, false)) this.#update(key)
  }

  #update(key: string): void {
    const prefix = prefixOf(key)
    const keys = getOrAdd(this.#actors, prefix, () => new SortedKeys())
    keys.update(key, this.#core.live(key) !== undefined)
    if (keys.isEmpty) this.#actors.delete(prefix)
  }
}

function prefixOf(key: string): string {
  return key.slice(0, key.indexOf('\0', STORAGE_PREFIX.length))
}

class SortedKeys {
  readonly #keys = new Set<string>()
  #sorted: string[] | undefined
  #splices = 0

  get isEmpty(): boolean {
    return this.#keys.size === 0
  }

  update(key: string, exists: boolean): void {
    if (this.#keys.has(key) === exists) return
    this.#keys[exists ? 'add' : 'delete'](key)

    if (++this.#splices > MAX_SPLICES) this.#sorted = undefined
    if (exists) this.#sorted?.splice(lowerBound(this.#sorted, key), 0, key)
    else this.#sorted?.splice(lowerBound(this.#sorted, key), 1)
  }

  page({ start, end, reverse, limit }: KeyRange): string[] {
    this.#sorted ??= [...this.#keys].sort(compareKeys)
    this.#splices = 0

    const [from, to] = [lowerBound(this.#sorted, start), lowerBound(this.#sorted, end)]
    const length = Math.min(to - from, limit, PAGE_ENTRIES)
    return reverse ? this.#sorted.slice(to - length, to).reverse() : this.#sorted.slice(from, from + length)
  }
}

/** The index of the first key that does not precede `key`. */
function lowerBound(sorted: readonly string[], key: string): number {
  let [low, high] = [0, sorted.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (compareKeys(sorted[middle] as string, key) < 0) low = middle + 1
    else high = middle
  }
  return low
}
