// Outside strict mode, and in lodash's `set` and `merge`, an assignment to a frozen object is ignored without an error.
// The only trace of that mistake is that the object is written back to the key that it was read from.
//
// A store compares it with the entry's cached value. But nothing is cached with `keep: 'none'`, or for a value that
// contains a `Date`, so the last few decoded objects are remembered as well. Marking every decoded object would miss
// nothing, but makes each decode about 15% slower.
import { warnOnce } from '../../base/options.ts'
import type { TermOptions } from '../../erlang/term/index.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'

const REMEMBERED_OBJECTS = 64
/** Limits the memory that the remembered objects hold. */
const MAX_REMEMBERED_BYTES = 16 * 1024

interface Read {
  value: unknown
  /** Each store has its own term options, so they identify the store. */
  terms: TermOptions | undefined
  key: string
}

/** A ring buffer of the objects that were decoded last. */
const recent = Array.from({ length: REMEMBERED_OBJECTS }, (): Read => ({ value: undefined, terms: undefined, key: '' }))
let oldest = 0

/** Remembers where a decoded value was read. @param key the engine's key @param size the encoded size */
export function rememberRead(value: unknown, terms: TermOptions, key: string, size: number): void {
  if (typeof value !== 'object' || size > MAX_REMEMBERED_BYTES) return
  const slot = recent[oldest] as Read
  slot.value = value
  slot.terms = terms
  slot.key = key
  oldest = (oldest + 1) % REMEMBERED_OBJECTS
}

/** Whether an object was recently decoded for this key of this store. */
export function wasRecentlyRead(value: unknown, terms: TermOptions, key: string): boolean {
  return recent.some((slot) => slot.value === value && slot.key === key && slot.terms === terms)
}

/** Whether a value is an object or an array that cannot be edited. */
export function isFrozenContainer(value: unknown): boolean {
  return typeof value === 'object' && !Object.isExtensible(value) && (Array.isArray(value) || isPlainObject(value))
}

const TO_RENEW = 'To renew an expiry, call expire()'
const TO_WRITE_AS_IS = 'To write it as it is, use { ...value } or [...value]'

const FROZEN_WRITES = {
  put: ['store.put() was given', `${TO_RENEW}. ${TO_WRITE_AS_IS}`],
  write: ['store.putMany() or store.write() was given', `${TO_RENEW}. ${TO_WRITE_AS_IS}`],
  update: [
    'the function of store.update() returned',
    `To write nothing, return noChange from 'tsunagi/store'. ${TO_RENEW}`,
  ],
  set: ["a service's state.set() was given", TO_WRITE_AS_IS],
} as const

const reported = new Set<keyof typeof FROZEN_WRITES>()

/** Warns once per method that a frozen value was written back to its key. */
export function warnAboutFrozenWrite(method: keyof typeof FROZEN_WRITES): void {
  // Working programs may do this in every write, so they do not pay for building the message.
  if (reported.has(method)) return
  reported.add(method)

  const [call, alternatives] = FROZEN_WRITES[method]
  const effect = "Outside strict mode, and in lodash's set() and merge(), edits of a frozen value are silently lost"
  const fix = `Copy each object that you change, as in { ...cart, items: [...cart.items, item] }. ${alternatives}`
  warnOnce(`${call} the frozen value that was read from the same key. ${effect}. ${fix}`, 'TSUNAGI_FROZEN_VALUE')
}
