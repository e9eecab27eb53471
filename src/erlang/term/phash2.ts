/** The initial value of Erlang's hash functions, derived from the golden ratio. */
const GOLDEN_RATIO = 0x9e3779b9
/** The initial value for binaries. Other types have their own. */
const BINARY_SEED = 0x08d12e65

/**
 * Computes `erlang:phash2(Binary, Range)`: a number from 0 to `range - 1` that is the same on every node and in every
 * release. A string is hashed as UTF-8.
 *
 * Source: OTP's `erl_term_hashing.c`, which uses Bob Jenkins' `lookup2` for blocks.
 *
 * @param range 1 to 2³². Default 2²⁷, like `erlang:phash2/1`.
 */
export function phash2Binary(binary: string | Uint8Array, range: number = 2 ** 27): number {
  const bytes = typeof binary === 'string' ? Buffer.from(binary) : binary
  return (bytes.length === 0 ? BINARY_SEED : blockHash(bytes)) % range
}

function blockHash(k: Uint8Array): number {
  const { length } = k
  let a = GOLDEN_RATIO | 0
  let b = GOLDEN_RATIO | 0
  let c = BINARY_SEED

  // Missing bytes at the end count as zeros. The length goes into the lowest byte of the last block's third word.
  for (let i = 0; ; i += 12) {
    const last = i + 12 > length
    a = (a + word(k, i)) | 0
    b = (b + word(k, i + 4)) | 0
    c = last ? (c + length + (word(k, i + 7) & ~0xff)) | 0 : (c + word(k, i + 8)) | 0

    a = (a - b - c) ^ (c >>> 13)
    b = (b - c - a) ^ (a << 8)
    c = (c - a - b) ^ (b >>> 13)
    a = (a - b - c) ^ (c >>> 12)
    b = (b - c - a) ^ (a << 16)
    c = (c - a - b) ^ (b >>> 5)
    a = (a - b - c) ^ (c >>> 3)
    b = (b - c - a) ^ (a << 10)
    c = (c - a - b) ^ (b >>> 15)
    if (last) return c >>> 0
  }
}

/** Reads four bytes, lowest first. */
function word(k: Uint8Array, i: number): number {
  return (k[i] ?? 0) | ((k[i + 1] ?? 0) << 8) | ((k[i + 2] ?? 0) << 16) | ((k[i + 3] ?? 0) << 24)
}
