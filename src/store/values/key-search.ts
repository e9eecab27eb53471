import { integer, rejectUnknownOptions, string } from '../../base/options.ts'
import { yieldToEventLoop } from '../../base/timers.ts'
import type { Entry } from '../engine/engine.ts'
import { keyWithin } from '../engine/namespace-keys.ts'
import type { Version } from '../engine/version.ts'
import type { StoreCore } from './store-core.ts'

/** A key's metadata, without its value. */
export interface KeyInfo {
  readonly key: string
  /** The size of the value in the External Term Format. */
  readonly bytes: number
  readonly version: Version
  /** A Unix timestamp in milliseconds, on the loader's clock. */
  readonly staleAt: number | undefined
  readonly expiresAt: number | undefined
}

/** Options of `store.findKeys`. */
export interface KeyPageOptions {
  /** Return only keys that contain this string, ignoring case. */
  readonly filter?: string | undefined
  /** Return only keys after this one. */
  readonly after?: string | undefined
  /** The maximum number of keys to return. Default 100. */
  readonly limit?: number | undefined
  /** The maximum number of keys to scan. Default 100,000. */
  readonly scan?: number | undefined
}

/** One page of a store's keys, in sorted order. */
export interface KeyPage {
  readonly keys: readonly KeyInfo[]
  /** The number of matching keys after the page. */
  readonly more: number
  /** Whether all keys were searched. */
  readonly whole: boolean
}

/** What the dashboard needs beyond `store.findKeys`. */
export interface KeySearchRules {
  /** Replaces the lexicographic order. */
  readonly compare?: ((a: KeyInfo, b: KeyInfo) => number) | undefined
  /** Ends the search early, as `scan` does. */
  readonly isOutOfTime?: () => boolean
}

/** The number of keys to scan before yielding to the event loop. */
const KEYS_PER_SLICE = 5000

/**
 * Returns the first matching keys in lexicographic order, excluding keys in namespaces. An exact match for the filter
 * comes first. A long search yields to the event loop between slices.
 */
export async function findKeys(
  core: StoreCore,
  options: KeyPageOptions = {},
  rules: KeySearchRules = {},
): Promise<KeyPage> {
  checkOptions(options)
  const { filter } = options
  if (!core.gate.isOpen) await core.gate.wait({})
  if (core.remote !== undefined) {
    const search = new KeySearch(options, rules, filter ? await core.remote.get(filter) : undefined)
    for await (const [key, entry] of core.scan('', false)) if (!search.offer(key, entry)) break
    return search.page
  }

  const search = new KeySearch(options, rules, filter ? core.live(filter) : undefined)
  let scanned = 0
  for (const [key, entry] of core.table.entries()) {
    if (!core.isExpired(entry) && !search.offer(key, entry)) break
    if (++scanned % KEYS_PER_SLICE === 0) await yieldToEventLoop()
  }
  return search.page
}

function checkOptions(options: KeyPageOptions): void {
  rejectUnknownOptions(options, ['filter', 'after', 'limit', 'scan'])
  // An empty string is a valid filter and a valid position.
  for (const name of ['filter', 'after'] as const) if ((options[name] ?? '') !== '') string(options[name], name)
  for (const name of ['limit', 'scan'] as const) {
    const count = options[name] ?? 0
    if (count !== Number.POSITIVE_INFINITY) integer(0, Number.MAX_SAFE_INTEGER)(count, name)
  }
}

class KeySearch {
  readonly #after: string | undefined
  readonly #filter: string | undefined
  /** The exact match for the filter. It sorts first, so it appears only on the first page. */
  readonly #exact: KeyInfo | undefined
  readonly #isFirstPage: boolean
  readonly #limit: number
  readonly #compare: (a: KeyInfo, b: KeyInfo) => number
  readonly #isOutOfTime: KeySearchRules['isOutOfTime']
  #scanBudget: number
  #scanned = 0
  /** The smallest matching keys so far, unsorted. Trimmed whenever it grows well beyond the limit. */
  #found: KeyInfo[] = []
  #matches = 0

  /** @param exact the entry of the key that equals the filter */
  constructor(
    { after, filter, limit = 100, scan = 100_000 }: KeyPageOptions,
    rules: KeySearchRules,
    exact: Entry | undefined,
  ) {
    this.#compare = rules.compare ?? compareKeys
    this.#isOutOfTime = rules.isOutOfTime
    this.#after = after === filter ? undefined : after
    this.#filter = filter?.toLowerCase()
    this.#exact = exact && toKeyInfo(filter as string, exact)
    this.#isFirstPage = after === undefined
    this.#limit = limit
    this.#scanBudget = scan
  }

  get page(): KeyPage {
    const first = this.#exact !== undefined && this.#isFirstPage ? [this.#exact] : []
    const keys = [...first, ...this.#found.sort(this.#compare)].slice(0, this.#limit)
    return { keys, more: Math.max(0, this.#matches - this.#limit), whole: this.#scanBudget >= 0 }
  }

  /** Considers a live entry. Returns false if the search has already scanned its maximum number of keys. */
  offer(text: string, entry: Entry): boolean {
    if (++this.#scanned % KEYS_PER_SLICE === 0 && this.#isOutOfTime?.()) this.#scanBudget = 0
    if (--this.#scanBudget < 0) return false

    const key = keyWithin('', text)
    if (key === undefined || (this.#after !== undefined && key <= this.#after)) return true
    if (this.#filter !== undefined && !key.toLowerCase().includes(this.#filter)) return true
    const isExact = key === this.#exact?.key
    if (isExact && !this.#isFirstPage) return true

    this.#matches++
    if (!isExact) this.#found.push(toKeyInfo(key, entry))
    if (this.#found.length >= 2 * this.#limit + 1000)
      this.#found = this.#found.sort(this.#compare).slice(0, this.#limit + 1)
    return true
  }
}

function toKeyInfo(key: string, { bytes, missingBytes, version, staleAt, expiresAt }: Entry): KeyInfo {
  return { key, bytes: missingBytes ?? bytes.length, version, staleAt, expiresAt }
}

function compareKeys({ key: a }: KeyInfo, { key: b }: KeyInfo): number {
  return a < b ? -1 : a > b ? 1 : 0
}
