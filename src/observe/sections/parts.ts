import { groupBy } from '../../base/maps.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'

/** A component, such as a store, that is open on one node. */
export interface Part<T> {
  readonly node: KnownNode
  readonly part: T
}

/** Groups the components of all nodes by name, in sorted order. */
export function groupByName<T extends { readonly name: string }>(
  model: ClusterModel,
  getParts: (node: KnownNode) => readonly T[],
): [name: string, parts: Part<T>[]][] {
  const parts = model.reporting().flatMap((node) => getParts(node).map((part) => ({ node, part })))
  return sortedGroups(parts, ({ part }) => part.name)
}

/** Groups items, and sorts the groups by their keys. */
export function sortedGroups<T>(items: readonly T[], keyOf: (item: T) => string): [string, T[]][] {
  return [...groupBy(items, keyOf)].sort(([a], [b]) => (a < b ? -1 : 1))
}
