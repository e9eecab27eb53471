import type { RoleView, StoreView } from '../../../../src/observe/schema/view.ts'
import { Badge } from '../../ui/badge.tsx'
import { formatCount } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { NodeName } from '../../ui/node-name.tsx'
import { type Column, Table } from '../../ui/table.tsx'
import { sortRoles } from '../../ui/user-first.ts'

const COLUMNS: readonly Column<RoleView>[] = [
  {
    id: 'name',
    label: 'Name',
    cell: ({ name }) => <code>{wrapName(name)}</code>,
    value: ({ name }) => name,
  },
  { id: 'kind', label: 'What', cell: ({ kind }) => <Badge>{kind}</Badge>, value: ({ kind }) => kind },
  { id: 'node', label: 'Node', cell: ({ node }) => <NodeName name={node} short />, value: ({ node }) => node },
  {
    id: 'waiting',
    minor: true,
    label: 'Waiting',
    hint: 'Candidates waiting to take over',
    numeric: true,
    cell: ({ waiting }) => formatCount(waiting),
    value: ({ waiting }) => waiting,
  },
]

const CONCURRENCY_COLUMN: Column<RoleView> = {
  id: 'concurrency',
  label: 'Concurrency',
  hint: 'How many callers may hold the lock at once',
  numeric: true,
  cell: ({ concurrency }) => formatCount(concurrency ?? 1),
  value: ({ concurrency }) => concurrency ?? 1,
}

/** Shows which node holds each lock, leadership or singleton. A lock has one row for each holder. */
export function RoleTable({ store }: { readonly store: StoreView }) {
  if (store.roles.length === 0) return null

  const more = store.roleCount - store.roles.length
  const hasConcurrency = store.roles.some(({ concurrency }) => (concurrency ?? 1) > 1)
  return (
    <section class="block" aria-labelledby="roles-title">
      <h3 id="roles-title">Locks, leaders and singletons</h3>
      <Table
        caption={`Locks, leaders and singletons of ${store.name}`}
        columns={hasConcurrency ? [...COLUMNS, CONCURRENCY_COLUMN] : COLUMNS}
        rows={sortRoles(store.roles)}
        keyOf={({ kind, name, fence }) => `${kind} ${name} ${fence}`}
        param="sortRoles"
      />
      {more > 0 && <p class="soft">{more} more.</p>}
    </section>
  )
}
