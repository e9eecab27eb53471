import { asBuffer } from '../../base/layout.ts'
import { encode } from '../../erlang/term/index.ts'

/** Prefix of the keys of a service's state. The service's name and U+0000 follow, and then the key. */
export const SERVICE_PREFIX = '\0service\0'
/** Only in data from 1.x: the changes that a merge had set aside for a service. They are hidden, kept and exported. */
export const SET_ASIDE_PREFIX = '\0unmerged\0'

/**
 * The key that a service updates with every change. Its value is `[fence, writes, instance]`; 0.3.0 omits `instance`.
 */
export const HEAD = '\0head'
/** The head of a state that an import, or a merge of 1.x, has only partly written. No instance has the fence 0. */
export const INCOMPLETE_HEAD: Uint8Array = encode([0, 0])
/** Only in data from 1.x: a list of versions, which mean nothing in another store. */
export const BRANCHES = '\0branches'

/** No service has an empty name, so every version hides these keys from the application. */
export const HIDDEN_PREFIX = statePrefix('')
/** Exists while an import is incomplete. Its value identifies the file, and how many of its entries were written. */
export const IMPORT_MARKER_KEY = `${HIDDEN_PREFIX}import`
/** Deleted by an export to find out the current fencing token of a server. */
export const EXPORT_PROBE_KEY = `${HIDDEN_PREFIX}export`

/** Whether a head is the {@link INCOMPLETE_HEAD}. */
export function isIncomplete(head: Uint8Array | undefined): boolean {
  return head !== undefined && asBuffer(head).equals(INCOMPLETE_HEAD)
}

/** Returns the {@link HEAD} key of the service that owns `key`, or undefined if no service owns it. */
export function serviceHeadKey(key: string): string | undefined {
  if (!key.startsWith(SERVICE_PREFIX)) return undefined
  return `${key.slice(0, key.indexOf('\0', SERVICE_PREFIX.length) + 1)}${HEAD}`
}

/** The prefix of all keys of a service's state. */
export function statePrefix(service: string): string {
  return `${SERVICE_PREFIX}${service}\0`
}

/** Splits a key that starts with {@link SERVICE_PREFIX} into the service's name and the key within its state. */
export function splitStateKey(key: string): readonly [service: string, key: string] {
  const end = key.indexOf('\0', SERVICE_PREFIX.length)
  return [key.slice(SERVICE_PREFIX.length, end), key.slice(end + 1)]
}

/** Whether a key within a state is the store's bookkeeping. The application's keys cannot contain U+0000. */
export function isInternal(key: string): boolean {
  return key.includes('\0')
}

/** Whether a key of the store belongs to a service, and is therefore hidden from the application. */
export function isServiceKey(key: string): boolean {
  return key.startsWith(SERVICE_PREFIX) || key.startsWith(SET_ASIDE_PREFIX)
}

/** Whether a key of the store is bookkeeping for a service or a singleton, such as a head or a stored reply. */
export function isBookkeepingKey(key: string): boolean {
  return key.startsWith(SERVICE_PREFIX) && isInternal(splitStateKey(key)[1])
}
