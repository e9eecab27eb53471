/** Returns the value for a key, first inserting the result of `make` if the key is missing. */
export function getOrAdd<K, V>(
  map: { get(key: K): V | undefined; set(key: K, value: V): unknown },
  key: K,
  make: () => V,
): V {
  let value = map.get(key)
  if (value === undefined) {
    value = make()
    map.set(key, value)
  }
  return value
}

/** Sets a value and makes it the newest entry. Evicts the oldest entry if the map exceeds `maxSize`. */
export function setLatest<K, V>(map: Map<K, V>, key: K, value: V, maxSize: number): void {
  map.delete(key)
  map.set(key, value)
  if (map.size > maxSize) map.delete(map.keys().next().value as K)
}

/** The items with one key. There is at least one. */
export type Group<V> = [V, ...V[]]

/** Equivalent to `Map.groupBy`, which older Node.js versions lack. */
export function groupBy<K, V>(items: Iterable<V>, keyOf: (item: V) => K): Map<K, Group<V>> {
  const groups = new Map<K, V[]>()
  for (const item of items) getOrAdd(groups, keyOf(item), () => []).push(item)
  return groups as Map<K, Group<V>>
}
