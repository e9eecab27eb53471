import { createHash } from 'node:crypto'
import { deliberate } from './differences.ts'

/** Keys that a request can contain, and that a store does not accept as they are. */
export const ODD_KEYS = ['', 'nul\0', 'x'.repeat(5000), 'half an emoji \ud83c', 'a:b::c', '*', '__proto__']

/** The name under which Tsunagi lists a key. */
export const listedKey = deliberate('hashedKeys', (key: string): string => {
  const isValid = key !== '' && !key.includes('\0') && Buffer.byteLength(key) <= 4096
  return isValid ? key : `sha256:${createHash('sha256').update(key).digest('base64url')}`
})
