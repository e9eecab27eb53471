import { TsunagiError } from '../../base/errors.ts'
import type { Term, TermOptions } from '../../erlang/term/index.ts'
import { encodeValue } from '../engine/stored-entry.ts'

interface Loan {
  readonly value: Term
  /** The value's encoding when it was lent. Unlike a deep comparison, this covers all that is stored, and nothing else. */
  readonly original: Buffer
  /** Other code has written the key since. */
  isOutdated: boolean
}

/**
 * The objects that one call has read from a service's state. The call gets the same object for each read of a key, and
 * the objects that it has edited are stored when it succeeds.
 */
export class LentValues {
  readonly #loans = new Map<string, Loan>()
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
  }

  /** Must be called for every write to a key, by any code. */
  outdate(key: string): void {
    const loan = this.#loans.get(key)
    if (loan !== undefined) loan.isOutdated = true
  }

  /** Must be called after the call itself has set a key. If it has set the lent object, further edits still count. */
  replaced(key: string, value: unknown): void {
    const loan = this.#loans.get(key)
    if (loan === undefined) return
    if (loan.value === value) this.add(key, loan.value)
    else this.#loans.delete(key)
  }

  /** @throws TsunagiError `ERR_VERSION` if an edit would overwrite a newer value; whatever `state.set` throws */
  storeEdits(): void {
    const edited = [...this.#loans].filter(([, loan]) => this.#isEdited(loan))
    this.#loans.clear()
    for (const [key, { value, isOutdated }] of edited) {
      if (isOutdated) throw conflict(key)
      this.#store(key, value)
    }
  }

  #isEdited({ value, original }: Loan): boolean {
    return !original.equals(encodeValue(value, this.#terms, false))
  }
}

function conflict(key: string): TsunagiError {
  const problem = `the handler has edited the value of ${JSON.stringify(key)}, which other code has written meanwhile`
  return new TsunagiError('ERR_VERSION', `${problem}: get, edit and set the value without an await in between`)
}
