import { isCliNode } from '../base/node-name.ts'
import { wallClock } from '../base/timers.ts'
import { formatList } from '../observe/problems/finding.ts'
import { declinesToReport, findWitnesses, type Relay } from '../observe/relayed-problems.ts'
import type { Observatory } from '../observe/schema/observatory.ts'
import type { LinkView, NodeView, Problem, ProblemKind } from '../observe/schema/view.ts'

/** A problem of the cluster, or a gap in what the command could check. */
export interface StatusProblem extends Omit<Problem, 'kind'> {
  readonly kind: ProblemKind | 'unchecked'
}

/** What the command could not check. */
export interface Gaps {
  /** Nodes that choose not to report, that a peer has checked, or that only BEAM nodes know, such as remote shells. */
  readonly expected: StatusProblem[]
  readonly unexpected: StatusProblem[]
}

const OUT_OF_REACH: ReadonlySet<unknown> = new Set([
  'ERR_CONNECT_EPMD',
  'ERR_CONNECT_HOST',
  'ERR_CONNECT_NOT_ALLOWED',
  'ERR_CONNECT_NOT_REGISTERED',
  'ERR_CONNECT_REFUSED',
])

/** These problems already say that a node cannot report. */
const EXPLANATIONS: ReadonlySet<ProblemKind> = new Set(['split', 'lost', 'silent', 'gone', 'invalid'])

export const STARTED_AT = wallClock()

export function isUp({ state }: NodeView): boolean {
  return state === 'connected' || state === 'remote'
}

/** Whether any node of the cluster has a current report. Without one, the verdict describes only the CLI node. */
export function hasEvidence(observatory: Observatory): boolean {
  return observatory.section('nodes').nodes.some((it) => it.state === 'connected' && it.answer.state === 'answers')
}

/** The problem of a check that has learned nothing about the cluster. */
export function noEvidence(reason: string): StatusProblem {
  const advice = 'Check that the nodes are running, and name one that reports its state.'
  return uncheckedProblem('the cluster could not be checked', reason, advice)
}

/** The problem of a check that had to guess which cluster the user meant. */
export function ambiguousCluster(): StatusProblem {
  const advice = 'Choose one with TSUNAGI_CLUSTER=NAME, or name one of its nodes.'
  return uncheckedProblem('this host has several clusters', 'only one was checked', advice)
}

/** The problem of a check that has reached another cluster than the one in `TSUNAGI_CLUSTER` or `--config`. */
export function wrongCluster(requested: string, asked: string): StatusProblem {
  const advice = 'Name one of its nodes, or correct TSUNAGI_CLUSTER or the configuration file.'
  return uncheckedProblem(`cluster ${requested} was not checked`, `${asked} does not belong to it`, advice)
}

/** Whether a connection failed because the node has no address that this host can use. */
export function isOutOfReach({ error }: LinkView): boolean {
  return error !== null && OUT_OF_REACH.has(error.code)
}

/**
 * Finds the nodes that are up but have not reported, whose problems are therefore unknown.
 *
 * @param graceMs how long a node that has just joined may take to answer
 */
export function findUncheckedNodes(observatory: Observatory, relays: readonly Relay[], graceMs = 0): Gaps {
  const { at, verdict } = observatory.section('overview')
  const { nodes } = observatory.section('nodes')
  const { links } = observatory.section('links')
  const explained = new Set(verdict.problems.flatMap((it) => (EXPLANATIONS.has(it.kind) ? it.nodes : [])))
  const relayed = new Set(relays.flatMap(({ checked }) => checked))

  const [expected, unexpected] = [new Map<string, string>(), new Map<string, string>()]
  for (const node of nodes) {
    const { answer, name, since } = node
    if (!isUp(node) || isCliNode(name) || answer.state === 'answers' || explained.has(name)) continue
    if (graceMs > 0 && answer.state !== 'refused' && at - (since ?? 0) < graceMs) continue
    const link = links.find(({ from, to }) => from === observatory.self && to === name)
    // Peers do not pass on a node that does not listen, so there has been no attempt to connect.
    const hasNoAddress = node.state === 'remote' && (link === undefined || isOutOfReach(link))
    const isCovered = relayed.has(name) || findWitnesses(node, nodes).length === 0
    const reasons = declinesToReport(node) || (hasNoAddress && isCovered) ? expected : unexpected
    reasons.set(name, link?.error?.reason ?? answer.reason ?? 'it did not answer in time')
  }
  for (const name of relays.flatMap(({ unchecked }) => unchecked)) {
    if (relayed.has(name) || nodes.some((it) => it.name === name)) continue
    unexpected.set(name, 'only unreachable nodes are connected to it')
  }

  const summarize = (reasons: ReadonlyMap<string, string>): StatusProblem[] => {
    const [reason] = reasons.values()
    if (reason === undefined) return []
    const names = [...reasons.keys()]
    const since = Math.max(STARTED_AT, nodes.find(({ name }) => name === names[0])?.since ?? 0)
    const advice =
      'Check that this host can reach each node, and raise --timeout. A node that is out of file descriptors cannot ' +
      'answer, and logs that. To accept unchecked nodes, pass --allow-unchecked.'
    return [{ ...uncheckedProblem(`${formatList(names, 2)} could not be checked`, reason, advice, names), since }]
  }
  return { expected: summarize(expected), unexpected: summarize(unexpected) }
}

/** The problem of a check whose timeout has expired before its verdict was final. */
export function unfinishedCheck(): StatusProblem {
  const advice = 'Run the command again, or raise --timeout.'
  return uncheckedProblem('the check did not finish', 'a possible problem is not ruled out yet', advice)
}

function uncheckedProblem(what: string, reason: string, advice: string, nodes: string[] = []): StatusProblem {
  return {
    id: ['unchecked', ...nodes].join(' '),
    kind: 'unchecked',
    level: 'warning',
    text: `${what}: ${reason}`,
    what,
    reason,
    advice,
    command: null,
    since: STARTED_AT,
    clears: 'when the check completes',
    clearsAt: null,
    nodes,
    links: [],
    item: null,
    count: Math.max(1, nodes.length),
    dismissible: [],
  }
}
