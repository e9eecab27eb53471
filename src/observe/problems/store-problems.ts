import { groupBy } from '../../base/maps.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import type { StoreReport } from '../schema/report.ts'
import { diskOf, type Finding, formatList, isCurrent, isShellSafe, type NodeNameFormatter } from './finding.ts'

/** A store elects a new loader within one lease (5 s by default), and writes wait for the election. */
const LOADER_FAILOVER_MS = 8000

/** Advice by error code, which replaces the problem's default advice. */
const DISK_ADVICE: ReadonlyMap<string, string> = new Map([
  ['ENOSPC', 'Free up disk space or inodes, or enlarge the volume. Stores then recover automatically.'],
  ['ERR_STORE_LOCKED', "The node has lost the directory's lock. Restart it, and give each member its own directory."],
])

export interface StoreOnNode {
  readonly node: KnownNode
  readonly store: StoreReport
}

/** Whether one of the node's stores looks unhealthy, in which case every report should include the stores. */
export function hasUnhealthyStore({ reports: { stores } }: KnownNode): boolean {
  return stores.some((store) => isBlocked(store) || Boolean(store.diskError) || (store.excluded ?? []).length > 0)
}

function isBlocked({ engine, loader, missing, role }: StoreReport): boolean {
  return role !== 'closed' && (missing !== null || (loader === null && engine === 'mesh'))
}

/** Returns, for each store's name, the responding nodes that have it open. */
export function groupOpenStores(model: ClusterModel): ReadonlyMap<string, readonly StoreOnNode[]> {
  const all = [...model.nodes]
    .filter(isCurrent)
    .flatMap((node) => node.reports.stores.map((store) => ({ node, store })))
  const open = all.filter(({ store }) => store.role !== 'closed')
  return groupBy(open, ({ store }) => store.name)
}

/** Finds stores that reject writes or are divided, and split copies. An outage is reported once for each store. */
export function findStoreProblems(model: ClusterModel, nameOf: NodeNameFormatter): Finding[] {
  return Array.from(groupOpenStores(model), ([name, open]) => [
    ...findBlocked(name, open, nameOf),
    ...findDivided(name, open, nameOf),
  ]).flat()
}

function* findBlocked(name: string, open: readonly StoreOnNode[], nameOf: NodeNameFormatter): Iterable<Finding> {
  const rest: StoreOnNode[] = []
  for (const { node, store } of open) {
    const { diskError } = store
    if (store.isSplit) yield splitCopyFinding({ node, store }, nameOf)
    else if (diskError) {
      const { code, directory } = diskError
      const detail = code === 'ETIMEDOUT' ? ', because the disk does not respond' : code && ` (${code})`
      yield {
        kind: code === 'ENOSPC' ? 'disk-full' : 'disk-failed',
        subject: `for ${directory} on ${nameOf(node.name)}`,
        reason: `store ${name} cannot save its copy there${code === 'ENOSPC' ? '' : detail}`,
        nodes: [node.name],
        item: directory,
        since: problemStart([{ node, store }]),
        source: diskOf(node, directory),
        advice: DISK_ADVICE.get(code),
        cause: 'store-outage',
      }
    } else if (isBlocked(store)) rest.push({ node, store })
  }

  const withReason = rest.find(({ store }) => store.missing !== null)
  const [first] = rest
  if (first === undefined) return

  const { node, store } = withReason ?? first
  const shownAt = Math.max(...rest.map(({ node }) => node.reports.storesAt))
  const since = problemStart(rest)
  // A missing loader is a problem only once a failover is overdue. Measure that from the start time that the nodes
  // report, because this observer may have only just started.
  const isConclusive = withReason !== undefined || shownAt - (since ?? shownAt) >= LOADER_FAILOVER_MS
  const names = rest.map(({ node }) => nameOf(node.name))
  // Other nodes may still write: those with a quorum, or with a working connection to the server.
  const where = rest.length < open.length ? `on ${formatList(names, 3)}, ` : ''
  const lack = store.engine === 'mesh' ? 'has no loader' : 'is waiting for its server'
  const details = store.engine === 'mesh' ? meshDetails({ node, store }, open) : serverDetails(store)
  yield {
    ...details,
    kind: 'store',
    subject: name,
    reason: store.missing === null ? `it ${lack} on ${nameOf(node.name)}` : where + details.reason,
    nodes: rest.map(({ node }) => node.name),
    item: name,
    since,
    shownAt: isConclusive ? shownAt : shownAt - LOADER_FAILOVER_MS,
    cause: 'store-outage',
  }
}

