import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { snapshotState } from '../records/snapshot.ts'

/** Two states that were created closer together can have the same timestamp, even in seconds. */
const MIN_PROOF_MS = 1000

/**
 * Learns whether a class always starts from the same state. One with a random id or a timestamp must be stored before a
 * caller sees it. Storing all of them would leave a permanent record for each id that was only read, and constructing a
 * second instance to compare would repeat the constructor's side effects.
 */
export class InitialStates {
  #first: { readonly snapshot: EncodedTerm; readonly at: number } | undefined
  #hasVaried = false

  /** Whether the actor's next instance may start from another state. @throws EncodeError */
  mayVary(initial: unknown, id: string, now: number, types: TypeRegistry | undefined): boolean {
    if (this.#hasVaried) return true

    const fields = isPlainObject(initial) ? Object.values(initial).filter((value) => value !== id) : [initial]
    const snapshot = snapshotState(fields, this.#first?.snapshot, types)
    this.#first ??= { snapshot, at: now }
    this.#hasVaried = snapshot !== this.#first.snapshot
    return this.#hasVaried || (now - this.#first.at < MIN_PROOF_MS && !fields.every(isBlank))
  }
}

function isBlank(value: unknown): boolean {
  if (value instanceof Map || value instanceof Set) return value.size === 0
  return Array.isArray(value) || isPlainObject(value) ? Object.values(value).every(isBlank) : !value
}
