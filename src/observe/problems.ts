import { absentNodes } from './absent-nodes.ts'
import { wrongClocks } from './clocks.ts'
import type { ClusterModel } from './cluster-model.ts'
import { type Found, namesIn } from './found.ts'
import { ownProblems } from './own-problems.ts'
import { storeProblems } from './store-problems.ts'
import type { OddPair } from './view.ts'

/**
 * Finds every problem in the latest reports, including transient ones.
 *
 * @param alarmed nodes that already have an alarm-level problem
 */
export function findProblems(
  model: ClusterModel,
  pairs: readonly OddPair[],
  now: number,
  alarmed: ReadonlySet<string>,
): Found[] {
  const nameOf = namesIn(model)
  const stores = storeProblems(model, nameOf)
  // A store that cannot write already reports its full disk, so drop the duplicate disk problem.
  const full = stores.filter(({ kind }) => kind === 'disk-full')
  const own = ownProblems(model, now, nameOf).filter(({ item = '', kind, nodes: [node] }) => {
    const isDisk = kind === 'disk-full' || kind === 'disk'
    return !isDisk || !full.some((it) => it.nodes[0] === node && it.item?.startsWith(item))
  })
  return [...absentNodes(model, pairs, now, alarmed, nameOf), ...stores, ...wrongClocks(model, nameOf), ...own]
}
