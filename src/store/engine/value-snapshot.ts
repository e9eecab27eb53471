import { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { Term, TermOptions } from '../../erlang/term/index.ts'
import { fromTemplate, NO_TEMPLATE, type Template, toTemplate } from '../../erlang/term/value-template.ts'
import { EncodedValue } from './stored-entry.ts'

/** A larger value is kept in decoded form only once it is read, so that pending writes do not fill the heap. */
const MAX_EAGER_BYTES = 1024

/** A value that is read and written later, as it was when the program handed it over. */
export class ValueSnapshot extends EncodedValue {
  #template: Template | typeof NO_TEMPLATE = NO_TEMPLATE

  /** @throws EncodeError; DecodeError if readers could not decode the value */
  constructor(value: Term, terms: TermOptions) {
    super(value, terms)
    const decoded = super.copy()
    if (this.stored.length <= MAX_EAGER_BYTES) this.#template = toTemplate(decoded)
  }

  override copy(): Term {
    if (this.#template !== NO_TEMPLATE) return fromTemplate(this.#template)
    const decoded = super.copy()
    this.#template = toTemplate(decoded)
    return decoded
  }
}

/** Returns what to write in place of a value that its owner may still edit. @throws EncodeError, DecodeError */
export function takeSnapshot(value: Term, terms: TermOptions): Term {
  return value instanceof EncodedValue || isCounter(value)
    ? value
    : (new ValueSnapshot(value, terms) as unknown as Term)
}

/** Like {@link takeSnapshot}, for a value that is only written. Its contents stay outside the heap. @throws EncodeError */
export function encodeForWrite(value: Term, terms: TermOptions): Term {
  return isCounter(value) ? value : (new EncodedValue(value, terms) as unknown as Term)
}

/** Wraps an encoded value, without its version byte, so that an engine writes those bytes as they are. */
export function verbatim(bytes: Buffer): Term {
  return new EncodedTerm(bytes, [], []) as unknown as Term
}

/** Servers store integers in a form that they can increment, so an engine must be able to recognize them. */
function isCounter(value: Term): boolean {
  return Number.isSafeInteger(value) && !Object.is(value, -0)
}

/** Returns a reader's own copy of a snapshot's value. Anything else is returned as it is. */
export function readSnapshot(snapshot: Term): Term {
  return snapshot instanceof EncodedValue ? snapshot.copy() : snapshot
}

/** The encoded size of a snapshot or an encoded value, or an upper bound for an integer. */
export function snapshotSize(snapshot: Term): number {
  return snapshot instanceof EncodedValue ? snapshot.stored.length : 11
}
