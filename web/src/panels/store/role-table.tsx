import type { HeldRoleView } from '../../../../src/observe/schema/observatory.ts'
import type { StoreView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { usePage } from '../../feed/use-page.ts'
import { useParam } from '../../route/route.ts'
import { Badge } from '../../ui/badge.tsx'
import { Waiting } from '../../ui/empty.tsx'
import { FilterField } from '../../ui/filter-field.tsx'
import { formatCount } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { NodeName } from '../../ui/node-name.tsx'
import { MoreRows, NoMatches, PageProblems } from '../../ui/page-notes.tsx'
import { type Column, Table } from '../../ui/table.tsx'
import { sortRoles } from '../../ui/user-first.ts'

const MAX_SHOWN_NODES = 3

const COLUMNS: readonly Column<HeldRoleView>[] = [
  { id: 'name', label: 'Name', cell: ({ name }) => <code>{wrapName(name)}</code>, value: ({ name }) => name },
  { id: 'kind', minor: true, label: 'What', cell: ({ kind }) => <Badge>{kind}</Badge>, value: ({ kind }) => kind },
  {
    id: 'waiting',
    label: 'State',
    hint: 'Sorts by the number of waiting candidates',
    numeric: true,
    cell: describeState,
    value: ({ waiting }) => waiting,
  },
  {
    id: 'nodes',
    label: 'Held on',
    cell: ({ nodes }) => (
      <span class="stack">
        {nodes.slice(0, MAX_SHOWN_NODES).map((node) => (
          <NodeName key={node} name={node} short />
        ))}
        {nodes.length > MAX_SHOWN_NODES && `and ${nodes.length - MAX_SHOWN_NODES} more`}
      </span>
    ),
    value: ({ nodes }) => nodes.join(' '),
  },
]

/** Returns `held`, or for a semaphore `3 of 3 held, 2 waiting`. Each part stays on one line. */
function describeState({ concurrency, holders, waiting }: HeldRoleView) {
  const held = concurrency > 1 ? `${formatCount(holders)} of ${formatCount(concurrency)} held` : 'held'
  return (
    <span class="parts">
      <span class="part">{waiting > 0 ? `${held},` : held}</span>{' '}
      {waiting > 0 && <span class="part">{formatCount(waiting)} waiting</span>}
    </span>
  )
}

/** Shows who holds each lock, leadership or singleton, in one row each. */
export function RoleTable({ store }: { readonly store: StoreView }) {
  const [filter] = useParam('lock')
  return store.roleCount === 0 && filter === '' ? null : <Roles store={store.name} filter={filter.trim()} />
}

function Roles({ store, filter }: { readonly store: string; readonly filter: string }) {
  const [order] = useParam('sortRoles')
  const isRedacted = useSection('overview')?.redacted === true
  const { page, error } = usePage({ list: 'roles', store, filter, order })
  return (
    <section class="block" aria-labelledby="roles-title">
      <div class="panel-head">
        <h3 id="roles-title">Locks, leaders and singletons</h3>
        {!isRedacted && (
          <span class="spread">
            <FilterField label="Filter locks" param="lock" />
          </span>
        )}
      </div>
      <PageProblems page={page} error={error} />
      {page === undefined && error === undefined && <Waiting isPage />}
      {page !== undefined && (
        <Table
          caption={`Locks, leaders and singletons of ${store}`}
          columns={COLUMNS}
          rows={sortRoles(page.items)}
          keyOf={({ kind, name }) => `${kind} ${name}`}
          param="sortRoles"
          empty={<NoMatches page={page} title="No matching locks" />}
        />
      )}
      <MoreRows page={page} />
    </section>
  )
}
