import { NODE_INTERNALS } from '../base/node-argument.ts'
import type { LocalNode } from './local-node.ts'
import type { NodeInternals } from './node-internals.ts'

/** Returns the internals on which Tsunagi's own layers are built. No public type mentions them. */
export function internalsOf(node: Pick<LocalNode, 'name'>): NodeInternals {
  return (node as unknown as { readonly [NODE_INTERNALS]: NodeInternals })[NODE_INTERNALS]
}
