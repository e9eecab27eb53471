import type { MatrixView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { plural } from '../../ui/format.ts'
import { NodeName } from '../../ui/node-name.tsx'
import { Segments } from '../../ui/segments.tsx'
import { Since } from '../../ui/times.tsx'
import { useNarrow } from '../../ui/use-narrow.ts'
import { MatrixList } from './matrix-list.tsx'
import { MatrixTable, type Shown } from './matrix-table.tsx'

const VIEW_OPTIONS = [
  { value: 'sees', label: 'Connected' },
  { value: 'rtt', label: 'Round trip' },
] as const

const DESCRIPTIONS: Readonly<Record<Shown, string>> = {
  sees: 'Each row shows the connections that a node reports. If only one of two nodes reports a connection, the cluster may be about to split.',
  rtt: 'The median round-trip time, measured by the node in each row. BEAM nodes do not measure it.',
}

const LIST_DESCRIPTION =
  'The nodes that each node sees, and its slowest round trip. A wider screen shows each pair. BEAM nodes do not measure round trips.'

/** In clusters larger than this, the matrix shows only the nodes with a missing connection. */
const MAX_FULL_MATRIX_NODES = 16

/** Which nodes are connected, as each node reports it. */
export function MatrixPanel() {
  const matrix = useSection('matrix')
  const [show, setShown] = useParam('show', 'sees')
  const shown: Shown = show === 'rtt' ? 'rtt' : 'sees'
  const narrow = useNarrow()
  if (matrix === undefined) return <Waiting />

  const isComplete = shown === 'rtt' || matrix.nodes.length <= MAX_FULL_MATRIX_NODES
  return (
    <section class="card" aria-labelledby="matrix-title">
      <div class="panel-head">
        <h2 id="matrix-title">Connectivity</h2>
        {!narrow && (
          <span class="spread">
            <Segments label="Show" value={shown} options={VIEW_OPTIONS} onChange={setShown} />
          </span>
        )}
        <p class="about">
          {narrow ? LIST_DESCRIPTION : DESCRIPTIONS[shown]}
          {!narrow && !isComplete && ' Nodes that see all others are left out.'}
        </p>
      </div>
      <InconsistentPairs matrix={matrix} />
      {matrix.nodes.length < 2 ? (
        <Empty title="This node is not connected">Its peers will appear here.</Empty>
      ) : narrow ? (
        <MatrixList matrix={matrix} />
      ) : (
        <MatrixTable matrix={isComplete ? matrix : onlyInconsistentRows(matrix)} shown={shown} />
      )}
      {matrix.total > matrix.nodes.length && (
        <p class="soft">
          The first {matrix.nodes.length} of {plural(matrix.total, 'node')}.
        </p>
      )}
    </section>
  )
}

/** Keeps only the rows with a missing connection. */
function onlyInconsistentRows(matrix: MatrixView): MatrixView {
  return { ...matrix, rows: matrix.rows.filter(({ cells }) => cells.some((cell) => cell?.sees === false || cell?.odd)) }
}

/** Pairs of nodes with an inconsistent or missing connection. */
function InconsistentPairs({ matrix }: { readonly matrix: MatrixView }) {
  if (matrix.nodes.length < 2) return null
  if (matrix.odd.length === 0) {
    return (
      <p class="notice" data-level="good">
        {matrix.rows.every(({ cells }) => cells.every((cell) => cell?.sees !== false))
          ? `All ${matrix.nodes.length} nodes see each other.`
          : 'No expected connections are missing.'}
      </p>
    )
  }

  return (
    <ul class="odd-pairs">
      {matrix.odd.map(({ kind, from, to, since }) => (
        <li key={`${from} ${to}`} class="notice" data-level="bad">
          <NodeName name={from} short /> does not see <NodeName name={to} short />
          {kind === 'asymmetric' ? ', which reports a connection' : ''}, for <Since at={since} />
        </li>
      ))}
    </ul>
  )
}
