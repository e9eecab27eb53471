/** A running node of this process that has a cluster name. */
interface NamedNode {
  readonly cluster: string
  onSibling?: ((name: string) => void) | undefined
}

const nodes = new Map<{ readonly name: string }, NamedNode>()

/** Registers a node until the returned function is called. */
export function addNamedNode(node: { readonly name: string }, cluster: string): () => void {
  for (const other of nodes.values()) if (other.cluster === cluster) other.onSibling?.(node.name)
  nodes.set(node, { cluster })
  return () => void nodes.delete(node)
}

/** Calls `found` for each other node that this process has, or later starts, in the same cluster as `node`. */
export function watchSiblings(node: { readonly name: string }, found: (name: string) => void): void {
  const own = nodes.get(node)
  if (own === undefined) return
  own.onSibling = found
  for (const [other, { cluster }] of nodes) if (other !== node && cluster === own.cluster) found(other.name)
}
