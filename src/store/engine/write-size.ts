import { TsunagiError } from '../../base/errors.ts'
import { MAX_WRITE_BYTES } from '../../base/limits.ts'

export function writeTooLarge(limit = MAX_WRITE_BYTES): TsunagiError {
  return new TsunagiError('ERR_LIMIT', `the write has more than ${limit} bytes: split it into smaller writes`)
}

/** Encodes the writes of a batch, and stops as soon as they are too large together. @throws TsunagiError `ERR_LIMIT` */
export function encodeWrites<Write, Encoded>(
  writes: Iterable<Write>,
  encode: (write: Write) => Encoded,
  sizeOf: (encoded: Encoded) => number,
): Encoded[] {
  let bytes = 0
  return Array.from(writes, (write) => {
    const encoded = encode(write)
    bytes += sizeOf(encoded)
    if (bytes > MAX_WRITE_BYTES) throw writeTooLarge()
    return encoded
  })
}
