import type { QueueView, StoreView } from '../../../../src/observe/schema/view.ts'
import { Badge } from '../../ui/badge.tsx'
import { formatCount } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { type Column, Table } from '../../ui/table.tsx'

/** See `StoreView.queues`. */
const MAX_QUEUES = 100

function countColumn(
  id: Exclude<keyof QueueView, 'name' | 'isPaused'>,
  label: string,
  minor = false,
): Column<QueueView> {
  return { id, label, minor, numeric: true, cell: (queue) => formatCount(queue[id]), value: (queue) => queue[id] }
}

const COLUMNS: readonly Column<QueueView>[] = [
  {
    id: 'name',
    label: 'Name',
    cell: ({ isPaused, name }) => (
      <>
        <code>{wrapName(name)}</code> {isPaused && <Badge>paused</Badge>}
      </>
    ),
    value: ({ name }) => name,
  },
  countColumn('waiting', 'Waiting'),
  countColumn('active', 'Active', true),
  countColumn('delayed', 'Delayed', true),
  countColumn('completed', 'Completed', true),
  countColumn('failed', 'Failed'),
]

/** Shows the job counts of the BullMQ queues in a store. */
export function QueueTable({ store }: { readonly store: StoreView }) {
  if (store.queues.length === 0) return null

  return (
    <section class="block" aria-labelledby="queues-title">
      <h3 id="queues-title">Queues</h3>
      <Table
        caption={`Queues of ${store.name}`}
        columns={COLUMNS}
        rows={store.queues}
        keyOf={({ name }) => name}
        param="sortQueues"
      />
      {store.queues.length >= MAX_QUEUES && <p class="soft">Only the {MAX_QUEUES} longest queues are listed.</p>}
    </section>
  )
}
