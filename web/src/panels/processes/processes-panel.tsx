import type { NodeProcesses } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { FilterField } from '../../ui/filter-field.tsx'
import { plural, shortName } from '../../ui/format.ts'
import { runtimeFamily } from '../../ui/runtime.tsx'
import { Segments } from '../../ui/segments.tsx'
import { Tabs } from '../../ui/tabs.tsx'
import { NameList } from './name-list.tsx'
import { ProcessTable } from './process-table.tsx'
import { SupervisorTree } from './supervisor-tree.tsx'

const VIEWS = [
  { value: 'processes', label: 'Processes' },
  { value: 'supervisors', label: 'Supervisors' },
] as const

/** The processes or supervisors of one node at a time. */
export function ProcessesPanel() {
  const processes = useSection('processes')
  const nodes = useSection('nodes')
  const [selected, setSelected] = useParam('node')
  const [filter] = useParam('filter')
  const [view, setView] = useParam('view', 'processes')

  if (processes === undefined || nodes === undefined) return <Waiting />

  const [first] = processes.nodes
  if (first === undefined) return <Empty title="No node reports its processes" />

  const current = processes.nodes.find(({ node }) => node === selected) ?? first
  const runtime = nodes.nodes.find(({ name }) => name === current.node)?.runtime ?? 'unknown'
  return (
    <section class="card" aria-labelledby="processes-title">
      <div class="panel-head">
        <h2 id="processes-title">Processes</h2>
        <Segments
          label="Show"
          value={view === 'supervisors' ? 'supervisors' : 'processes'}
          options={VIEWS}
          onChange={setView}
        />
        <span class="spread">
          <FilterField label="Filter by name or pid" />
        </span>
      </div>
      <Tabs
        label="Nodes"
        value={current.node}
        tabs={processes.nodes.map(({ node, count }) => ({ value: node, label: shortName(node), count }))}
        onChange={(node) => setSelected(node === first.node ? '' : node)}
      >
        {view === 'supervisors' ? (
          <SupervisorTree key={current.node} node={current.node} />
        ) : (
          <Processes current={current} filter={filter} typescript={runtimeFamily(runtime) === 'typescript'} />
        )}
      </Tabs>
    </section>
  )
}

interface ProcessesProps {
  readonly current: NodeProcesses
  readonly filter: string
  readonly typescript: boolean
}

function Processes({ current, filter, typescript }: ProcessesProps) {
  return (
    <>
      <p class="soft">
        {plural(current.count, 'process', 'processes')} and {plural(current.nameCount, 'registered name')} on{' '}
        {current.node}.{!typescript && ' BEAM nodes report only names.'}
      </p>
      {typescript ? (
        <ProcessTable node={current.node} filter={filter} first={current.top} />
      ) : (
        <NameList node={current.node} filter={filter} first={current.names} total={current.nameCount} />
      )}
    </>
  )
}
