import { usePage } from '../../feed/use-page.ts'
import { Empty } from '../../ui/empty.tsx'
import { matches } from '../../ui/filter-field.tsx'
import { plural } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { PageProblems } from '../../ui/page-notes.tsx'

interface NameListProps {
  readonly node: string
  readonly filter: string
  readonly first: readonly string[]
  readonly total: number
}

export function NameList({ node, filter, first, total }: NameListProps) {
  const { page, error } = usePage({ list: 'names', node, filter, limit: 200 })
  const names = page?.items ?? first.filter((name) => matches(filter, name))
  const all = page?.total ?? (filter === '' ? total : null)
  return (
    <section aria-labelledby="names-title" class="block">
      <h3 id="names-title">Registered names</h3>
      <PageProblems page={page} error={error} />
      {names.length === 0 ? (
        page !== undefined && <Empty title={filter === '' ? 'No names' : 'No matching names'} />
      ) : (
        <ul class="names mono">
          {names.map((name) => (
            <li key={name} class="wrap-anywhere">
              <span>{wrapName(name)}</span>
            </li>
          ))}
        </ul>
      )}
      {all !== null && all > names.length && (
        <p class="soft">{plural(all - names.length, 'more name')}. Use the filter to find them.</p>
      )}
    </section>
  )
}
