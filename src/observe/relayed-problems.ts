// `tsunagi status` cannot connect to a node that does not listen, but the node that it asks can see that node's problems.
import { until, withTimeout } from '../base/wait.ts'
import { internalsOf } from '../node/internals.ts'
import { openObservatory } from './cluster-observatory.ts'
import { PROBLEM_DEFINITIONS, type ProblemKind } from './problem-kinds.ts'
import type { ObservedNode } from './report/observed-node.ts'
import { parseResponse, sendRequest } from './report-client.ts'
import { choice, count, date, fields, list, maybe, text } from './shape.ts'
import type { Problem } from './view.ts'

/** Long enough to confirm most sampled problems. */
const SETTLE_TIMEOUT_MS = 5000

const line = text(10_000)
const problemShape = fields({
  ...{ id: line, text: line, what: line, reason: maybe(line), advice: line, clears: line, item: maybe(line), count },
  kind: choice(...(Object.keys(PROBLEM_DEFINITIONS) as ProblemKind[])),
  level: choice('warning', 'alarm'),
  since: date,
  nodes: list(1000, line),
})

/** Observes the cluster from this node until its peers have reported, and returns the problems as JSON. */
export async function answerProblems(node: ObservedNode): Promise<string> {
  await using observatory = openObservatory(node)
  const isComplete = (): boolean =>
    observatory.section('overview').verdict.settled &&
    observatory.section('nodes').nodes.every(({ answer, state }) => state !== 'connected' || answer.state !== 'waiting')
  const follow = (changed: () => void): (() => void) => observatory.follow(changed, ['overview', 'nodes'])

  const limits = { clock: internalsOf(node).clock, timeout: SETTLE_TIMEOUT_MS }
  await withTimeout(limits, 'no answer', (ended) => until(isComplete, follow, ended)).catch(() => {})
  return JSON.stringify(observatory.section('overview').verdict.problems)
}

/** Asks a peer for the problems that it sees. @throws ObserveRequestError, for example if it runs version 0.6.0 */
export async function requestProblems(node: ObservedNode, peer: string, signal: AbortSignal): Promise<Problem[]> {
  const answer = await sendRequest(node, peer, 'problems', {}, { timeout: 2 * SETTLE_TIMEOUT_MS, signal })
  // A peer must not choose the shell commands that an operator is shown.
  const local = { command: null, clearsAt: null, links: [], dismissible: [] }
  return parseResponse(answer, list(100, problemShape)).map((problem) => ({ ...problem, ...local }))
}
