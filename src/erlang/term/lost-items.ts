// An object literal with an iterator method is encoded like any other object: without its symbol keys, and so without
// its items. Rejecting it would break programs that need only its other properties.

/** After this many keys in one value, the encoder checks only objects without keys. */
export const MAX_CHECKED_KEYS = 64

/** How many such objects have been encoded. A caller compares the count before and after it encodes a value. */
export const lostIterables = { count: 0 }

/** Counts a plain object if it is iterable, unless a property holds a collection, which presumably has its items. */
export function countLostItems(value: object): void {
  const { [Symbol.iterator]: sync, [Symbol.asyncIterator]: async } = value as Record<symbol, unknown>
  if (sync === undefined && async === undefined) return
  const isCollection = (it: unknown): boolean => typeof it === 'object' && it !== null && 'forEach' in it
  if (!Object.values(value).some(isCollection)) lostIterables.count++
}
