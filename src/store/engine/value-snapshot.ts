import { EncodedTerm } from '../../erlang/term/encoder.ts'
import { decode, type Term, type TermOptions } from '../../erlang/term/index.ts'
import { fromTemplate, NO_TEMPLATE, type Template, toTemplate } from '../../erlang/term/value-template.ts'
import { encodeValue } from './stored-entry.ts'

const NO_ATOMS = [] as const

/**
 * A value that is written later, as it was when the program handed it over. An engine stores its bytes as they are, so
 * later edits of the original change nothing.
 */
export class ValueSnapshot extends EncodedTerm {
  readonly #encoded: Uint8Array
  readonly #terms: TermOptions
  readonly #template: Template | typeof NO_TEMPLATE

  /** @throws EncodeError; DecodeError if readers could not decode the value */
  constructor(value: Term, terms: TermOptions) {
    const encoded = encodeValue(value, terms, false)
    super(encoded.subarray(1), NO_ATOMS, NO_ATOMS)
    this.#encoded = encoded
    this.#terms = terms
    this.#template = toTemplate(decode(encoded, terms))
  }

  /** Returns a new copy of the value, as a reader of the store would get it. */
  copy(): Term {
    return this.#template === NO_TEMPLATE ? decode(this.#encoded, this.#terms) : fromTemplate(this.#template)
  }
}

/** Returns what to write in place of a value that its owner may still edit. @throws EncodeError, DecodeError */
export function takeSnapshot(value: Term, terms: TermOptions): Term {
  if (value instanceof ValueSnapshot) return value
  // Servers store integers in a form that they can increment, so an engine must be able to recognize them.
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) return value
  return new ValueSnapshot(value, terms) as unknown as Term
}

/** Returns a reader's own copy of a snapshot's value. Anything else is returned as it is. */
export function readSnapshot(snapshot: Term): Term {
  return snapshot instanceof ValueSnapshot ? snapshot.copy() : snapshot
}

/** The encoded size of what {@link takeSnapshot} has returned, or an upper bound for an integer. */
export function snapshotSize(snapshot: Term): number {
  return snapshot instanceof ValueSnapshot ? snapshot.bytes.length + 1 : 11
}
