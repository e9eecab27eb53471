import type { PubSubView, TopicView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { usePage } from '../../feed/use-page.ts'
import { useParam } from '../../route/route.ts'
import { Badge } from '../../ui/badge.tsx'
import { Waiting } from '../../ui/empty.tsx'
import { FilterField } from '../../ui/filter-field.tsx'
import { formatCount, plural, shortName } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { MoreRows, NoMatches, PageProblems } from '../../ui/page-notes.tsx'
import { type Column, Table } from '../../ui/table.tsx'

interface TopicTableProps {
  readonly pubsub: PubSubView
  /** Absent if messages cannot be read. */
  readonly onTail?: (topic: string) => void
}

/** Topics with subscribers. */
export function TopicTable({ pubsub, onTail }: TopicTableProps) {
  const [filter] = useParam('filter')
  const [order] = useParam('sort')
  // Without a token, only the section's topics are available, with placeholders for their names.
  const isRedacted = useSection('overview')?.redacted === true
  const query = { list: 'topics', pubsub: pubsub.name, filter: filter.trim(), order } as const
  const { page: requested, error } = usePage(isRedacted ? undefined : query)
  const page = isRedacted ? { items: pubsub.topics, total: pubsub.topicCount, more: false } : requested
  const more = pubsub.topicCount - pubsub.topics.length
  const columns: Column<TopicView>[] = [
    {
      id: 'topic',
      label: 'Topic',
      cell: ({ topic, pattern }) => (
        <>
          <code>{wrapName(topic)}</code> {pattern && <Badge>pattern</Badge>}
        </>
      ),
      value: ({ topic }) => topic,
    },
    {
      id: 'subscribers',
      label: 'Subscribers',
      numeric: true,
      cell: ({ subscribers }) => formatCount(subscribers),
      value: ({ subscribers }) => subscribers,
    },
    {
      id: 'nodes',
      minor: true,
      label: 'Nodes',
      cell: ({ nodes }) => nodes.map(({ node, subscribers }) => `${shortName(node)} (${subscribers})`).join(', '),
      value: ({ nodes }) => nodes.map(({ node }) => node).join(' '),
    },
  ]

  if (onTail !== undefined) {
    columns.push({
      id: 'tail',
      label: 'Messages',
      cell: ({ topic }) => (
        <button type="button" class="button small" aria-label={`Read ${topic}`} onClick={() => onTail(topic)}>
          Read
        </button>
      ),
    })
  }

  return (
    <section class="block" aria-labelledby="topics-title">
      <div class="panel-head">
        <h3 id="topics-title">Topics</h3>
        {!isRedacted && (
          <span class="spread">
            <FilterField label="Filter topics" />
          </span>
        )}
      </div>
      <PageProblems page={page} error={error} />
      {page === undefined && error === undefined && <Waiting isPage />}
      {page !== undefined && (
        <Table
          caption={`Topics of ${pubsub.name}`}
          columns={columns}
          rows={page.items}
          keyOf={({ topic, pattern }) => `${topic} ${pattern}`}
          initialSort="-subscribers"
          empty={<NoMatches page={page} title={filter === '' ? 'No subscribers' : 'No matching topics'} />}
        />
      )}
      <MoreRows page={page} />
      {isRedacted && more > 0 && <p class="soft">{plural(more, 'more topic')}.</p>}
    </section>
  )
}
