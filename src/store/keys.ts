import { types } from 'node:util'
import { describe, OptionError } from '../base/errors.ts'
import { plainObject, rejectUnknownOptions } from '../base/options.ts'
import { yieldToEventLoop } from '../base/timers.ts'
import { type Atom, isAtom, type Term } from '../term/index.ts'
import { isList } from '../term/term.ts'
import type { Entry } from './engine.ts'
import type { StoreCore } from './store-core.ts'
import type { Version } from './version.ts'

/**
 * A key: a string, an atom, or a list of these. The parts of a list are joined with dots. `'hello'`, `atom('hello')`
 * and `['hello']` are the same key, and so are `'a.b'` and `['a', 'b']`. Clustorage has the same rule.
 */
export type Key = string | Atom | readonly (string | Atom)[]

/** The maximum key length in UTF-8 bytes, including the namespace prefix. */
export const MAX_KEY_BYTES = 4096

/** Separates namespace names from each other and from the key, so neither may contain it. */
const SEPARATOR = '\0'

/**
 * Converts a key to the string that engines use.
 *
 * @param prefix the result of {@link namespacePrefix}, or an empty string outside of namespaces
 * @throws OptionError for an invalid key
 */
export function keyText(prefix: string, key: Key): string {
  const text = typeof key === 'string' ? key : joinKeyParts(key)
  if (text === '' || text.includes(SEPARATOR) || !text.isWellFormed()) throw invalidKey(key)
  const fullKey = prefix === '' ? text : prefix + text
  // Counting bytes is slow, and only long keys need it.
  if (fullKey.length * 3 > MAX_KEY_BYTES && Buffer.byteLength(fullKey) > MAX_KEY_BYTES) {
    throw new OptionError('key', key, `a key of at most ${MAX_KEY_BYTES} bytes`)
  }
  return fullKey
}

/** The prefix of all keys in a namespace. */
export function namespacePrefix(outer: string, name: string): string {
  if (typeof name !== 'string' || name === '' || name.includes(SEPARATOR) || !name.isWellFormed()) {
    throw new OptionError('namespace', name, 'a non-empty string without U+0000')
  }
  return `${outer}${name}${SEPARATOR}`
}

/** The key without the prefix of its namespace; undefined if it belongs to another namespace. */
export function keyWithin(prefix: string, text: string): string | undefined {
  if (!text.startsWith(prefix)) return undefined
  return text.includes(SEPARATOR, prefix.length) ? undefined : text.slice(prefix.length)
}

/** Options of `store.keys` and `store.entries`. */
export interface KeyFilter {
  /** Only keys that start with this string. It is matched literally: `*` is not a wildcard. */
  readonly prefix?: string | undefined
}

/**
 * Iterates over the live entries of one namespace, and yields what `select` returns unless that is undefined.
 *
 * @param namespace the result of {@link namespacePrefix}, or an empty string
 * @throws OptionError immediately, not on the first iteration
 */
export function scanKeys<T>(
  core: StoreCore,
  namespace: string,
  filter: KeyFilter,
  select: (key: string, entry: Entry) => T | undefined,
): IterableIterator<T> {
  const prefix = resolveKeyFilter(filter)

  function* scan(): IterableIterator<T> {
    core.finishLoading()
    for (const [text, entry] of core.table.entries()) {
      const key = text.startsWith(prefix, namespace.length) ? keyWithin(namespace, text) : undefined
      const selected = key === undefined || core.isExpired(entry) ? undefined : select(key, entry)
      if (selected !== undefined) yield selected
    }
  }
  return scan()
}

/** Returns the filter's prefix. @throws OptionError, in particular for a Redis-style pattern */
function resolveKeyFilter(filter: KeyFilter): string {
  if (typeof filter === 'string' || types.isRegExp(filter)) {
    const message = `patterns such as ${describe(filter)} are not supported: pass a prefix, as in { prefix: 'cache:' }`
    throw new OptionError('prefix', filter, '', message)
  }
  rejectUnknownOptions(plainObject(filter, 'options', '{ prefix }'), ['prefix'])

  const { prefix = '' } = filter
  if (typeof prefix !== 'string') throw new OptionError('prefix', prefix, 'a string')
  return prefix
}

