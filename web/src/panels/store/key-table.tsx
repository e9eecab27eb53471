import { useState } from 'preact/hooks'
import type { KeyView } from '../../../../src/observe/schema/observatory.ts'
import { usePage } from '../../feed/use-page.ts'
import { useParam } from '../../route/route.ts'
import { Waiting } from '../../ui/empty.tsx'
import { FilterField } from '../../ui/filter-field.tsx'
import { formatBytes } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { MoreRows, NoMatches, PageProblems } from '../../ui/page-notes.tsx'
import { type Column, Table } from '../../ui/table.tsx'
import { Relative } from '../../ui/times.tsx'

const COLUMNS: readonly Column<KeyView>[] = [
  { id: 'key', label: 'Key', cell: ({ key }) => <code>{wrapName(key)}</code>, value: ({ key }) => key },
  {
    id: 'bytes',
    label: 'Size',
    hint: 'Encoded size of the value',
    numeric: true,
    cell: ({ bytes }) => formatBytes(bytes),
    value: ({ bytes }) => bytes,
  },
  {
    id: 'staleAt',
    minor: true,
    label: 'Stale',
    hint: 'When the value is due to be recomputed',
    numeric: true,
    cell: ({ staleAt }) => (staleAt === null ? 'never' : <Relative at={staleAt} />),
    value: ({ staleAt }) => staleAt,
  },
  {
    id: 'expiresAt',
    label: 'Expires',
    hint: 'When the value is deleted',
    numeric: true,
    cell: ({ expiresAt }) => (expiresAt === null ? 'never' : <Relative at={expiresAt} />),
    value: ({ expiresAt }) => expiresAt,
  },
]

const PAGE_SIZE = 100

/** The keys of a store. Values are never shown. */
export function KeyTable({ store }: { readonly store: string }) {
  const [filter] = useParam('filter')
  const [limit, setLimit] = useState(PAGE_SIZE)
  const [order] = useParam('sortKeys')
  const { page, error } = usePage({ list: 'keys', store, filter: filter.trim(), order, limit })
  return (
    <section class="block" aria-labelledby="keys-title">
      <div class="panel-head">
        <h3 id="keys-title">Keys</h3>
        <span class="spread">
          <FilterField label="Filter keys" />
        </span>
      </div>
      <PageProblems page={page} error={error} />
      {page === undefined && error === undefined && <Waiting isPage />}
      {page !== undefined && (
        <Table
          caption={`Keys of ${store}`}
          columns={COLUMNS}
          rows={page.items}
          keyOf={({ key }) => key}
          param="sortKeys"
          empty={
            <NoMatches
              page={page}
              title={filter === '' ? 'No keys' : 'No matching keys'}
              hint="Keys in namespaces are never listed."
            />
          }
        />
      )}
      <MoreRows page={page} />
      {page?.more === true && limit < 500 && (
        <button type="button" class="button small" onClick={() => setLimit(500)}>
          Show up to 500
        </button>
      )}
    </section>
  )
}
