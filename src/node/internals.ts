import type { ServiceHost } from './service-host.ts'

/**
 * Returns the internals on which Tsunagi's own layers are built. It reads the deprecated property, because the public
 * `ClientNode` and `PubSubHost` types promise no other.
 */
export function internalsOf(node: { readonly serviceHost: ServiceHost }): ServiceHost {
  return node.serviceHost
}
