import type { NodeView } from '../../../../src/observe/schema/view.ts'
import { isUp, type ProblemLabels } from '../../topology/condition.ts'

/** Sorts nodes by health: alarms, then warnings, then disconnected nodes, then healthy nodes. */
export function worstFirst(nodes: readonly NodeView[], signs: ProblemLabels): readonly NodeView[] {
  const rank = (node: NodeView): number => {
    const level = signs.get(node.name)?.level
    return level === 'alarm' ? 0 : level === 'warning' ? 1 : isUp(node) ? 3 : 2
  }
  // The server sorts by name, and this sort is stable.
  return [...nodes].sort((a, b) => rank(a) - rank(b))
}
