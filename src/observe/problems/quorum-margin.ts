// How close each store is to losing its quorum. `tsunagi status`, the metrics and the dashboard all take it from here.
import { getOrAdd } from '../../base/maps.ts'
import { compareNames } from '../../base/node-name.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { StoreReport } from '../schema/report.ts'
import type { Notice, QuorumView } from '../schema/view.ts'
import { formatList } from './finding.ts'
import { findSilence } from './silent-links.ts'
import { groupOpenStores, type StoreOnNode } from './store-problems.ts'

const MAX_NAMED_STORES = 3

/** A machine that vanishes leaves no proof that its processes have ended, so not even one of a pair can continue. */
export function measureQuorum(voters: NonNullable<StoreReport['voters']>): QuorumView {
  const connected = voters.filter(({ isConnected }) => isConnected)
  const machines = new Set(connected.map(({ machine }) => machine))
  const survives = (lost: string): boolean =>
    2 * connected.filter(({ machine }) => machine !== lost).length > voters.length
  const survivesMachineLoss = machines.size > 0 && [...machines].every(survives)

  const share = connected.length < voters.length ? `${connected.length} of ` : ''
  const spread = `${share}${plural(voters.length, 'voter')} on ${plural(machines.size, 'machine')}`
  const margin = `${survivesMachineLoss ? 'survives' : 'does not survive'} losing one machine`
  return {
    voters: voters.map(({ isConnected, node }) => ({ node, isConnected })).sort((a, b) => compareNames(a.node, b.node)),
    machines: machines.size,
    survivesMachineLoss,
    summary: `${spread}, ${2 * connected.length > voters.length ? margin : 'no quorum'}`,
  }
}

function plural(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`
}

/** Returns the quorum as the loader sees it, or else as the node with the latest log does. */
export function findQuorum(model: ClusterModel, open: readonly StoreOnNode[]): QuorumView | null {
  const [best] = open
    .map(({ store }) => store)
    .filter(({ isSplit, voters }) => !isSplit && voters?.length)
    .sort((a, b) => Number(b.role === 'loader') - Number(a.role === 'loader') || b.sequence - a.sequence)
  if (!best?.voters) return null

  // A voter that is frozen, or whose machine has vanished, keeps its connections for a while, but acknowledges nothing.
  const { unresponsive } = findSilence(model)
  const responds = (node: string): boolean => model.find(node)?.answer.state !== 'late' && !unresponsive.has(node)
  return measureQuorum(best.voters.map((it) => ({ ...it, isConnected: it.isConnected && responds(it.node) })))
}

/**
 * Advises on stores that span several machines, but would not survive the loss of one. That is worse than a single
 * machine, and easily mistaken for redundancy. Stores with the same voters share one notice.
 */
export function findThinMargins(model: ClusterModel): Notice[] {
  const groups = new Map<string, { readonly quorum: QuorumView; readonly stores: string[] }>()
  for (const [name, open] of groupOpenStores(model)) {
    const quorum = open.some(({ store }) => store.role === 'loader') ? findQuorum(model, open) : null
    if (quorum === null || quorum.survivesMachineLoss || quorum.machines < 2) continue
    getOrAdd(groups, JSON.stringify(quorum), () => ({ quorum, stores: [] as string[] })).stores.push(name)
  }

  return Array.from(groups.values(), ({ quorum: { machines, voters }, stores }) => {
    const nodes = voters.map(({ node }) => node)
    const missing = voters.flatMap(({ isConnected, node }) => (isConnected ? [] : node))
    const subject = `${stores.length === 1 ? 'store' : 'stores'} ${formatList(stores.sort(), MAX_NAMED_STORES)}`
    const spread = `${voters.length} voters on ${machines} machines`
    return {
      id: `thin-margin ${stores[0]}`,
      text: `${subject} may not survive losing one machine: ${missing.length > 0 ? `${missing.join(', ')} cannot vote` : spread}`,
      advice:
        missing.length > 0
          ? 'Bring the missing voters back before you restart another.'
          : 'Spread the voters evenly over three machines, or set TSUNAGI_STORE to a database.',
      nodes,
      since: Math.max(...nodes.map((node) => model.find(node)?.since ?? model.self.since)),
    }
  })
}
