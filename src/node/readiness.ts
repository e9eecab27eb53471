import { boolean, integer, rejectUnknownOptions } from '../base/options.ts'
import type { InitialDiscovery } from './initial-discovery.ts'
import type { VersionGate } from './version-gate.ts'

/** Options for `node.isReady()`. */
export interface ReadinessOptions {
  /** How many other nodes must be connected. Default: none, once the node has looked for them. */
  readonly nodes?: number | undefined
  /**
   * Whether stores with `members` must have caught up once too, so that a rolling update keeps their quorum. A member
   * also waits up to 45 s until it is connected to every other member. All members must then be started without waiting
   * for each other's readiness. A member whose disk has failed is unready while the others have a loader. Default false.
   */
  readonly quorum?: boolean | undefined
}

/** Something that a node needs before it can serve traffic, such as a store's data. */
export interface ReadinessSource {
  /** The subject of the reason, such as `store sessions`. */
  readonly description: string
  /**
   * Whether it needs a quorum of fixed members. It then counts only on request, because members may be started one at
   * a time, each after the previous one is ready.
   */
  readonly needsQuorum: boolean
  /** Whether it has caught up with the cluster at least once. Never reverts to false. */
  readonly hasCaughtUp: boolean
  /** The peers and topologies that must answer before it can catch up. */
  readonly awaited?: readonly string[]
  /** Why it cannot start or continue, and the way out. */
  readonly problem?: string | undefined
  /** Why this member does not count toward a quorum that the other members currently have. */
  readonly quorumProblem?: string | undefined
}

interface ReadinessInputs {
  readonly initialDiscovery: InitialDiscovery
  readonly readiness: Iterable<ReadinessSource>
  readonly versionGate: VersionGate
}

/** Explains why a node is not ready. Undefined if it is. @throws OptionError */
export function unreadyReason(
  { initialDiscovery, readiness, versionGate }: ReadinessInputs,
  { connected, isLeaving }: { readonly connected: number; readonly isLeaving: boolean },
  options: ReadinessOptions,
): string | undefined {
  rejectUnknownOptions(options, ['nodes', 'quorum'])
  const { nodes, quorum = false } = options
  if (nodes !== undefined) integer(0, Number.MAX_SAFE_INTEGER)(nodes, 'nodes')
  boolean(quorum, 'quorum')

  if (isLeaving) return 'the node is leaving'
  const { startupProblem } = versionGate
  if (startupProblem !== undefined) return `the node is waiting: ${startupProblem}`
  if (nodes !== undefined && connected < nodes) return `connected to ${connected} of ${nodes} nodes`
  for (const { problem, description } of readiness) {
    if (problem !== undefined) return `${description} is waiting: ${problem}`
  }
  if (initialDiscovery.sourceQuestion === 'unanswered') return 'discovery has not answered yet'
  if (initialDiscovery.sourceQuestion === 'stale') return "DNS does not list this node's address yet"
  // A node with a peer can serve calls and broadcasts. If it has stores, they wait for the remaining questions.
  if (nodes === undefined && connected === 0 && initialDiscovery.mayFindPeers) return 'still looking for other nodes'

  for (const { quorumProblem } of quorum ? readiness : []) if (quorumProblem !== undefined) return quorumProblem

  const behind = [...readiness].filter((source) => (quorum || !source.needsQuorum) && !source.hasCaughtUp)
  if (behind.length === 0) return undefined

  const subject = behind.map(({ description }) => description).join(', ')
  const awaited = [...new Set(behind.flatMap((source) => source.awaited ?? []))].join(', ')
  return `${subject} ${behind.length === 1 ? 'is' : 'are'} still catching up${awaited && ` (waiting for ${awaited})`}`
}

/** The parts of the reasons above that name no peer, host or server error. Any other text counts as private. */
const PUBLIC_PARTS = [
  /^the node is leaving$/,
  /^connected to \d+ of \d+ nodes$/,
  /^discovery has not answered yet$/,
  /^DNS does not list this node's address yet$/,
  /^still looking for other nodes$/,
  /^[^:@]+? (is waiting|(is|are) still catching up)/,
]

/** Reduces a result of {@link unreadyReason} to what a client without credentials may see. */
export function publicReason(reason: string): string {
  return PUBLIC_PARTS.map((part) => part.exec(reason)?.[0]).find(Boolean) ?? 'a store is not ready'
}
