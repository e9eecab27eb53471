import type { Page } from '../schema/observatory.ts'

/** Compares items by the field that a query's `order` names. Items without a value come last in both directions. */
export function compareBy<T extends object>(order: string): (a: T, b: T) => number {
  const direction = order.startsWith('-') ? -1 : 1
  const field = order.replace(/^-/, '') as keyof T
  return (left, right) => {
    const [a, b] = [left[field], right[field]]
    if (a == null || b == null) return Number(a == null) - Number(b == null)
    return a < b ? -direction : a > b ? direction : 0
  }
}

/** Sorts all matches in place, and only then cuts them to a page. */
export function toPage<T extends object>(
  matches: T[],
  order: string | null,
  limit: number,
  gaps: readonly string[] = [],
): Page<T> {
  if (order !== null) matches.sort(compareBy(order))
  const total = gaps.length === 0 ? matches.length : null
  return { items: matches.slice(0, limit), total, more: matches.length > limit, gaps }
}

/** Lets the kinds take turns, so that one kind with many items cannot push the others past a limit. */
export function interleaveKinds<T extends { readonly kind: string }>(items: readonly T[]): T[] {
  const counts = new Map<string, number>()
  const ranked = items.map((item) => {
    const rank = counts.get(item.kind) ?? 0
    counts.set(item.kind, rank + 1)
    return { item, rank }
  })
  return ranked.sort((a, b) => a.rank - b.rank).map(({ item }) => item)
}
