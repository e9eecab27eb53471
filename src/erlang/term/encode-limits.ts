import { TsunagiError } from '../../base/errors.ts'
import { defaultLimits, type Limits, MAX_WRITE_BYTES } from '../../base/limits.ts'

/**
 * Where encoding stops with `ERR_LIMIT`. A value that is small in memory can have a huge encoding, because an object is
 * written once for each reference to it. Checking the result would come too late.
 *
 * Object literals would share their hidden class with unrelated ones. Once V8 has deprecated that class, Node.js 26
 * deoptimizes the encoder over and over, and a call costs a third more CPU time.
 */
export class EncodeLimits {
  /** Only bounds the work: it is checked when the buffer grows. Whoever needs an exact limit checks the result too. */
  readonly bytes: number
  /** The most parts, counted as a decoder counts them for `limits.termCount`. */
  readonly parts: number
  /** Ends the error's message for too many bytes. */
  readonly explanation: string

  constructor({ bytes, parts, explanation }: EncodeLimits) {
    this.bytes = bytes
    this.parts = parts
    this.explanation = explanation
  }
}

/** For terms whose reader has no known limit. Node.js mishandles text in larger buffers. */
export const BUFFER_LIMITS: EncodeLimits = new EncodeLimits({
  bytes: 2 ** 31 - 2 ** 20,
  parts: Number.POSITIVE_INFINITY,
  explanation: 'the most that one buffer can hold',
})

/** Stored values are decoded with the default limits, so that every node can read them. */
export const STORED_VALUE_LIMITS: EncodeLimits = new EncodeLimits({
  bytes: MAX_WRITE_BYTES,
  parts: defaultLimits.termCount,
  explanation: 'the most that a store can write at once. Split it into smaller values',
})

/** For a message whose receiver is not known yet. That node may have the defaults even if this one has lower limits. */
export function messageLimits({ fragmentedBytes, termCount }: Limits): EncodeLimits {
  return new EncodeLimits({
    bytes: Math.min(BUFFER_LIMITS.bytes, Math.max(fragmentedBytes, defaultLimits.fragmentedBytes)),
    parts: Math.max(termCount, defaultLimits.termCount),
    explanation: 'the most that a message can carry (limits.fragmentedBytes)',
  })
}

export const DEFAULT_MESSAGE_LIMITS = messageLimits(defaultLimits)

export function tooManyBytes({ bytes, explanation }: EncodeLimits): TsunagiError {
  return new TsunagiError('ERR_LIMIT', `a value is too large: its encoding exceeds ${bytes} bytes, ${explanation}`)
}

export function tooManyParts({ parts }: EncodeLimits): TsunagiError {
  const problem = `a value has more than ${parts} elements and fields, so it could not be read back (limits.termCount)`
  return new TsunagiError('ERR_LIMIT', `${problem}. Split it, or keep numbers in a typed array`)
}
