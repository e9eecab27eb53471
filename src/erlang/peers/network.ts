import type { Carrier } from '../link/carrier.ts'

/** Replaces TCP and EPMD for one node. `startCluster` in `tsunagi/testing` uses it to connect nodes in memory. */
export interface Network {
  /** Passes incoming connections to `accept`, until the returned function is called. */
  listen(accept: (carrier: Carrier) => void): () => void
  /** Opens a connection to a Tsunagi node. @throws ConnectError */
  dial(peer: string): Carrier
}
