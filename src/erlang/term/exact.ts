import { ExactValue } from './encoder.ts'
import type { Term } from './term.ts'

/**
 * Wraps a value so that a Tsunagi node decodes exactly the types that were sent: an object stays an object even with
 * `keys: 'strings'`. Other nodes see the usual term.
 *
 * Only the encoder removes the wrapper, so do not send it to a local process.
 */
export function exact(value: unknown): Term {
  return new ExactValue(value) as unknown as Term
}
