import { isVisitor } from '../base/node-name.ts'
import type { ClusterModel } from './cluster-model.ts'
import type { Found, NameOf } from './found.ts'
import type { KnownNode } from './known-node.ts'

/** Clock skew below this threshold is harmless. */
const TOLERANCE = 5000

/**
 * Finds clocks that differ from the cluster's median. With only two nodes, either could be wrong, so both are named.
 */
export function wrongClocks(model: ClusterModel, nameOf: NameOf): Found[] {
  const nodes = [...model.nodes].filter(({ isSelf, isTsunagi, sees }) => isSelf || (isTsunagi && sees !== undefined))
  const sorted = nodes.toSorted((a, b) => a.ahead.least - b.ahead.least)
  const middle = sorted[Math.floor((sorted.length - 1) / 2)] as KnownNode
  const wrong = sorted.filter((node) => differenceOf(node, middle) !== 0)
  const [first] = wrong
  if (first === undefined) return []
  if (nodes.length === 2) {
    const pair = nodes as [KnownNode, KnownNode]
    const names = pair.map(({ name }) => (isVisitor(name) ? 'this machine' : nameOf(name)))
    const subject = `the clocks of ${names.join(' and ')} differ`
    const reason = `by ${lengthOf(differenceOf(first, middle))}`
    const since = Math.max(...pair.map(setAt))
    return [
      { kind: 'clock', subject, reason, nodes: pair.map(({ name }) => name).filter((name) => !isVisitor(name)), since },
    ]
  }
  const members = wrong.filter(({ name }) => !isVisitor(name))
  return members.map((node): Found => {
    const difference = differenceOf(node, middle)
    const reason = `it is ${lengthOf(difference)} ${difference > 0 ? 'ahead' : 'behind'}`
    const subject = `the clock of ${nameOf(node.name)} is wrong`
    return { kind: 'clock', subject, reason, nodes: [node.name], since: setAt(node) }
  })
}

/** Returns the minimum skew between two clocks (positive if the first is ahead), or 0 if it may be within tolerance. */
function differenceOf({ ahead: a }: KnownNode, { ahead: b }: KnownNode): number {
  if (a.least - b.most > TOLERANCE) return a.least - b.most
  return b.least - a.most > TOLERANCE ? a.most - b.least : 0
}

function setAt({ since, vitals }: KnownNode): number {
  return vitals?.clockSetAt ?? since
}

/** Formats a duration, such as `9 min`. */
function lengthOf(ms: number): string {
  const seconds = Math.round(Math.abs(ms) / 1000)
  if (seconds < 120) return `${seconds} s`
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`
}
