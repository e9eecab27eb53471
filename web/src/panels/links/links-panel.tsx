import type { LinkView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { FilterField, matches } from '../../ui/filter-field.tsx'
import { plural } from '../../ui/format.ts'
import { Segments } from '../../ui/segments.tsx'
import { Table } from '../../ui/table.tsx'
import { linkColumns } from './link-columns.tsx'

const SCOPES = [
  { value: 'here', label: 'This node' },
  { value: 'all', label: 'All nodes' },
] as const

/**
 * Keeps one of the two reports of each connection. Prefers an end that is not connected, then the local node, then an
 * end that counts traffic.
 */
function onePerPair(links: readonly LinkView[], self: string): readonly LinkView[] {
  const chosen = new Map<string, LinkView>()
  const rank = ({ from, state, traffic }: LinkView): number => {
    return Number(state !== 'connected') * 4 + Number(from === self) * 2 + Number(traffic !== null)
  }
  for (const link of links) {
    const pair = [link.from, link.to].sort().join(' ')
    const other = chosen.get(pair)
    if (other === undefined || rank(link) > rank(other)) chosen.set(pair, link)
  }
  return [...chosen.values()]
}

/** All links. */
export function LinksPanel() {
  const links = useSection('links')
  const overview = useSection('overview')
  const nodes = useSection('nodes')
  const [filter] = useParam('filter')
  const [scope, setScope] = useParam('of', 'all')

  if (links === undefined || overview === undefined) return <Waiting />

  const actors = new Set(nodes?.nodes.filter(({ actions, self }) => actions || self).map(({ name }) => name))
  const rows = onePerPair(links.links, overview.self)
    .filter((link) => (scope === 'all' || link.from === overview.self) && matchesFilter(link, filter))
    // Unhealthy connections come first. The rest keep the server's order.
    .sort((a, b) => Number(isHealthy(a)) - Number(isHealthy(b)))

  return (
    <section class="card" aria-labelledby="links-title">
      <div class="panel-head">
        <h2 id="links-title">Connections</h2>
        <Segments
          label="Connections of"
          value={scope === 'here' ? 'here' : 'all'}
          options={SCOPES}
          onChange={setScope}
        />
        <span class="spread">
          <FilterField label="Filter connections" />
        </span>
        <p class="about">Each connection, as one of its ends reports it. BEAM nodes do not report traffic.</p>
      </div>
      <Table
        caption="Connections"
        columns={linkColumns(overview.actions, actors)}
        rows={rows}
        keyOf={({ from, to }) => `${from} ${to}`}
        empty={
          <Empty title={links.links.length === 0 ? 'No connections yet' : 'No matching connections'}>
            A node connects to the nodes in <code>connectTo</code>, to those that its topologies find, and to those that
            its peers know.
          </Empty>
        }
      />
      {links.total > links.links.length && (
        <p class="soft">
          The first {links.links.length} of {plural(links.total, 'report')}.
        </p>
      )}
    </section>
  )
}

function isHealthy({ full, silentSince, state }: LinkView): boolean {
  return state === 'connected' && !full && silentSince === null
}

function matchesFilter({ from, to, state, address, error, wantedBy }: LinkView, filter: string): boolean {
  return matches(filter, from, to, state, address, error?.code, error?.reason, ...wantedBy)
}
