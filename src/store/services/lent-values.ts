import { TsunagiError } from '../../base/errors.ts'
import type { Term, TermOptions } from '../../erlang/term/index.ts'
import { encodeValue } from '../engine/stored-entry.ts'

/** Bounds a call's memory, which would grow quadratically in a loop that reads, extends and sets one list. */
const MAX_READ_BACK_BYTES = 16 * 1024 * 1024

interface Loan {
  readonly value: Term
  /** The value's encoding when it was lent. Unlike a deep comparison, this covers all that is stored, and nothing else. */
  readonly original: Buffer
  /** Other code has written the key since or, if handlers overlap, has read it. */
  isOutdated: boolean
}

/**
 * The objects that one call has read from a service's state. The call gets the same object for each read of a key, and
 * the objects that it has edited are stored when it succeeds.
 *
 * Any other object that the call sets is copied, and must not change afterward. Such an edit may be meant for the state,
 * as after creating a missing cart, or must stay out of it, as in removing a password for the reply. So the call fails.
 */
export class LentValues {
  readonly #loans = new Map<string, Loan>()
  /** The objects that `set` has copied, with their encodings at that time, without the version byte. */
  readonly #copied = new Map<string, readonly [value: Term, encoded: Uint8Array]>()
  /**
   * The copied objects whose key the call has read afterward. A later `set` of the key may be built from that read, so
   * they stay watched. Without a read, the later value either contains the object's own parts, or does not depend on it.
   */
  readonly #readBack = new Map<string, Map<Term, Uint8Array>>()
  #readBackBytes = 0
  readonly #terms: TermOptions
  readonly #store: (key: string, value: Term) => void

  constructor(terms: TermOptions, store: (key: string, value: Term) => void) {
    this.#terms = terms
    this.#store = store
  }

  /** Returns the call's object for a key, unless that is missing or outdated. @throws like {@link LentValues.storeEdits} */
  get(key: string): Term {
    const loan = this.#loans.get(key)
    if (!loan?.isOutdated) return loan?.value
    if (this.#isEdited(loan)) throw conflict(key)
    this.#loans.delete(key)
    return undefined
  }

  add(key: string, value: Term): void {
    this.#loans.set(key, { value, original: encodeValue(value, this.#terms, false), isOutdated: false })

    const copied = this.#copied.get(key)
    if (copied === undefined || this.#readBackBytes >= MAX_READ_BACK_BYTES) return
    this.#readBack.set(key, (this.#readBack.get(key) ?? new Map<Term, Uint8Array>()).set(...copied))
    this.#readBackBytes += copied[1].length
  }

  /** Must be called for every write to a key, by any code. */
  outdate(key: string): void {
    const loan = this.#loans.get(key)
    if (loan !== undefined) loan.isOutdated = true
  }

  /** Stores the edits of a key's object before the call has ended. Returns whether it has stored any. */
  publish(key: string): boolean {
    const loan = this.#loans.get(key)
    try {
      if (loan === undefined || loan.isOutdated || !this.#isEdited(loan)) return false
      this.#store(key, loan.value)
      return true
    } catch {
      // The error is not the reader's. The edit is still pending, so it fails its own call.
      return false
    }
  }

  /** Must be called after the call itself has set a key to an object. If that is the lent object, further edits still count. */
  replaced(key: string, value: Term, encoded: Uint8Array): void {
    const isLent = this.#loans.get(key)?.value === value
    this.#releaseSuperseded(key, value, encoded)
    this.forget(key)
    if (isLent) this.add(key, value)
    else this.#copied.set(key, [value, encoded])
  }

  /** Stops watching an object that is set again, or whose edits are all in the new value, as in `set(key, { ...cart })`. */
  #releaseSuperseded(key: string, value: Term, encoded: Uint8Array): void {
    const readBack = this.#readBack.get(key)
    if (readBack === undefined) return
    readBack.delete(value)

    const [previous, before] = this.#copied.get(key) ?? []
    if (before === undefined || Buffer.compare(before, encoded) === 0) return
    if (this.#encodesAs(previous, encoded)) readBack.delete(previous)
  }

  /** Must be called after the call itself has deleted a key, or has set it to a primitive value. */
  forget(key: string): void {
    this.#loans.delete(key)
    this.#copied.delete(key)
  }

  /**
   * @throws TsunagiError `ERR_VERSION` if an edit would overwrite a newer value, `ERR_UNSUPPORTED` if a copied object has
   *   changed; whatever `state.set` throws
   */
  storeEdits(): void {
    for (const [key, [value, encoded]] of this.#copied) {
      if (!this.#encodesAs(value, encoded)) throw lateEdit(key)
    }
    for (const [key, objects] of this.#readBack) {
      for (const [value, encoded] of objects) if (!this.#encodesAs(value, encoded)) throw lateEdit(key)
    }

    const edited = [...this.#loans].filter(([, loan]) => this.#isEdited(loan))
    this.#loans.clear()
    for (const [key, { value, isOutdated }] of edited) {
      if (isOutdated) throw conflict(key)
      this.#store(key, value)
    }
  }

  #encodesAs(value: Term, encoded: Uint8Array): boolean {
    return encodeValue(value, this.#terms, false).subarray(1).equals(encoded)
  }

  #isEdited({ value, original }: Loan): boolean {
    return !original.equals(encodeValue(value, this.#terms, false))
  }
}

function conflict(key: string): TsunagiError {
  const problem = `the handler has edited the value of ${JSON.stringify(key)}, which other code has used meanwhile`
  return new TsunagiError('ERR_VERSION', `${problem}: get, edit and set the value without an await in between`)
}

function lateEdit(key: string): TsunagiError {
  const problem = `the service has edited an object after state.set(${JSON.stringify(key)}, …) had stored a copy of it`
  const fix = 'To store the edit, call set() after it. To leave it out, pass set() a copy'
  return new TsunagiError('ERR_UNSUPPORTED', `${problem}. ${fix}`)
}
