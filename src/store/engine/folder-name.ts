import { createHash } from 'node:crypto'

/** Most file systems limit a name to 255 bytes. */
const MAX_FOLDER_NAME_LENGTH = 200
const WINDOWS_DEVICE_NAME = /^(con|prn|aux|nul|com\d|lpt\d)$/

/**
 * Returns the name of a store's subdirectory. Everything except lowercase letters, digits, `-` and `_` is
 * percent-encoded, so that no name escapes the parent directory, or collides on a case-insensitive file system.
 */
export function storeFolderName(store: string): string {
  const unsafe = WINDOWS_DEVICE_NAME.test(store) ? /^./ : /[^a-z0-9_-]/gu
  const escaped = store.replace(unsafe, (text) => Buffer.from(text).toString('hex').replace(/../g, '%$&'))
  if (escaped.length <= MAX_FOLDER_NAME_LENGTH) return escaped

  const hash = createHash('sha256').update(store).digest('hex')
  return `${escaped.slice(0, MAX_FOLDER_NAME_LENGTH - hash.length - 1)}~${hash}`
}
