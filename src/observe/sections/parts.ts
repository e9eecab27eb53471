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
  const groups = new Map<string, Part<T>[]>()
  for (const node of model.reporting()) {
    for (const part of getParts(node)) {
      const group = groups.get(part.name)
      if (group === undefined) groups.set(part.name, [{ node, part }])
      else group.push({ node, part })
    }
  }
  return [...groups].sort(([a], [b]) => (a < b ? -1 : 1))
}
