import { types } from 'node:util'
import { describe, OptionError } from '../../base/errors.ts'
import { plainObject, rejectUndefinedCondition, rejectUnknownOptions } from '../../base/options.ts'
import { type Atom, isAtom } from '../../erlang/term/index.ts'
import type { Entry } from '../engine/engine.ts'
import { keyWithin, SEPARATOR } from '../engine/namespace-keys.ts'
import type { StoreCore } from './store-core.ts'

/** A key: a string or an atom. `'hello'` and `atom('hello')` are the same key. */
export type Key = string | Atom

/** The maximum key length in UTF-8 bytes, including the namespace prefix. */
export const MAX_KEY_BYTES = 4096

/**
 * Converts a key to the string that engines use.
 *
 * @param prefix the result of {@link namespacePrefix}, or an empty string outside of namespaces
 * @throws OptionError for an invalid key
 */
export function keyText(prefix: string, key: Key): string {
  const text = typeof key === 'string' ? key : isAtom(key) ? key.name : ''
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

/** Options of `store.keys` and `store.entries`. */
export interface KeyFilter {
  /** Only keys that start with this string. It is matched literally: `*` is not a wildcard. `undefined` is refused. */
  readonly prefix?: string
}

/**
 * Iterates over the live entries of one namespace, and yields what `select` returns unless that is undefined.
 *
 * @param method the public method, for an error
 * @param namespace the result of {@link namespacePrefix}, or an empty string
 * @throws OptionError immediately, not on the first iteration
 */
export function scanKeys<T>(
  core: StoreCore,
  method: string,
  namespace: string,
  filter: KeyFilter,
  select: (key: string, entry: Entry) => T | undefined,
): IterableIterator<T> {
  const prefix = resolveKeyFilter(filter)
  core.gate.check(method, 'scan')

  function* scan(): IterableIterator<T> {
    for (const [text, entry] of core.table.entries()) {
      const key = text.startsWith(prefix, namespace.length) ? keyWithin(namespace, text) : undefined
      const selected = key === undefined || core.isExpired(entry) ? undefined : select(key, entry)
      if (selected !== undefined) yield selected
    }
  }
  return scan()
}

/** The asynchronous version of {@link scanKeys}, which also finds the entries that this node does not hold. */
export async function* scanNamespace(
  core: StoreCore,
  namespace: string,
  filter: KeyFilter,
  withValues: boolean,
): AsyncGenerator<readonly [string, Entry], void, undefined> {
  for await (const [text, entry] of core.scan(namespace + resolveKeyFilter(filter), withValues)) {
    const key = keyWithin(namespace, text)
    if (key !== undefined) yield [key, entry]
  }
}

/** Returns the filter's prefix. @throws OptionError, in particular for a Redis-style pattern */
function resolveKeyFilter(filter: KeyFilter): string {
  if (typeof filter === 'string' || types.isRegExp(filter)) {
    const message = `patterns such as ${describe(filter)} are not supported: pass a prefix, as in { prefix: 'cache:' }`
    throw new OptionError('prefix', filter, '', message)
  }
  rejectUnknownOptions(plainObject(filter, 'options', '{ prefix }'), ['prefix'])
  return resolvePrefix(filter)
}

/** Returns the `prefix` option, which is empty by default. @throws OptionError */
export function resolvePrefix(options: KeyFilter): string {
  rejectUndefinedCondition(options, 'prefix', 'match every key', "Pass '' if that is intended")
  const { prefix = '' } = options
  if (typeof prefix !== 'string') throw new OptionError('prefix', prefix, 'a string')
  return prefix
}

function invalidKey(key: unknown): OptionError {
  if (!Array.isArray(key)) return new OptionError('key', key, 'a non-empty string without U+0000, or an atom')
  const fix = "Join its parts, as in parts.join('.'), or use a namespace. For several keys, use getMany or deleteMany"
  return new OptionError('key', key, '', `key: expected a string or an atom, got a list. ${fix}`)
}
