/** Separates namespace names from each other and from the key, so neither may contain it. */
export const SEPARATOR = '\0'

/** Whether a key is Tsunagi's own, such as a lock's. No namespace has an empty name. */
export function isReservedKey(key: string): boolean {
  return key.startsWith(SEPARATOR)
}

/** The key without the prefix of its namespace; undefined if it belongs to another namespace. */
export function keyWithin(prefix: string, text: string): string | undefined {
  if (!text.startsWith(prefix)) return undefined
  return text.includes(SEPARATOR, prefix.length) ? undefined : text.slice(prefix.length)
}
