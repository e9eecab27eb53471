import { isCliNode } from '../../base/node-name.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import type { Finding, NodeNameFormatter } from './finding.ts'

/** Clock skew below this threshold is harmless. */
const MAX_CLOCK_SKEW_MS = 5000

/**
 * Finds clocks that differ from the cluster's median. With only two nodes, either could be wrong, so both are named.
 */
export function findClockSkew(model: ClusterModel, nameOf: NodeNameFormatter): Finding[] {
  const nodes = [...model.nodes].filter(({ isSelf, isTsunagi, sees }) => isSelf || (isTsunagi && sees !== undefined))
  const sorted = nodes.toSorted((a, b) => a.ahead.least - b.ahead.least)
  const median = sorted[Math.floor((sorted.length - 1) / 2)] as KnownNode
  const skewed = sorted.filter((node) => minimumSkew(node, median) !== 0)
  const [first] = skewed
  if (first === undefined) return []

  if (nodes.length === 2) {
    const pair = nodes as [KnownNode, KnownNode]
    const names = pair.map(({ name }) => (isCliNode(name) ? 'this machine' : nameOf(name)))
    const subject = `the clocks of ${names.join(' and ')} differ`
    const reason = `by ${formatDuration(minimumSkew(first, median))}`
    const since = Math.max(...pair.map(clockSetAt))
    return [
      { kind: 'clock', subject, reason, nodes: pair.map(({ name }) => name).filter((name) => !isCliNode(name)), since },
    ]
  }

  const members = skewed.filter(({ name }) => !isCliNode(name))
  return members.map((node): Finding => {
    const difference = minimumSkew(node, median)
    const reason = `it is ${formatDuration(difference)} ${difference > 0 ? 'ahead' : 'behind'}`
    const subject = `the clock of ${nameOf(node.name)} is wrong`
    return { kind: 'clock', subject, reason, nodes: [node.name], since: clockSetAt(node) }
  })
}

/** Returns the minimum skew between two clocks (positive if the first is ahead), or 0 if it may be within tolerance. */
function minimumSkew({ ahead: a }: KnownNode, { ahead: b }: KnownNode): number {
  if (a.least - b.most > MAX_CLOCK_SKEW_MS) return a.least - b.most
  return b.least - a.most > MAX_CLOCK_SKEW_MS ? a.most - b.least : 0
}

function clockSetAt({ reports, since }: KnownNode): number {
  return reports.vitals?.clockSetAt ?? since
}

/** Formats a duration, such as `9 min`. */
function formatDuration(ms: number): string {
  const seconds = Math.round(Math.abs(ms) / 1000)
  if (seconds < 120) return `${seconds} s`
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`
}
