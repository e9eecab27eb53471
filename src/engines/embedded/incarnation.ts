// An incarnation's id is a hash of a secret that it reveals only after it has closed permanently. The secret therefore
// proves that end, whoever delivers it.
import { createHash, randomBytes } from 'node:crypto'

/** Creates the secret of a new incarnation. */
export function createSecret(): Uint8Array {
  return randomBytes(16)
}

/** The part of an incarnation's `client` that follows its node's name: `#` and 96 bits, in the digits that `fenceBaseOf` expects. */
export function clientSuffix(secret: Uint8Array): string {
  return `#${createHash('sha256').update(secret).digest('hex').slice(0, 24)}`
}
