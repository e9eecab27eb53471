import type { NodeInternals } from './node-internals.ts'

/**
 * Returns the internals on which Tsunagi's own layers are built. It reads the deprecated property, because the public
 * `ClientNode` and `PubSubHost` types promise no other.
 */
export function internalsOf(node: { readonly serviceHost: NodeInternals }): NodeInternals {
  return node.serviceHost
}
