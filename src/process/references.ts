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
const low = 2 ** 18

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
    while (this.#uses[this.#placeOf(this.#counter)] !== undefined)
    this.#uses[this.#placeOf(this.#counter)] = use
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
    this.#uses[this.#placeOf(counterOf(ref))] = undefined
    this.#size--
  }

  find(ref: Reference): ReferenceUse | undefined {
    if (!this.isOwn(ref)) return undefined
    const counter = counterOf(ref)
    const use = this.#uses[this.#placeOf(counter)]
    return use !== undefined && counterOf(use.ref) === counter ? use : undefined
  }

  /** Whether this node created a reference, in use or not. */
  isOwn(ref: Reference): boolean {
    const { words } = ref
    if (words[2] !== this.#secret || words.length !== 3) return false
    return ref.creation === this.#creation && ref.nodeAtom === this.#node
  }

  #reference(counter: number): Reference {
    return new Reference(this.#node, [counter % low, Math.floor(counter / low), this.#secret], this.#creation)
  }

  /** Counters can exceed 32 bits. `&` uses only the lowest 32. */
  #placeOf(counter: number): number {
    return counter & (this.#uses.length - 1)
  }

  /** Doubles the table. Counters in distinct slots remain in distinct slots, so there are no collisions to resolve. */
  #grow(): void {
    const uses = this.#uses
    this.#uses = new Array(uses.length * 2).fill(undefined)
    for (const use of uses) if (use !== undefined) this.#uses[this.#placeOf(counterOf(use.ref))] = use
  }
}

function counterOf({ words }: Reference): number {
  return (words[0] as number) + (words[1] as number) * low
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
const FACTORS = Array.from({ length: 5 }, () => randomInt(2 ** 31) * 2 + 1)

/**
 * A hash map keyed by references that peers created. It allocates no key strings. Every incoming call is added and
 * removed, which makes a `Map` unsuitable; see `Watchers`.
 */
export class ReferenceMap<Value> {
  /** Hash buckets, as linked lists. The bucket count is a power of two, and the load factor is at most 1. */
  #lists: (Entry<Value> | undefined)[] = new Array(16).fill(undefined)
  size = 0

  get(ref: Reference): Value | undefined {
    let entry = this.#lists[this.#listOf(ref)]
    while (entry !== undefined && !same(entry.ref, ref)) entry = entry.next
    return entry?.value
  }

  /** Adds an entry. The map must not contain the reference yet. */
  add(ref: Reference, value: Value): void {
    if (this.size >= this.#lists.length) this.#grow()
    this.#put({ ref, value, next: undefined })
    this.size++
  }

  delete(ref: Reference): Value | undefined {
    const at = this.#listOf(ref)
    let previous: Entry<Value> | undefined
    let entry = this.#lists[at]
    while (entry !== undefined && !same(entry.ref, ref)) {
      previous = entry
      entry = entry.next
    }
    if (entry === undefined) return undefined

    if (previous === undefined) this.#lists[at] = entry.next
    else previous.next = entry.next
    entry.next = undefined
    this.size--
    return entry.value
  }

  /** Returns a copy, so that entries can be removed while iterating. */
  values(): Value[] {
    const values: Value[] = []
    for (const first of this.#lists)
      for (let entry = first; entry !== undefined; entry = entry.next) values.push(entry.value)
    return values
  }

  #put(entry: Entry<Value>): void {
    const at = this.#listOf(entry.ref)
    entry.next = this.#lists[at]
    this.#lists[at] = entry
  }

  #grow(): void {
    const lists = this.#lists
    this.#lists = new Array(lists.length * 2).fill(undefined)
    for (let entry of lists) {
      while (entry !== undefined) {
        const { next } = entry
        this.#put(entry)
        entry = next
      }
    }
  }

  /** Uses the highest bits of the hash, because they depend on all bits of the words. */
  #listOf({ words }: Reference): number {
    let hash = 0
    for (let i = 0; i < words.length; i++) hash += Math.imul(words[i] as number, FACTORS[i] as number)
    return (hash >>> 0) >>> (Math.clz32(this.#lists.length) + 1)
  }
}

function same(a: Reference, b: Reference): boolean {
  // Identity: a fast path before the fields are compared.
  if (a === b) return true
  if (a.nodeAtom !== b.nodeAtom || a.creation !== b.creation || a.words.length !== b.words.length) return false
  for (let i = 0; i < a.words.length; i++) if (a.words[i] !== b.words[i]) return false
  return true
}
