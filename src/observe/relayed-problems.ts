// `tsunagi status` cannot connect to a node that does not listen, but that node's peers can see its problems.
import { until, withTimeout } from '../base/wait.ts'
import { internalsOf } from '../node/internals.ts'
import { openObservatory } from './cluster-observatory.ts'
import { NOT_OBSERVABLE } from './model/node-poller.ts'
import { parseResponse, sendRequest } from './model/report-client.ts'
import type { ObservedNode } from './report/observed-node.ts'
import { PROBLEM_DEFINITIONS, type ProblemKind } from './schema/problem-kinds.ts'
import { choice, count, date, fields, flag, list, maybe, text } from './schema/shape.ts'
import type { NodeView, Problem } from './schema/view.ts'

/** Long enough to confirm a sampled problem. */
const SETTLE_TIMEOUT_MS = 8000
const REQUEST_TIMEOUT_MS = 10_000

const line = text(10_000)
const names = list(1000, line)
const problemShape = fields({
  ...{ id: line, text: line, what: line, reason: maybe(line), advice: line, clears: line, item: maybe(line), count },
  kind: choice(...(Object.keys(PROBLEM_DEFINITIONS) as ProblemKind[])),
  level: choice('warning', 'alarm'),
  since: date,
  nodes: names,
  dismissible: names,
})
const relayShape = fields({ problems: list(100, problemShape), settled: flag, checked: names, unchecked: names })

/** A peer's verdict, and the evidence behind it. An empty list of problems says nothing about an unchecked node. */
export interface Relay {
  readonly problems: readonly Problem[]
  readonly settled: boolean
  /** The nodes that have replied to the peer, including nodes that decline to report. */
  readonly checked: readonly string[]
  /** The nodes that are up, but that the peer is not connected to. */
  readonly unchecked: readonly string[]
}

/** Whether a node has `observable: false`, or is not a Tsunagi node and rejects the queries. */
export function declinesToReport({ answer, runtime }: NodeView): boolean {
  return answer.state === 'refused' && (runtime !== 'typescript' || answer.reason === NOT_OBSERVABLE)
}

/** The Tsunagi nodes that report a connection to a node, and so could relay its problems. */
export function findWitnesses({ seenBy }: NodeView, nodes: readonly NodeView[]): string[] {
  return nodes.flatMap(({ name, runtime }) => (runtime === 'typescript' && seenBy.includes(name) ? name : []))
}

/** Observes the cluster from this node until its peers have reported, and returns a {@link Relay} as JSON. */
export async function answerProblems(node: ObservedNode): Promise<string> {
  await using observatory = openObservatory(node)
  const isComplete = (): boolean =>
    observatory.section('overview').verdict.settled &&
    observatory.section('nodes').nodes.every(({ answer, state }) => state !== 'connected' || answer.state !== 'waiting')
  const follow = (changed: () => void): (() => void) => observatory.follow(changed, ['overview', 'nodes'])

  const limits = { clock: internalsOf(node).clock, timeout: SETTLE_TIMEOUT_MS }
  await withTimeout(limits, 'no answer', (ended) => until(isComplete, follow, ended)).catch(() => {})

  const { problems, settled } = observatory.section('overview').verdict
  const { nodes } = observatory.section('nodes')
  const [checked, unchecked]: [string[], string[]] = [[], []]
  for (const it of nodes) {
    if (it.answer.state === 'answers' || declinesToReport(it)) checked.push(it.name)
    else if (it.state === 'remote' && findWitnesses(it, nodes).length > 0) unchecked.push(it.name)
  }
  return JSON.stringify({ problems, settled, checked, unchecked } satisfies Relay)
}

/** Asks a peer for the problems that it sees. @throws ObserveRequestError */
export async function requestProblems(node: ObservedNode, peer: string, signal: AbortSignal): Promise<Relay> {
  const answer = await sendRequest(node, peer, 'problems', {}, { timeout: REQUEST_TIMEOUT_MS, signal })
  // A peer must not choose the shell commands that an operator is shown.
  const local = { command: null, clearsAt: null, links: [] }
  const relay = parseResponse(answer, relayShape)
  return { ...relay, problems: relay.problems.map((problem) => ({ ...problem, ...local })) }
}
