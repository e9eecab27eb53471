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
  const { after, filter, limit = 100, scan = 100_000 } = options
  const { compare = compareKeys, isOutOfTime } = rules
  if (!core.gate.isOpen) await core.gate.wait({})

  // The exact match sorts first, so it appears only on the first page, and says nothing about where the next one starts.
  const exact = filter ? await (core.remote?.get(filter) ?? core.live(filter)) : undefined
  const first = exact !== undefined && after === undefined ? [toKeyInfo(filter as string, exact)] : []
  const start = after === filter ? '' : (after ?? '')
  const needle = filter?.toLowerCase()
  const isMatch = (key: string): boolean => key > start && (needle === undefined || key.toLowerCase().includes(needle))

  /** The smallest matching keys so far, unsorted. Trimmed whenever it grows well beyond the limit. */
  let found: KeyInfo[] = []
  let matches = first.length
  const toPage = (whole: boolean): KeyPage => {
    const keys = [...first, ...found.sort(compare)].slice(0, limit)
    return { keys, more: Math.max(0, matches - limit), whole }
  }

  let [visited, scanned] = [0, 0]
  for await (const entries of core.remote?.scan('', false) ?? [core.table.entries()]) {
    for (const [text, entry] of entries) {
      if (++visited % KEYS_PER_SLICE === 0) {
        if (isOutOfTime?.()) return toPage(false)
        await yieldToEventLoop()
      }
      if (core.isExpired(entry)) continue
      if (++scanned > scan) return toPage(false)

      const key = keyWithin('', text)
      if (key === undefined || !isMatch(key) || (exact !== undefined && key === filter)) continue
      matches++
      if (found.push(toKeyInfo(key, entry)) >= 2 * limit + 1000) found = found.sort(compare).slice(0, limit)
    }
  }
  return toPage(true)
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

function toKeyInfo(key: string, { bytes, missingBytes, version, staleAt, expiresAt }: Entry): KeyInfo {
  return { key, bytes: missingBytes ?? bytes.length, version, staleAt, expiresAt }
}

function compareKeys({ key: a }: KeyInfo, { key: b }: KeyInfo): number {
  return a < b ? -1 : a > b ? 1 : 0
}