function joinKeyParts(key: Exclude<Key, string>): string {
  if (isAtom(key)) return key.name
  if (!isList(key as Term) || key.length === 0) throw invalidKey(key)
  const parts = key.map((part: unknown) => (isAtom(part) ? part.name : part))
  if (!parts.every((part) => typeof part === 'string' && part !== '')) throw invalidKey(key)
  return parts.join('.')
}

function invalidKey(key: unknown): OptionError {
  return new OptionError('key', key, 'a non-empty string without U+0000, an atom, or a list of these')
}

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

/** Options of `store.keyPage`. */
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

/** The number of keys to scan before yielding to the event loop. */
const KEYS_PER_SLICE = 5000

/**
 * Returns the first matching keys in lexicographic order, excluding keys in namespaces. An exact match for the filter
 * comes first. A long search yields to the event loop between slices.
 */
export async function findKeys(core: StoreCore, options: KeyPageOptions = {}): Promise<KeyPage> {
  const search = new KeySearch(core, options)
  while (!search.step(KEYS_PER_SLICE)) await yieldToEventLoop()
  return search.page
}

/** The synchronous version of {@link findKeys}. */
export function keyPage(core: StoreCore, options: KeyPageOptions = {}): KeyPage {
  const search = new KeySearch(core, options)
  search.step(Number.POSITIVE_INFINITY)
  return search.page
}

class KeySearch {
  readonly #core: StoreCore
  readonly #after: string | undefined
  readonly #filter: string | undefined
  /** The exact match for the filter. It sorts first, so it appears only on the first page. */
  readonly #exact: string | undefined
  readonly #isFirstPage: boolean
  readonly #limit: number
  readonly #entries: Iterator<readonly [string, unknown]>
  #scanBudget: number
  /** The smallest matching keys so far, unsorted. Trimmed whenever it grows well beyond the limit. */
  #found: string[] = []
  #matches = 0
  #isComplete = true

  constructor(core: StoreCore, { after, filter, limit = 100, scan = 100_000 }: KeyPageOptions) {
    core.finishLoading()
    this.#core = core
    this.#after = after === filter ? undefined : after
    this.#filter = filter?.toLowerCase()
    this.#exact = filter !== undefined && filter !== '' && core.live(filter) !== undefined ? filter : undefined
    this.#isFirstPage = after === undefined
    this.#limit = limit
    this.#scanBudget = scan
    this.#entries = core.table.entries()[Symbol.iterator]()
  }

  /** Scans up to `keys` keys. Returns whether the search is complete. */
  step(keys: number): boolean {
    for (; keys > 0; keys--) {
      const next = this.#entries.next()
      if (next.done === true) return true
      if (this.#scanBudget-- <= 0) {
        this.#isComplete = false
        return true
      }
      this.#offer(next.value[0])
    }
    return false
  }

  get page(): KeyPage {
    const first = this.#exact !== undefined && this.#isFirstPage ? [this.#exact] : []
    const keys: KeyInfo[] = []
    for (const key of [...first, ...this.#found.sort(compareKeys)].slice(0, this.#limit)) {
      const entry = this.#core.live(key)
      if (entry === undefined) continue
      const { bytes, missingBytes, version, staleAt, expiresAt } = entry
      keys.push({ key, bytes: missingBytes ?? bytes.length, version, staleAt, expiresAt })
    }
    return { keys, more: Math.max(0, this.#matches - this.#limit), whole: this.#isComplete }
  }

  #offer(text: string): void {
    const key = keyWithin('', text)
    if (key === undefined || (this.#after !== undefined && key <= this.#after)) return
    if (this.#filter !== undefined && !key.toLowerCase().includes(this.#filter)) return
    if (this.#core.live(text) === undefined) return
    if (key === this.#exact && !this.#isFirstPage) return

    this.#matches++
    if (key !== this.#exact) this.#found.push(key)
    if (this.#found.length >= 2 * this.#limit + 1000)
      this.#found = this.#found.sort(compareKeys).slice(0, this.#limit + 1)
  }
}

function compareKeys(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}
