import type { MatrixRow, MatrixView } from '../../../../src/observe/schema/view.ts'
import { formatMs, orUnknown, plural, shortName } from '../../ui/format.ts'
import { NodeName } from '../../ui/node-name.tsx'
import { type Column, Table } from '../../ui/table.tsx'

/** The phone layout of the matrix. There is no room for one column per node, so each row summarizes a node's peers. */
export function MatrixList({ matrix }: { readonly matrix: MatrixView }) {
  const columns: readonly Column<MatrixRow>[] = [
    { id: 'node', label: 'Node', cell: ({ node }) => <NodeName name={node} short />, value: ({ node }) => node },
    {
      id: 'sees',
      label: 'Sees',
      cell: (row) => <Seen row={row} nodes={matrix.nodes} />,
      value: ({ cells }) => cells.filter((cell) => cell?.sees === true).length,
    },
    {
      id: 'rtt',
      label: 'Round trip',
      hint: 'The median round-trip time to the slowest peer',
      numeric: true,
      cell: (row) => orUnknown(slowest(row), formatMs),
      value: slowest,
    },
  ]

  return <Table caption="What each node sees" columns={columns} rows={matrix.rows} keyOf={({ node }) => node} />
}

function Seen({ row: { cells, tells }, nodes }: { readonly row: MatrixRow; readonly nodes: readonly string[] }) {
  const missed = nodes.filter((_, column) => cells[column]?.odd === true && cells[column]?.sees === false)
  if (missed.length > 0) return <span class="error-text wrap-anywhere">not {missed.map(shortName).join(', ')}</span>
  if (!tells) return <span class="soft">no report</span>
  const seen = cells.filter((cell) => cell?.sees === true).length
  return <>{seen === nodes.length - 1 ? `all ${plural(seen, 'other')}` : `${seen} of ${nodes.length - 1}`}</>
}

function slowest({ cells }: MatrixRow): number | null {
  const trips = cells.flatMap((cell) => (cell?.rtt == null ? [] : [cell.rtt.p50]))
  return trips.length === 0 ? null : Math.max(...trips)
}
