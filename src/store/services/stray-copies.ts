import { TsunagiError } from '../../base/errors.ts'
import type { Term, TermOptions } from '../../erlang/term/index.ts'
import { encodeValue } from '../engine/stored-entry.ts'
import type { Transaction } from './transaction.ts'

/** Beyond this size, the copies are checked early, so that a timer cannot fill the memory while a handler waits. */
const MAX_WATCHED_BYTES = 16 * 1024 * 1024
/** Copies stay watched for the calls that are still running, until repeated checks have compared this much. */
const MAX_CHECKED_BYTES = 64 * 1024
/** The approximate memory that watching a copy takes, besides its encoding. */
const COPY_OVERHEAD_BYTES = 256

interface Copy {
  readonly value: Term
  readonly original: Buffer
  readonly terms: TermOptions
}

/**
 * The objects that code outside any call has read from a service's state while handlers were running.
 *
 * That code may work for a handler, as a shared queue does, so dropping its edit could lose an acknowledged change. An
 * edit that `Draft.outside` does not store, and that no `set` follows, therefore fails the running calls.
 */
export class StrayCopies {
  readonly #running: ReadonlySet<Transaction>
  readonly #copies = new Map<string, Copy[]>()
  #bytes = 0
  #checkedBytes = 0

  constructor(running: ReadonlySet<Transaction>) {
    this.#running = running
  }

  add(key: string, value: Term, terms: TermOptions): void {
    if (this.#running.size === 0) return
    if (this.#bytes > MAX_WATCHED_BYTES) this.check()

    const original = encodeValue(value, terms, false)
    const copies = this.#copies.get(key) ?? []
    copies.push({ value, original, terms })
    this.#copies.set(key, copies)
    this.#bytes += original.length + COPY_OVERHEAD_BYTES
  }

  /** Must be called for every write to a key, which supersedes the edits of its copies. */
  forget(key: string): void {
    if (this.#bytes > 0) this.#copies.delete(key)
  }

  /** Must be called when a call reads a key. It would miss an edit, and its `set` would then hide the loss. */
  checkKey(key: string): void {
    if (this.#bytes > 0 && this.#copies.has(key)) this.check()
  }

  /** Gives the running calls their `failure` if a copy has been edited. */
  check(): void {
    if (this.#bytes === 0) return
    const [key] = [...this.#copies].find(([, copies]) => copies.some(isEdited)) ?? []
    this.#checkedBytes += this.#bytes
    if (key !== undefined || this.#checkedBytes > MAX_CHECKED_BYTES) this.clear()
    if (key !== undefined) for (const call of this.#running) call.failure ??= strayEdit(key)
  }

  clear(): void {
    if (this.#bytes > 0) this.#copies.clear()
    this.#bytes = 0
    this.#checkedBytes = 0
  }
}

function isEdited({ value, original, terms }: Copy): boolean {
  try {
    return !original.equals(encodeValue(value, terms, false))
  } catch {
    // The edit has added something that cannot be stored.
    return true
  }
}

function strayEdit(key: string): TsunagiError {
  const name = JSON.stringify(key)
  const problem = `while this call ran, a queue, a timer or a long poll edited a copy of ${name} from the shared state`
  const fix = `To store the edit, call state.set(${name}, value) right after it, or use the call's own state`
  return new TsunagiError('ERR_UNSUPPORTED', `${problem}. ${fix}. To leave it out, edit a clone`)
}
