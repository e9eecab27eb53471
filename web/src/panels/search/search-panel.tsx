import type { SearchHit } from '../../../../src/observe/schema/observatory.ts'
import { useSection } from '../../feed/use-feed.ts'
import { usePage } from '../../feed/use-page.ts'
import { panelHref, useParam } from '../../route/route.ts'
import { Badge } from '../../ui/badge.tsx'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { matches } from '../../ui/filter-field.tsx'
import { shortName, UNKNOWN } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { NodeName } from '../../ui/node-name.tsx'
import { NoMatches, PageProblems } from '../../ui/page-notes.tsx'
import { type Column, Table } from '../../ui/table.tsx'

const COLUMNS: readonly Column<SearchHit>[] = [
  {
    id: 'name',
    label: 'Name',
    cell: (hit) => (
      <a href={searchHitHref(hit)} class="mono">
        {wrapName(hit.name)}
      </a>
    ),
    value: ({ name }) => name,
  },
  {
    id: 'kind',
    label: 'What',
    cell: ({ kind, of }) => (
      <>
        <Badge>{kind}</Badge> {of !== null && `of ${of}`}
      </>
    ),
    value: ({ kind, of }) => `${kind} ${of ?? ''}`,
  },
  {
    id: 'node',
    label: 'Node',
    cell: (hit) => {
      const node = locate(hit)
      return node === null ? UNKNOWN : <NodeName name={node} short />
    },
    value: locate,
  },
]

/** A key belongs to no node, and an actor belongs to its host, whichever node has found them. */
function locate({ host, kind, node }: SearchHit): string | null {
  return kind === 'key' || kind === 'actor' ? host : node
}

function searchHitHref({ kind, name, node, of }: SearchHit): string {
  const filter = name
  if (kind === 'process') return panelHref('processes', undefined, { node, filter })
  if (kind === 'actor') return panelHref('actors', undefined, { class: of ?? '', id: name })
  if (kind === 'topic') return panelHref('pubsub', undefined, { pubsub: of ?? '', filter })
  return panelHref('store', undefined, { store: of ?? '', filter })
}

/** Searches all nodes for names that contain the text in the URL. */
export function SearchPanel() {
  const text = useParam('filter')[0].trim()
  const nodes = useSection('nodes')?.nodes.filter(({ name }) => text !== '' && matches(text, name)) ?? []
  return (
    <section class="card" aria-labelledby="search-title">
      <h2 id="search-title">{text === '' ? 'Search' : `Search: ${text}`}</h2>
      {nodes.length > 0 && (
        <p class="badges">
          {nodes.slice(0, 20).map(({ name }) => (
            <a key={name} href={panelHref('nodes', name)}>
              node {shortName(name)}
            </a>
          ))}
        </p>
      )}
      {text === '' ? <Empty title="Enter a name above" /> : <Hits key={text} text={text} />}
    </section>
  )
}

function Hits({ text }: { readonly text: string }) {
  const { page, error } = usePage({ list: 'search', filter: text, limit: 100 })
  if (error !== undefined) return <Empty title={error} />
  if (page === undefined) return <Waiting isPage />

  return (
    <>
      <PageProblems page={page} error={undefined} />
      <Table
        caption="Found on all nodes"
        columns={COLUMNS}
        rows={page.items}
        keyOf={({ kind, name, node, of }) => `${kind} ${name} ${node} ${of}`}
        empty={
          <NoMatches
            page={page}
            title="No process, topic, actor or key has this name"
            hint="Locks, jobs and keys in namespaces are not searched. The Store page can filter locks."
          />
        }
      />
      {page.more && <p class="soft">There are more results. Refine your search to see them.</p>}
    </>
  )
}
