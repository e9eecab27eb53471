import type { ProcessView } from '../../../../src/observe/schema/view.ts'
import { usePage } from '../../feed/use-page.ts'
import { useParam } from '../../route/route.ts'
import { Badge } from '../../ui/badge.tsx'
import { Waiting } from '../../ui/empty.tsx'
import { matches } from '../../ui/filter-field.tsx'
import { formatBytes, formatCount } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { MoreRows, NoMatches, PageProblems } from '../../ui/page-notes.tsx'
import { type Column, Table } from '../../ui/table.tsx'
import { Since } from '../../ui/times.tsx'
import { sortProcesses } from '../../ui/user-first.ts'

interface ProcessTableProps {
  readonly node: string
  readonly filter: string
  /** The processes in the section, shown until the full list arrives. */
  readonly first: readonly ProcessView[]
}

const count = (id: keyof ProcessView & string, label: string, hint: string): Column<ProcessView> => ({
  id,
  label,
  hint,
  numeric: true,
  minor: id !== 'mailboxLength',
  cell: (row) => formatCount(row[id] as number),
  value: (row) => row[id] as number,
})

/** In the manual, "service" means only `store.service`. */
function kindLabel(kind: ProcessView['kind']): string {
  return kind === 'service' ? 'built-in' : kind
}

const COLUMNS: readonly Column<ProcessView>[] = [
  {
    id: 'name',
    label: 'Name or pid',
    cell: ({ name, pid }) => <code>{wrapName(name ?? pid)}</code>,
    value: ({ name, pid }) => name ?? pid,
  },
  { id: 'pid', minor: true, label: 'Pid', cell: ({ pid }) => <code>{pid}</code>, value: ({ pid }) => pid },
  {
    id: 'kind',
    minor: true,
    label: 'Kind',
    cell: ({ kind, trapExit }) => (
      <>
        <Badge tone={kind === 'service' ? 'plain' : 'indigo'}>{kindLabel(kind)}</Badge>
        {trapExit && <Badge>traps exits</Badge>}
      </>
    ),
    value: ({ kind }) => kind,
  },
  count('mailboxLength', 'Mailbox', 'Messages in the mailbox'),
  {
    id: 'mailboxBytes',
    minor: true,
    label: 'Received bytes',
    hint: 'Size of the unread messages that came from other nodes',
    numeric: true,
    cell: ({ mailboxBytes }) => formatBytes(mailboxBytes),
    value: ({ mailboxBytes }) => mailboxBytes,
  },
  count('dropped', 'Dropped', 'Messages dropped because the mailbox was full'),
  count('links', 'Links', 'Linked processes'),
  count('monitors', 'Monitors', 'Processes and nodes it monitors'),
  count('monitoredBy', 'Monitored by', 'Processes that monitor it'),
  {
    id: 'age',
    minor: true,
    label: 'Age',
    numeric: true,
    cell: ({ startedAt }) => <Since at={startedAt} />,
    value: ({ startedAt }) => -startedAt,
  },
]

/** The processes of a Node.js node, initially sorted by mailbox length, and then with the application's first. */
export function ProcessTable({ node, filter, first }: ProcessTableProps) {
  const [sort] = useParam('sort')
  // The oldest process has the earliest start.
  const order = sort === 'age' ? '-startedAt' : sort === '-age' ? 'startedAt' : sort
  const { page, error } = usePage({ list: 'processes', node, filter: filter.trim(), order, limit: 200 })
  const rows = page?.items ?? first.filter(({ pid, name }) => matches(filter, pid, name))
  return (
    <>
      <PageProblems page={page} error={error} />
      <Table
        caption={`Processes of ${node}`}
        columns={COLUMNS}
        rows={sortProcesses(rows)}
        keyOf={({ pid }) => pid}
        initialSort="-mailboxLength"
        empty={
          page === undefined ? (
            error === undefined && <Waiting isPage />
          ) : (
            <NoMatches page={page} title={filter === '' ? 'No processes' : 'No matching processes'} />
          )
        }
      />
      <MoreRows page={page} />
    </>
  )
}
