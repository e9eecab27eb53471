// The problems that a store on a server reports to the operator, in the log and in `tsunagi status`.
import { every, type Timer } from '../../base/clock.ts'
import { isCliNode } from '../../base/node-name.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import { reportRewind } from '../../store/engine/external-server.ts'
import { STARTUP_GRACE_MS } from '../../store/engine/role-rules.ts'
import type { SessionLoss } from './session.ts'

const CONNECTION_CHECK_INTERVAL_MS = 2500

/** Tells the operator why a node gives up its locks and reloads a store. */
export function reportSessionLoss(context: EngineContext, server: string, loss: SessionLoss): void {
  const { host, logger, name } = context
  const reaction = 'This node gives up its locks and ephemeral keys, and reloads'
  if (loss === 'rewound') return reportRewind(context, server, reaction)
  if (loss === 'forgotten') {
    const cause = `${server} has forgotten this node, after a long disconnection`
    return logger.warn({ store: name, server }, `store ${name}: ${cause}. ${reaction}`)
  }

  const message = `store ${name} may have lost acknowledged writes`
  const reason = `${server} restarted, failed over or was restored while this node was disconnected for too long to check`
  const advice = "Check this node's last writes before the disconnection."
  logger.error({ store: name, server }, `${message}: ${reason}. ${reaction}`)
  host.conditions.report({ kind: 'store-rewound', subject: name, message, reason, advice })
}

/**
 * Reports nodes that share a store with this node but are not connected to it. The store works, so nothing else reveals
 * that they form separate clusters. All stores on a server raise the same condition.
 */
export function watchUnconnectedNodes(context: EngineContext, server: string, others: () => readonly string[]): Timer {
  const { clock, host, logger, options } = context
  // A crashed node stays listed until its lease has expired.
  const delayMs = Math.max(options.lease, STARTUP_GRACE_MS) + 2 * options.heartbeat
  let unconnectedSince = new Map<string, number>()

  return every(CONNECTION_CHECK_INTERVAL_MS, clock, () => {
    const connected = new Set(host.nodes())
    const unconnected = others().filter((node) => !connected.has(node) && !isCliNode(node))
    unconnectedSince = new Map(unconnected.map((node) => [node, unconnectedSince.get(node) ?? clock.now()]))
    const nodes = unconnected.filter((node) => clock.now() - (unconnectedSince.get(node) as number) >= delayMs)
    if (nodes.length === 0 || isCliNode(host.name)) return

    const kind = 'separate-clusters'
    const message = `nodes share a store on ${server} but are not connected`
    const more = nodes.length > 1 ? ` and ${nodes.length - 1} more` : ''
    const other = nodes.includes(host.name) ? `${host.name} (another process with the same name)` : nodes[0]
    const reason = `broadcasts and calls from ${host.name} do not reach ${other}${more}`
    const advice =
      'Set TSUNAGI_PEERS, and use one `cluster` name and TSUNAGI_COOKIE. ' +
      "In a container with published ports, put its machine's address in `name`, and set listen.host to 0.0.0.0."
    const isReported = host.conditions.list().some((it) => it.kind === kind && it.subject === server)
    if (!isReported) logger.warn({ server, nodes }, `${message}: ${reason}. ${advice}`)
    const timing = { after: 0, ttl: 3 * CONNECTION_CHECK_INTERVAL_MS }
    host.conditions.report({ kind, subject: server, message, reason, advice, ...timing })
  })
}
