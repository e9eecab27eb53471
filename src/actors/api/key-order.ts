import type { KeyRange } from '../../store/engine/engine.ts'

/** Orders keys by code point, like the servers. JavaScript's `<` sorts emoji before the characters from U+E000. */
export function compareKeys(a: string, b: string): number {
  const length = Math.min(a.length, b.length)
  for (let i = 0; i < length; i++) {
    if (a.charCodeAt(i) !== b.charCodeAt(i)) return (a.codePointAt(i) as number) - (b.codePointAt(i) as number)
  }
  return a.length - b.length
}

export function isInRange(key: string, { start, end }: KeyRange): boolean {
  return compareKeys(key, start) >= 0 && compareKeys(key, end) < 0
}

/** Returns the entries that a range selects, in its order. Entries without a value are left out. */
export function selectRange<T>(entries: Iterable<[string, T | undefined]>, range: KeyRange): [string, T][] {
  return [...entries]
    .filter((entry): entry is [string, T] => entry[1] !== undefined && isInRange(entry[0], range))
    .sort(([a], [b]) => (range.reverse ? compareKeys(b, a) : compareKeys(a, b)))
    .slice(0, range.limit)
}

/** The rest of a range, after a page that ended with `key`. */
export function rangeAfter(range: KeyRange, key: string, pageLength: number): KeyRange {
  return { ...range, limit: range.limit - pageLength, ...(range.reverse ? { end: key } : { start: `${key}\0` }) }
}
