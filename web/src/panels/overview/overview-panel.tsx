import { useMemo } from 'preact/hooks'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { clusterMembers, labelProblems } from '../../topology/condition.ts'
import { buildEdges, partitionedNodes } from '../../topology/graph.ts'
import { TopologyMap } from '../../topology/topology-map.tsx'
import { Waiting } from '../../ui/empty.tsx'
import { Segments } from '../../ui/segments.tsx'
import { useNarrow } from '../../ui/use-narrow.ts'
import { Busiest } from './busiest.tsx'
import { Latest } from './latest.tsx'
import { Legend } from './legend.tsx'
import { ClusterNotices } from './notices.tsx'
import { Problems } from './problems.tsx'
import { Selected } from './selected.tsx'
import { Tiles } from './tiles.tsx'
import { TopologyList } from './topology-list.tsx'
import { Vitals } from './vitals.tsx'

const VIEWS = [
  { value: 'map', label: 'Map' },
  { value: 'list', label: 'List' },
] as const

/** Larger clusters are shown as tiles. */
const MAX_MAP_NODES = 30

/**
 * Shows problems first, then key metrics, a cluster map, hot spots and the latest events. On a phone, a list replaces
 * the map.
 */
export function OverviewPanel() {
  const overview = useSection('overview')
  const nodes = useSection('nodes')
  const links = useSection('links')
  const narrow = useNarrow()
  const [view, setView] = useParam('view', narrow ? 'list' : 'map')
  const [selected, setSelected] = useParam('node')
  const problems = overview?.verdict.problems

  const { members, edges, beyond } = useMemo(() => {
    const members = clusterMembers(nodes?.nodes ?? [], labelProblems(problems ?? []))
    return {
      members,
      edges: buildEdges(members, links?.links ?? [], problems ?? []),
      beyond: partitionedNodes(problems ?? []),
    }
  }, [nodes, links, problems])

  if (nodes === undefined || links === undefined || problems === undefined) return <Waiting />

  const node = members.find(({ name }) => name === selected)
  const vitals = <Vitals nodes={members} links={links.links} />
  return (
    <>
      <Problems title="More problems" problems={problems.slice(1)} />
      <ClusterNotices notices={overview?.verdict.notices ?? []} />
      {!narrow && vitals}
      <div class="overview">
        <section class="card topology-card" aria-labelledby="topology-title">
          <div class="panel-head">
            <h2 id="topology-title">Topology</h2>
            <span class="spread">
              <Segments label="Show as" value={view === 'list' ? 'list' : 'map'} options={VIEWS} onChange={setView} />
            </span>
          </div>
          {view === 'list' ? (
            <TopologyList nodes={members} edges={edges} signs={labelProblems(problems)} />
          ) : members.length > MAX_MAP_NODES ? (
            <Tiles nodes={members} signs={labelProblems(problems)} />
          ) : (
            <>
              <div class="topology-frame">
                <TopologyMap
                  nodes={members}
                  edges={edges}
                  signs={labelProblems(problems, 'links')}
                  beyond={beyond}
                  selected={node?.name}
                  onSelect={(name) => setSelected(name ?? '')}
                />
              </div>
              <Legend hasHidden={members.some(({ visibility }) => visibility === 'hidden')} />
            </>
          )}
        </section>
        <div class="overview-side">
          {node !== undefined && (
            <Selected node={node} edges={edges} problems={problems} onClose={() => setSelected('')} />
          )}
          {narrow && vitals}
          {overview !== undefined && <Busiest busiest={overview.busiest} />}
          <Latest />
        </div>
      </div>
    </>
  )
}
