import type { TopologyView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { FilterField, matches } from '../../ui/filter-field.tsx'
import { TopologyCard } from './topology-card.tsx'

/** The topologies of all nodes, with the nodes they found. */
export function DiscoveryPanel() {
  const discovery = useSection('discovery')
  const [filter] = useParam('filter')
  if (discovery === undefined) return <Waiting />

  const shown = discovery.topologies.filter((topology) => matchesFilter(topology, filter))
  return (
    <>
      <div class="panel-head">
        <h2>Discovery</h2>
        <span class="spread">
          <FilterField label="Filter topologies" />
        </span>
        <p class="about">
          Each node has its own topologies. If a lookup fails, the topology keeps the nodes it found before.
        </p>
      </div>
      {shown.length === 0 ? (
        <div class="card">
          <Empty title={discovery.topologies.length === 0 ? 'No topologies' : 'No matching topologies'}>
            Topologies find nodes. Add one to the options of a node:{' '}
            <code>{'topologies: { app: { strategy: localEpmd() } }'}</code>
          </Empty>
        </div>
      ) : (
        <ul class="cards">
          {shown.map((topology) => (
            <TopologyCard key={`${topology.node} ${topology.name}`} topology={topology} />
          ))}
        </ul>
      )}
    </>
  )
}

function matchesFilter({ node, name, strategy, found }: TopologyView, filter: string): boolean {
  return matches(filter, node, name, strategy, ...found)
}
