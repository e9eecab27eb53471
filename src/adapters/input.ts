// Arguments to adapters often come from a request or the environment, whatever their declared type. Redis receives
// every argument as a string, so the adapters normalize them here in the same way.
import { createHash } from 'node:crypto'
import { OptionError } from '../base/errors.ts'

/** The store's limit for a key together with its namespace. */
const MAX_KEY_BYTES = 4096

/** Converts to a string. Lone surrogates become U+FFFD, as they do on the wire. */
export function text(given: unknown): string {
  return String(given).toWellFormed()
}

/** Returns the key, or its hash if the store would reject it because it is empty, contains U+0000 or is too long. */
export function storeKey(given: unknown, namespace = ''): string {
  const key = text(given)
  const prefixBytes = namespace === '' ? 0 : Buffer.byteLength(namespace) + 1
  const isValid = key !== '' && !key.includes('\0') && prefixBytes + Buffer.byteLength(key) <= MAX_KEY_BYTES
  return isValid ? key : `sha256:${createHash('sha256').update(key).digest('base64url')}`
}

/**
 * Accepts a number or a numeric string.
 *
 * @throws OptionError for anything else, including `NaN`, `null` and a blank string
 */
export function numeric(given: unknown, option: string, expected = 'a number'): number {
  const number = typeof given === 'string' && given.trim() !== '' ? Number(given) : given
  if (typeof number === 'number' && !Number.isNaN(number)) return number
  throw new OptionError(option, given, expected)
}

/**
 * An optional duration. Falsy values, such as 0 and an empty string, mean no limit and return undefined.
 *
 * @throws OptionError like {@link numeric}
 */
export function milliseconds(given: unknown, option: string): number | undefined {
  return given ? numeric(given, option, 'milliseconds') : undefined
}

/**
 * Runs `compute` now, before the caller can edit the arguments that it reads. The returned function returns its result, or
 * throws its error.
 */
export function attempt<T>(compute: () => T): () => T {
  try {
    const result = compute()
    return () => result
  } catch (error) {
    return () => {
      throw error
    }
  }
}
