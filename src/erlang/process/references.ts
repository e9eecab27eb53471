import { randomInt } from 'node:crypto'
import type { Atom } from '../term/atom.ts'
import { Reference } from '../term/identifiers.ts'
import type { MessageReceiver } from './router.ts'
import type { Watcher } from './watchers.ts'

/** The purpose of a reference created by this node: a monitor, an alias, or a call (which is both). */
export interface ReferenceUse {
  readonly ref: Reference
  /** The object itself, if it watches a process. */
  readonly watcher?: Watcher
  /** The object itself, if messages can be sent to the reference. */
  readonly receiver?: MessageReceiver
}

// A reference has three words. The first holds 18 bits on every OTP release, the second 32. The third is the node's
// secret: a peer can only know a reference that this node sent to it.
const FIRST_WORD_RANGE = 2 ** 18

/**
 * Creates references and tracks what each is used for. The low bits of a reference's counter are its index in the
 * table; counters whose slot is taken are skipped. A `Map` would keep finished calls in memory; see `Watchers`.
 */
export class References {
  readonly #node: Atom
  readonly #creation: number
  readonly #secret: number
  /** The length is a power of two. At most half of the slots are taken. */
  #uses: (ReferenceUse | undefined)[] = new Array(64).fill(undefined)
  #counter = 0
  #size = 0

  constructor(node: Atom, creation: number, secret: number) {
    this.#node = node
    this.#creation = creation
    this.#secret = secret
  }

  /** Number of references in use. */
  get size(): number {
    return this.#size
  }

  /** Creates a reference for `use`. Call {@link drop} when it is no longer needed. */
  create(use: ReferenceUse): Reference {
    if (this.#size * 2 >= this.#uses.length) this.#grow()
    do this.#counter++
    while (this.#uses[this.#slotIndex(this.#counter)] !== undefined)
    this.#uses[this.#slotIndex(this.#counter)] = use
    this.#size++
    return this.#reference(this.#counter)
  }

  /** Creates a reference that is not used for anything. */
  createUnused(): Reference {
    return this.#reference(++this.#counter)
  }

  /** Releases a reference created by {@link create}. */
  drop(ref: Reference): void {
    if (this.find(ref) === undefined) return
    this.#uses[this.#slotIndex(readCounter(ref))] = undefined
    this.#size--
  }

  find(ref: Reference): ReferenceUse | undefined {
    if (!this.isOwn(ref)) return undefined
    const counter = readCounter(ref)
    const use = this.#uses[this.#slotIndex(counter)]
    return use !== undefined && readCounter(use.ref) === counter ? use : undefined
  }

  /** Whether this node created a reference, in use or not. */
  isOwn(ref: Reference): boolean {
    const { words } = ref
    if (words[2] !== this.#secret || words.length !== 3) return false
    return ref.creation === this.#creation && ref.nodeAtom === this.#node
  }

  #reference(counter: number): Reference {
    return new Reference(
      this.#node,
      [counter % FIRST_WORD_RANGE, Math.floor(counter / FIRST_WORD_RANGE), this.#secret],
      this.#creation,
    )
  }

  /** Counters can exceed 32 bits. `&` uses only the lowest 32. */
  #slotIndex(counter: number): number {
    return counter & (this.#uses.length - 1)
  }

  /** Doubles the table. Counters in distinct slots remain in distinct slots, so there are no collisions to resolve. */
  #grow(): void {
    const uses = this.#uses
    this.#uses = new Array(uses.length * 2).fill(undefined)
    for (const use of uses) if (use !== undefined) this.#uses[this.#slotIndex(readCounter(use.ref))] = use
  }
}

function readCounter({ words }: Reference): number {
  return (words[0] as number) + (words[1] as number) * FIRST_WORD_RANGE
}

interface Entry<Value> {
  readonly ref: Reference
  readonly value: Value
  next: Entry<Value> | undefined
}

/**
 * Random odd multipliers, one for each word of a reference. Peers don't know them, so they can't craft references whose
 * hashes collide.
 */
const HASH_MULTIPLIERS = Array.from({ length: 5 }, () => randomInt(2 ** 31) * 2 + 1)

/**
 * A hash map keyed by references that peers created. It allocates no key strings. Every incoming call is added and
 * removed, which makes a `Map` unsuitable; see `Watchers`.
 */
export class ReferenceMap<Value> {
  /** Hash buckets, as linked lists. The bucket count is a power of two, and the load factor is at most 1. */
  #buckets: (Entry<Value> | undefined)[] = new Array(16).fill(undefined)
  size = 0

  get(ref: Reference): Value | undefined {
    let entry = this.#buckets[this.#bucketIndex(ref)]
    while (entry !== undefined && !isSameReference(entry.ref, ref)) entry = entry.next
    return entry?.value
  }

  /** Adds an entry. The map must not contain the reference yet. */
  add(ref: Reference, value: Value): void {
    if (this.size >= this.#buckets.length) this.#grow()
    this.#put({ ref, value, next: undefined })
    this.size++
  }

  delete(ref: Reference): Value | undefined {
    const index = this.#bucketIndex(ref)
    let previous: Entry<Value> | undefined
    let entry = this.#buckets[index]
    while (entry !== undefined && !isSameReference(entry.ref, ref)) {
      previous = entry
      entry = entry.next
    }
    if (entry === undefined) return undefined

    if (previous === undefined) this.#buckets[index] = entry.next
    else previous.next = entry.next
    entry.next = undefined
    this.size--
    return entry.value
  }

  /** Returns a copy, so that entries can be removed while iterating. */
  values(): Value[] {
    const values: Value[] = []
    for (const first of this.#buckets)
      for (let entry = first; entry !== undefined; entry = entry.next) values.push(entry.value)
    return values
  }

  #put(entry: Entry<Value>): void {
    const index = this.#bucketIndex(entry.ref)
    entry.next = this.#buckets[index]
    this.#buckets[index] = entry
  }

  #grow(): void {
    const buckets = this.#buckets
    this.#buckets = new Array(buckets.length * 2).fill(undefined)
    for (let entry of buckets) {
      while (entry !== undefined) {
        const { next } = entry
        this.#put(entry)
        entry = next
      }
    }
  }

  /** Uses the highest bits of the hash, because they depend on all bits of the words. */
  #bucketIndex({ words }: Reference): number {
    let hash = 0
    for (let i = 0; i < words.length; i++) hash += Math.imul(words[i] as number, HASH_MULTIPLIERS[i] as number)
    return (hash >>> 0) >>> (Math.clz32(this.#buckets.length) + 1)
  }
}

function isSameReference(a: Reference, b: Reference): boolean {
  // Identity: a fast path before the fields are compared.
  if (a === b) return true
  if (a.nodeAtom !== b.nodeAtom || a.creation !== b.creation || a.words.length !== b.words.length) return false
  for (let i = 0; i < a.words.length; i++) if (a.words[i] !== b.words[i]) return false
  return true
}
