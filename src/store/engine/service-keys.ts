/** Prefix of the keys of a service's state. The service's name and U+0000 follow, and then the key. */
export const SERVICE_PREFIX = '\0service\0'
/** Key prefix for the changes that a merge has set aside for a service: see `set-aside.ts`. */
export const SET_ASIDE_PREFIX = '\0unmerged\0'

/**
 * The key that a service updates with every change. Its value is `[fence, writes, instance]`; 0.3.0 omits `instance`.
 */
export const HEAD = '\0head'
/** When the state was first written, in milliseconds since 1970. States created by 0.3.0 lack it. */
export const CREATED = '\0created'
/** The writes that the store has seen, but that are not part of this state's history: see `merge-service.ts`. */
export const BRANCHES = '\0branches'

/** No service has an empty name, so every version hides these keys from the application. */
export const HIDDEN_PREFIX = statePrefix('')
/** Exists while an import is incomplete. Its value identifies the file, and how many of its entries were written. */
export const IMPORT_MARKER_KEY = `${HIDDEN_PREFIX}import`
/** Deleted by an export to find out the current fencing token of a server. */
export const EXPORT_PROBE_KEY = `${HIDDEN_PREFIX}export`

/**
 * Returns the {@link HEAD} key of the service that owns `key`, or undefined if no service owns it. A service's state is
 * written by a single instance and must stay consistent, so after a partition, a merge takes all of its keys from the
 * side whose head wins.
 */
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
