import type { NodeView, Problem, ProblemKind } from '../../../src/observe/schema/view.ts'

/** A short label for a node's problem. */
export interface ProblemLabel {
  readonly level: Problem['level']
  readonly text: string
}

export type ProblemLabels = ReadonlyMap<string, ProblemLabel>

/** Short labels for node and connection problems, by kind. */
export const LABEL_BY_KIND: Readonly<Record<ProblemKind, string>> = {
  split: 'unreachable',
  lost: 'lost',
  'disk-failed': 'disk is failing',
  'disk-full': 'disk is full',
  'split-copy': 'store is split',
  divided: 'store is divided',
  store: 'store is read-only',
  'gave-up': 'a service gave up',
  cut: 'cut',
  silent: 'not responding',
  expired: 'certificate expired',
  stalled: 'work has stalled',
  missing: 'not connected',
  restarts: 'keeps crashing',
  crashes: 'a process is crashing',
  memory: 'low memory',
  disk: 'disk is almost full',
  'at-risk': 'at risk',
  drops: 'dropping messages',
  mailbox: 'unread messages',
  full: 'full',
  slow: 'slow event loop',
  flaps: 'flapping',
  distant: 'slow network',
  clock: 'wrong clock',
  gone: 'gone',
  invalid: 'invalid reports',
  discovery: 'lookup failing',
  expiring: 'certificate expiring',
}

/**
 * Returns the most severe problem of each node.
 *
 * @param without pass `links` to omit connection problems, which the map shows on its edges
 */
export function labelProblems(problems: readonly Problem[], without?: 'links'): ProblemLabels {
  const signs = new Map<string, ProblemLabel>()
  // The most severe problem comes first.
  for (const { kind, level, links, nodes } of problems) {
    if (links.length > 0 && without === 'links') continue
    const text = links.length > 0 ? `connection ${LABEL_BY_KIND[kind]}` : LABEL_BY_KIND[kind]
    for (const node of nodes) if (!signs.has(node)) signs.set(node, { level, text })
  }
  return signs
}

export function isUp({ state }: NodeView): boolean {
  return state === 'self' || state === 'connected' || state === 'remote'
}

/** Returns the label for a node: its problem if it has one, and otherwise its state. */
export function stateText({ answer, left, state }: NodeView, sign?: ProblemLabel): string {
  if (sign !== undefined) return sign.text
  if (state === 'connected' && answer.state === 'late') return 'slow to respond'
  if (left) return 'left'
  return {
    self: 'this node',
    connected: 'connected',
    remote: 'not connected to this node',
    connecting: 'connecting',
    barred: 'disconnected',
    down: 'down',
  }[state]
}

/** Returns the current and expected cluster members, excluding nodes that shut down gracefully. */
export function clusterMembers(nodes: readonly NodeView[], signs: ProblemLabels): readonly NodeView[] {
  return nodes.filter((node) => {
    return isUp(node) || signs.has(node.name) || node.state === 'barred' || (node.state === 'connecting' && !node.left)
  })
}