function splitCopyFinding({ node, store }: StoreOnNode, nameOf: NodeNameFormatter): Finding {
  const { reason, ...remedy } = separateRemedy(store)
  return {
    ...remedy,
    kind: 'split-copy',
    subject: `${store.name} on ${nameOf(node.name)}`,
    reason: reason.replace(/^.*? stores never merge: /, ''),
    nodes: [node.name],
    item: store.name,
    since: problemStart([{ node, store }]),
    cause: 'store-outage',
  }
}

/** The embedded engine gives the reason in its first sentence, and the remedy, if it knows one, in the rest. */
function separateRemedy({ missing }: StoreReport): { readonly reason: string; readonly advice?: string } {
  const [reason = '', ...remedy] = (missing ?? '').split('. ')
  return remedy.length === 0 ? { reason } : { reason, advice: `${remedy.join('. ')}.` }
}

type OutageDetails = Pick<Finding, 'advice' | 'command' | 'isHeadline' | 'reason' | 'source' | 'symptomOf'>

function meshDetails({ node, store }: StoreOnNode, open: readonly StoreOnNode[]): OutageDetails {
  const { reason, advice } = separateRemedy(store)
  // A recovery is refused while the store has a loader.
  const loader = open.find(({ store }) => store.role === 'loader')?.node.name
  if (loader !== undefined) {
    const repair = `The store works on ${loader}. Repair the connections between its nodes.`
    return { reason, command: null, symptomOf: ['absent-node'], advice: repair }
  }

  const isRecoverable = advice?.includes('tsunagi store recover') === true
  const command = isRecoverable && isShellSafe(node.name) ? `tsunagi store recover ${node.name}` : null
  // A store that cannot be founded is a separate problem, because starting the absent nodes does not help.
  if (reason.startsWith('it cannot be created:')) return { reason, command, advice: advice ?? 'Check that directory.' }
  if (reason.includes('another node may have it')) {
    const repair = 'Keep the old nodes running, and repair the connection or the list of peers.'
    return { reason, command, advice: advice === undefined ? repair : `${repair} ${advice}` }
  }

  const details = { reason, command, advice }
  const hasLostQuorum = isRecoverable || (store.missing !== null && Boolean(store.voters?.length))
  // The stores that lack the same voters are one problem, and one run of the command recovers them all.
  return hasLostQuorum ? { ...details, isHeadline: true, source: reason } : { ...details, symptomOf: ['absent-node'] }
}

function serverDetails(store: StoreReport): OutageDetails {
  const advice = `${adviceForServer(store)} The store then recovers automatically.`
  return { reason: store.missing, source: store.server ?? store.engine, advice }
}

function adviceForServer({ engine, missing, server }: StoreReport): string {
  if (missing?.includes(' is read-only: ')) return 'Make the server writable, or point its address at the primary.'
  if (missing?.includes(' is blocked: ')) return 'End the blocking transaction, or restore the standby.'
  if (missing?.includes(' cannot be used: '))
    return 'The server is reachable. Check the credentials, permissions and free space.'
  return `Check ${server ?? `the ${engine} server`} and the network.`
}

/** Returns the earliest time at which any of the nodes recorded a problem with the store. */
function problemStart(open: readonly StoreOnNode[]): number | undefined {
  const times = open.flatMap(({ node, store }) => node.reports.conditionStart(`store ${store.name}`) ?? [])
  return times.length === 0 ? undefined : Math.min(...times)
}

/** Finds connected nodes that have a store with the same name open but do not share its data. */
function* findDivided(name: string, open: readonly StoreOnNode[], nameOf: NodeNameFormatter): Iterable<Finding> {
  const options = [
    ['engine', groupBy(open, ({ store }) => store.engine)],
    ['members', groupBy(open, ({ store }) => store.members.toSorted().join(', '))],
  ] as const

  const nodes = open.map(({ node }) => node.name)
  const base = { kind: 'divided', subject: name, nodes, item: name, since: problemStart(open) } as const
  const shownAt = Math.max(...open.map(({ node }) => node.reports.storesAt))
  for (const [option, groups] of options) {
    if (groups.size < 2) continue
    const sides = Array.from(groups, ([value, side]) => {
      const server = option === 'engine' ? side[0].store.server : null
      return `${value || 'none'}${server ? ` (${server})` : ''} on ${side.map(({ node }) => nameOf(node.name)).join(' and ')}`
    })
    yield { ...base, reason: `the ${option} option is ${sides.join(', but ')}`, shownAt }
    return
  }

  for (const { node, store } of open) {
    const [other] = store.excluded ?? []
    if (other === undefined || !open.some(({ node }) => node.name === other.node)) continue
    const reason = `${nameOf(node.name)} does not share it with ${nameOf(other.node)}: ${other.reason}`
    yield { ...base, reason, shownAt: node.reports.storesAt }
    return
  }
}
