import type { StoreNode, StoreView } from '../../../../src/observe/schema/view.ts'
import { Badge, type Tone } from '../../ui/badge.tsx'
import { formatCount, formatPercent } from '../../ui/format.ts'
import { NodeName } from '../../ui/node-name.tsx'
import { type Column, Table } from '../../ui/table.tsx'

const TONES: Readonly<Record<StoreNode['role'], Tone>> = {
  loader: 'indigo',
  follower: 'good',
  recovering: 'warn',
  joining: 'warn',
  closed: 'plain',
}

const number = (id: 'size' | 'computed' | 'stale' | 'failed', label: string, hint: string): Column<StoreNode> => ({
  id,
  label,
  hint,
  numeric: true,
  minor: id !== 'size',
  cell: (row) => formatCount(row[id]),
  value: (row) => row[id],
})

/** The fraction of reads that found a value; null before the first read. */
function hitRatio({ hits, misses }: StoreNode): number | null {
  return hits + misses === 0 ? null : hits / (hits + misses)
}

const COLUMNS: readonly Column<StoreNode>[] = [
  { id: 'node', label: 'Node', cell: ({ node }) => <NodeName name={node} short />, value: ({ node }) => node },
  {
    id: 'role',
    label: 'Role',
    cell: ({ role }) => <Badge tone={TONES[role]}>{role === 'joining' ? 'no loader' : role}</Badge>,
    value: ({ role }) => role,
  },
  number('size', 'Keys', 'Keys with a value on this node, without those of services and queues'),
  {
    id: 'hits',
    minor: true,
    label: 'Hits',
    hint: 'Percentage of reads that found a value',
    numeric: true,
    cell: (row) => {
      const share = hitRatio(row)
      return share === null ? '–' : formatPercent(share)
    },
    value: hitRatio,
  },
  number('computed', 'Computed', 'Values computed on this node'),
  number('stale', 'Stale', 'Reads that returned a stale value'),
  number('failed', 'Failed', 'Computations that failed'),
]

/** The nodes that have the store open, with their roles. */
export function StoreNodes({ store }: { readonly store: StoreView }) {
  return (
    <section class="block" aria-labelledby="store-nodes-title">
      <h3 id="store-nodes-title">Nodes</h3>
      <Table
        caption={`Nodes of ${store.name}`}
        columns={COLUMNS}
        rows={store.nodes}
        keyOf={({ node }) => node}
        param="sortNodes"
      />
    </section>
  )
}
