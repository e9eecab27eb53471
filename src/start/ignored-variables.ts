// `startNode` reads only some `TSUNAGI_*` variables. Applying the others would change the name, the cluster or the
// transport of existing programs, so it reports them instead.
import { guardLogger, stderrLogger } from '../base/logger.ts'
import { parseBooleanFlag } from '../base/options.ts'
import type { ClusterOptions } from '../cluster/named-cluster.ts'
import type { NodeOptions } from '../erlang/peers/node-options.ts'

interface StartOptions extends Omit<NodeOptions, 'cluster'> {
  readonly cluster?: string | ClusterOptions
  readonly topologies?: object
  readonly dashboard?: { readonly token?: string | undefined }
}

/** Whether the options already have a variable's effect, because the program has applied it in its own way. */
type IsApplied = (options: StartOptions, value: string) => boolean

const hasName: IsApplied = ({ name, sname }, value) => String(name ?? sname ?? '').includes(value.replace(/@.*/, ''))
const hasDiscovery: IsApplied = (options) => Boolean(options.connectTo ?? options.topologies ?? options.syncNodes)

/** The variables that only `loadConfig` reads, except for the one for TLS. */
const CONFIG_VARIABLES: Readonly<Record<string, IsApplied>> = {
  TSUNAGI_CONFIG: () => false,
  TSUNAGI_NAME: hasName,
  TSUNAGI_SNAME: hasName,
  TSUNAGI_CLUSTER: ({ cluster }, value) =>
    (typeof cluster === 'object' ? cluster.name : cluster)?.includes(value) === true,
  TSUNAGI_CONNECT_TO: hasDiscovery,
  TSUNAGI_VISIBLE: ({ visible = false }, value) => visible === parseBooleanFlag(value),
  TSUNAGI_LISTEN: ({ listen }) => listen !== undefined,
}

/** The variables that this process has read, applied to one of its nodes, or reported. */
const handled = new Set<string>()

/** Records that `loadConfig` has run. If the program then overrides one of its results, it does so on purpose. */
export function markVariablesAsRead(): void {
  for (const name of Object.keys(CONFIG_VARIABLES)) handled.add(name)
}

/** Warns about variables that are set, but have no effect on a node with these options. Never logs their values. */
export function warnOfIgnoredVariables(options: StartOptions): void {
  const { env } = process
  const warn = (variables: readonly string[], rest: string): void =>
    guardLogger(options.logger ?? stderrLogger).warn({ variables }, `startNode ignores ${variables.join(', ')}${rest}`)
  const advice = 'pass it the options from loadConfig() in tsunagi/config'

  if (env.TSUNAGI_SSL_DIST_OPTFILE && options.tls === undefined) {
    warn(['TSUNAGI_SSL_DIST_OPTFILE'], `, so this node's traffic is not encrypted: ${advice}`)
  }
  if (env.TSUNAGI_DASHBOARD_TOKEN && options.dashboard !== undefined && options.dashboard.token === undefined) {
    warn(['TSUNAGI_DASHBOARD_TOKEN'], ', so the dashboard does not ask for it: set dashboard.token')
  }
  if (env.TSUNAGI_PEERS && options.cluster === undefined && !hasDiscovery(options, env.TSUNAGI_PEERS)) {
    warn(['TSUNAGI_PEERS'], " without the `cluster` option: set it to the cluster's name")
  }

  const ignored: string[] = []
  for (const [name, isApplied] of Object.entries(CONFIG_VARIABLES)) {
    const value = env[name]
    if (!value || handled.has(name)) continue
    handled.add(name)
    if (!isApplied(options, value)) ignored.push(name)
  }
  if (ignored.length > 0) warn(ignored, `: ${advice}`)
}
