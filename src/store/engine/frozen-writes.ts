// Outside strict mode, and in lodash's `set` and `merge`, an assignment to a frozen object is ignored without an error.
// The only trace of that mistake is that the object is written back to the key that it was read from.
//
// Comparing it with the entry's cached value is not enough: nothing is cached with `keep: 'none'`, or for a value that
// contains a `Date`. So each decoded object records its origin.
import { warnOnce } from '../../base/options.ts'
import type { TermOptions } from '../../erlang/term/index.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'

/** A base class that returns its argument, so that a subclass adds its private fields to an existing object. */
const Existing = function (this: unknown, object: object) {
  return object
} as unknown as new (
  object: object,
) => object

/** Where a value was read. Private fields are invisible to the application, and much cheaper than a `WeakMap`. */
export class ReadOrigin extends Existing {
  /** Each store has its own term options, so they identify the store. */
  readonly #terms: TermOptions
  readonly #key: string

  private constructor(value: object, terms: TermOptions, key: string) {
    super(value)
    this.#terms = terms
    this.#key = key
  }

  /** Records the origin of a decoded value, before it is frozen. @param key the engine's key */
  static record(value: unknown, terms: TermOptions, key: string): void {
    if (isContainer(value) && Object.isExtensible(value) && !(#key in value)) new ReadOrigin(value, terms, key)
  }

  /** Whether a value is a frozen object that was read from this key of this store. */
  static matches(value: unknown, terms: TermOptions, key: string): boolean {
    if (typeof value !== 'object' || value === null || !(#key in value)) return false
    return value.#key === key && value.#terms === terms && !Object.isExtensible(value)
  }
}

/** Whether a value is an object or an array that cannot be edited. */
export function isFrozenContainer(value: unknown): boolean {
  return isContainer(value) && !Object.isExtensible(value)
}

function isContainer(value: unknown): value is object {
  return Array.isArray(value) || isPlainObject(value)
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
