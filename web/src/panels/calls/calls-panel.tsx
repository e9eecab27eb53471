import type { CallLoad, ModuleView } from '../../../../src/observe/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Badge, type Tone } from '../../ui/badge.tsx'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { FilterField, matches } from '../../ui/filter-field.tsx'
import { formatCount, formatMs, formatPercent, orUnknown, plural, shortName } from '../../ui/format.ts'
import { NodeName } from '../../ui/node-name.tsx'
import { type Column, Table } from '../../ui/table.tsx'

const MIN_HIGHLIGHTED_SHARE = 0.05

interface Named {
  readonly name: string
  readonly isActor: boolean
}

function nameColumn(id: string, label: string): Column<Named> {
  const cell = ({ isActor, name }: Named) => (
    <>
      <code class="wrap-anywhere">{name}</code> {isActor && <Badge>actor</Badge>}
    </>
  )
  return { id, label, cell, value: ({ name }) => name }
}

function loadColumn(id: keyof CallLoad, label: string, hint: string, format: (value: number) => string) {
  const value = (row: CallLoad) => row[id]
  return { id, label, hint, numeric: true, cell: (row: CallLoad) => orUnknown(value(row), format), value }
}

function shareColumn(id: keyof CallLoad, label: string, hint: string, tone: Tone): Column<CallLoad> {
  const { cell, ...column } = loadColumn(id, label, hint, (share) => (share === 0 ? '0 %' : formatPercent(share)))
  return {
    ...column,
    cell: (row) => ((row[id] ?? 0) < MIN_HIGHLIGHTED_SHARE ? cell(row) : <Badge tone={tone}>{cell(row)}</Badge>),
  }
}

const formatRate = (rate: number): string => (rate > 0 && rate < 0.1 ? '< 0.1' : formatCount(rate))
const formatBound = (ms: number): string => (ms < 1000 ? `≤ ${ms} ms` : `≤ ${ms / 1000} s`)

const LOAD_COLUMNS: readonly Column<CallLoad>[] = [
  loadColumn('rate', 'Calls/s', 'Calls per second', formatRate),
  shareColumn('errors', 'Errors', 'Calls that threw, or were rejected because of overload or a limit', 'bad'),
  { ...shareColumn('canceled', 'Canceled', 'The caller timed out, aborted or disconnected', 'warn'), minor: true },
  { ...loadColumn('meanMs', 'Mean', 'Mean time from arrival to reply, including queues', formatMs), minor: true },
  { ...loadColumn('p99Ms', 'p99', '99% of the calls were answered within this time', formatBound), minor: true },
]

const METHOD_COLUMNS: readonly Column<ModuleView['methods'][number] & Named>[] = [
  nameColumn('method', 'Method'),
  {
    id: 'providers',
    label: 'Providers',
    numeric: true,
    minor: true,
    cell: ({ providers }) => providers,
    value: ({ providers }) => providers,
  },
  ...LOAD_COLUMNS,
]

const PROVIDER_COLUMNS: readonly Column<ModuleView['providers'][number] & Named>[] = [
  nameColumn('module', 'Module'),
  { id: 'node', label: 'Provider', cell: ({ node }) => <NodeName name={node} />, value: ({ node }) => node },
  ...LOAD_COLUMNS.map((column) => ({ ...column, minor: column.id !== 'errors' })),
]

/** The load on each method, and on each provider of a module or an actor class. */
export function CallsPanel() {
  const view = useSection('calls')
  const [filter] = useParam('filter')
  if (view === undefined) return <Waiting />

  const { modules, total, unmeasured } = view
  const findMethods = ({ isActor, methods, name }: ModuleView) =>
    methods.map((it) => ({ ...it, isActor, name: `${name}.${it.name}` })).filter((it) => matches(filter, it.name))
  const shown = modules.filter((module) => findMethods(module).length > 0)

  return (
    <section class="card" aria-labelledby="calls-title">
      <div class="panel-head">
        <h2 id="calls-title">Calls</h2>
        <span class="spread">
          <FilterField label="Filter methods" />
        </span>
        <p class="about">The last minute, measured by the providers. Errors of a registered type are not failures.</p>
      </div>
      <Table
        caption="Methods"
        columns={METHOD_COLUMNS}
        rows={shown.flatMap(findMethods)}
        keyOf={({ isActor, name }) => `${isActor} ${name}`}
        initialSort="method"
        empty={
          <Empty title={total === 0 ? 'No modules' : 'No matching methods'}>
            Provide methods with <code>{'node.expose({ pricing })'}</code> or <code>node.hostActors()</code>
          </Empty>
        }
      />
      {total > modules.length && <p class="soft">{plural(total - modules.length, 'more module')}.</p>}
      {unmeasured.length > 0 && (
        <p class="soft">Nodes older than 0.5.0 do not measure calls: {unmeasured.map(shortName).join(', ')}.</p>
      )}

      {shown.length > 0 && (
        <section class="block" aria-labelledby="providers-title">
          <h3 id="providers-title">Modules by provider</h3>
          <Table
            caption="Providers"
            columns={PROVIDER_COLUMNS}
            rows={shown.flatMap(({ isActor, name, providers }) => providers.map((it) => ({ ...it, isActor, name })))}
            keyOf={({ isActor, name, node }) => `${isActor} ${node} ${name}`}
            initialSort="module"
            param="sortProviders"
          />
        </section>
      )}
    </section>
  )
}
