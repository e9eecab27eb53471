// Tsunagi's own stores, locks and processes are listed after the application's.
import type { HeldRoleView } from '../../../src/observe/schema/observatory.ts'
import type { ProcessView, StoreView } from '../../../src/observe/schema/view.ts'

/** The default store, `tsunagi_store`, holds the application's data. */
export function sortStores(stores: readonly StoreView[]): StoreView[] {
  return sortByRank(stores, ({ name }) => Number(name === 'tsunagi_actor_store'))
}

export function sortRoles(roles: readonly HeldRoleView[]): HeldRoleView[] {
  return sortByRank(roles, ({ kind, name }) => Number(kind === 'lock' && name.startsWith('actor host ')))
}

/** Within each group, named processes come first. */
export function sortProcesses(processes: readonly ProcessView[]): ProcessView[] {
  const isOwn = ({ kind, name }: ProcessView): boolean => kind === 'service' || name === 'net_kernel'
  return sortByRank(processes, (process) => (isOwn(process) ? 2 : 0) + Number(process.name === null))
}

function sortByRank<T>(items: readonly T[], rank: (item: T) => number): T[] {
  return [...items].sort((a, b) => rank(a) - rank(b))
}
