import { findGitRoot } from '../base/git-root.ts'
import type { Atom } from '../erlang/term/index.ts'
import type { NodeInternals } from '../node/node-internals.ts'
import type { NamedCluster } from './named-cluster.ts'

/** In development, each node advertises its checkout as a feature string: this prefix, followed by the directory. */
const featurePrefix = (cluster: string): string => `checkout:${cluster}:`

/** Returns the feature that advertises the checkout. Empty in production, multi-host clusters and test runs. */
export function checkoutFeatures({ name, peers, apart }: NamedCluster): readonly string[] {
  const { NODE_ENV } = process.env
  const folder = apart || peers.length > 0 || NODE_ENV === 'production' ? undefined : findGitRoot(process.cwd())
  return folder === undefined ? [] : [`${featurePrefix(name)}${folder}`]
}

/** A directory path received from a peer is truncated to this length. */
const MAX_PATH_LENGTH = 1000

/** Warns once if the cluster includes nodes from another checkout, which may be unintended, and explains the fix. */
export function reportOtherCheckout(internals: NodeInternals, cluster: NamedCluster): void {
  const prefix = featurePrefix(cluster.name)
  const own = checkoutFeatures(cluster)[0]?.slice(prefix.length)
  if (own === undefined) return

  let isReported = false
  const check = (peer: Atom): void => {
    const other = internals.linkTo(peer)?.featureValue(prefix)?.slice(0, MAX_PATH_LENGTH)
    if (isReported || other === undefined || other === own) return
    isReported = true
    const advice = `To separate the checkouts, start the nodes in ${own} with ${suggestEpmdPort(internals.epmd?.port)}`
    internals.logger.warn(
      { cluster: cluster.name },
      `the cluster ${cluster.name} also has nodes from ${other}. ${advice}`,
    )
  }
  internals.follow({ up: check, greeted: check })
}

/** Suggests a port relative to the current one, so that a third checkout is not sent to the second one's EPMD. */
function suggestEpmdPort(port = 4369): string {
  const next = port + 1000 < 32_768 ? port + 1000 : 4369
  // The `epmd.port` option takes precedence over the environment variable.
  return port === Number(process.env.ERL_EPMD_PORT || 4369)
    ? `ERL_EPMD_PORT=${next}`
    : `epmd: { port: ${next} } in the options`
}
