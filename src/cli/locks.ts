import type { LocalNode } from '../node/local-node.ts'
import { requestPage } from '../observe/model/report-client.ts'
import type { StoreReport } from '../observe/schema/report.ts'
import { type CliNodeOptions, withCliNode } from './cli-node.ts'
import { fetchReports } from './nodes.ts'
import { columns, report, warn } from './output.ts'

const HEADER = ['NAME', 'KIND', 'HOLDER', 'WAITING', 'FENCE', 'STORE', 'CONCURRENCY']

/** Implements `tsunagi locks`. */
export async function locks(target: string, prefix: string, options: CliNodeOptions): Promise<void> {
  const show = async (cliNode: LocalNode, node: string): Promise<void> => {
    // Every node of a store knows all its locks, so the first report of each store is enough.
    const byStore = new Map<string, StoreReport['roles']>()
    for (const { node: from, stores } of await fetchReports(cliNode, node, ['stores'], options)) {
      for (const store of stores?.filter(({ name }) => !byStore.has(name)) ?? []) {
        byStore.set(store.name, await findLocks(cliNode, from.name, store, prefix, options))
      }
    }

    const found = [...byStore]
      .flatMap(([store, roles]) => roles.map((it) => ({ store, ...it, concurrency: it.concurrency ?? undefined })))
      .sort((a, b) => b.waiting - a.waiting || a.name.localeCompare(b.name))
    const rows = found.map((it) =>
      [it.name, it.kind, it.node, it.waiting, it.fence, it.store, it.concurrency ?? 1].map(String),
    )
    const hasConcurrency = found.some(({ concurrency }) => concurrency !== undefined)
    const table = [HEADER, ...rows].map((row) => (hasConcurrency ? row : row.slice(0, -1)))
    report(options, { node, locks: found }, rows.length === 0 ? 'no locks found' : columns(table))
  }
  await withCliNode(target, options, show, { mesh: true })
}

/** A report has only a store's first locks. For more, the node must search. */
async function findLocks(
  cliNode: LocalNode,
  node: string,
  store: StoreReport,
  prefix: string,
  options: CliNodeOptions,
) {
  const reported = store.roles.filter(({ name }) => name.startsWith(prefix))
  if (store.roles.length === store.roleCount) return reported

  const query = { list: 'locks', store: store.name, filter: prefix, limit: 500 } as const
  const page = await requestPage(cliNode, node, query, { timeout: options.timeout }).catch(() => undefined)
  if (page === undefined) warn(options, `${node} listed only ${store.roles.length} of the locks in ${store.name}`)
  else if (page.more) warn(options, `${store.name} has ${page.total} matching locks: narrow the list with a prefix`)
  return page?.items ?? reported
}
