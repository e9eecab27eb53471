const MAX_LENGTH = 200

const SECRET_NAME = /sess|token|secret/i
/** A run of characters that is long enough to be a random credential. */
const LONG_ID = /([\w+=-]{6})[\w+/=-]{14,}/g

/** Returns the key as a log or a report may show it, or undefined if it may be a session id or another secret. */
export function loggableKey(store: string, key: string): string | undefined {
  if (SECRET_NAME.test(store) || SECRET_NAME.test(key)) return undefined
  return key.replace(LONG_ID, '$1…').replaceAll('\0', '/').slice(0, MAX_LENGTH)
}
