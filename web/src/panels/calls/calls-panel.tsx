import type { CallLoad, CallsView, ModuleView, ResponseView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Badge, type Tone } from '../../ui/badge.tsx'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { FilterField, matches } from '../../ui/filter-field.tsx'
import { formatBound, formatCount, formatMs, formatPercent, orUnknown, plural } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { NodeName } from '../../ui/node-name.tsx'
import { type Column, Table } from '../../ui/table.tsx'

const MIN_HIGHLIGHTED_SHARE = 0.05

const KIND_BADGES: Readonly<Record<string, string>> = { actor: 'actor', rpc: 'RPC', server: 'GenServer' }

interface Named {
  readonly name: string
  readonly kind: string
}

type Figures<Key extends string> = Readonly<Record<Key, number | null>>

function nameColumn(id: string, label: string): Column<Named> {
  const cell = ({ kind, name }: Named) => (
    <>
      <code>{wrapName(name)}</code> {Object.hasOwn(KIND_BADGES, kind) && <Badge>{KIND_BADGES[kind]}</Badge>}
    </>
  )
  return { id, label, cell, value: ({ name }) => name }
}

function numberColumn<Key extends string>(id: Key, label: string, hint: string, format: (value: number) => string) {
  const value = (row: Figures<Key>): number | null => row[id]
  return { id, label, hint, numeric: true, cell: (row: Figures<Key>) => orUnknown(value(row), format), value }
}

function shareColumn<Key extends string>(id: Key, label: string, hint: string, tone: Tone): Column<Figures<Key>> {
  const { cell, ...column } = numberColumn(id, label, hint, (share) => (share === 0 ? '0 %' : formatPercent(share)))
  return {
    ...column,
    cell: (row) => ((row[id] ?? 0) < MIN_HIGHLIGHTED_SHARE ? cell(row) : <Badge tone={tone}>{cell(row)}</Badge>),
  }
}

const formatRate = (rate: number): string => (rate > 0 && rate < 0.1 ? '< 0.1' : formatCount(rate))
const RATE_COLUMN = numberColumn('rate', 'Calls/s', 'Calls per second', formatRate)

const RESPONSE_COLUMNS: readonly Column<ResponseView>[] = [
  nameColumn('target', 'Target'),
  { ...numberColumn('callers', 'Callers', 'Nodes that make these calls', String), minor: true },
  { ...RATE_COLUMN, minor: true },
  shareColumn('errors', 'Errors', 'Calls that threw, were rejected or lost their connection', 'bad'),
  shareColumn('timeouts', 'Timeouts', 'Calls that got no reply in time', 'bad'),
  numberColumn('meanMs', 'Response time', 'Mean time that callers wait, including queues and timeouts', formatMs),
  { ...numberColumn('p99Ms', 'p99', '99% of the calls ended within this time', formatBound), minor: true },
]

const LOAD_COLUMNS: readonly Column<CallLoad>[] = [
  RATE_COLUMN,
  shareColumn('errors', 'Errors', 'Calls that threw, or were rejected because of overload or a limit', 'bad'),
  { ...shareColumn('canceled', 'Canceled', 'The caller timed out, aborted or disconnected', 'warn'), minor: true },
  { ...numberColumn('meanMs', 'Time on provider', 'Mean time from arrival to reply', formatMs), minor: true },
  { ...numberColumn('p99Ms', 'p99', '99% of the calls were answered within this time', formatBound), minor: true },
]

const METHOD_COLUMNS: readonly Column<ModuleView['methods'][number] & Named>[] = [
  nameColumn('method', 'Method'),
  { ...numberColumn('providers', 'Providers', 'Nodes that have the method', String), minor: true },
  ...LOAD_COLUMNS,
]

const PROVIDER_COLUMNS: readonly Column<ModuleView['providers'][number] & Named>[] = [
  nameColumn('module', 'Module'),
  { id: 'node', label: 'Provider', cell: ({ node }) => <NodeName name={node} />, value: ({ node }) => node },
  ...LOAD_COLUMNS.map((column) => ({ ...column, minor: column.id !== 'errors' })),
]

/** The response times that callers experience, followed by the load on the providers. */
export function CallsPanel() {
  const view = useSection('calls')
  const [filter] = useParam('filter')
  if (view === undefined) return <Waiting />

  const { responses } = view
  return (
    <section class="card" aria-labelledby="calls-title">
      <div class="panel-head">
        <h2 id="calls-title">Calls</h2>
        <span class="spread">
          <FilterField label="Filter methods" />
        </span>
        <p class="about">The last minute, measured where callers wait. Errors of a registered type are not failures.</p>
      </div>
      <Table
        caption="Response times"
        columns={RESPONSE_COLUMNS}
        rows={responses.filter(({ name }) => matches(filter, name))}
        keyOf={({ kind, name }) => `${kind} ${name}`}
        initialSort="target"
        param="sortResponses"
        empty={
          <Empty title={responses.length === 0 ? 'No recent calls' : 'No matching calls'}>
            Calls that BEAM nodes make are measured only by their providers.
          </Empty>
        }
      />
      <Providers view={view} filter={filter} />
    </section>
  )
}

/** The load on each method, and on each provider of a module or an actor class. */
function Providers({ view, filter }: { readonly view: CallsView; readonly filter: Parameters<typeof matches>[0] }) {
  const { total } = view
  const modules = view.modules.map((module) => ({ ...module, kind: module.isActor ? 'actor' : 'module' }))
  const findMethods = ({ kind, methods, name }: ModuleView & Named) =>
    methods.map((it) => ({ ...it, kind, name: `${name}.${it.name}` })).filter((it) => matches(filter, it.name))
  const shown = modules.filter((module) => findMethods(module).length > 0)

  return (
    <>
      <section class="block" aria-labelledby="methods-title">
        <h3 id="methods-title">Methods, measured by their providers</h3>
        <Table
          caption="Methods"
          columns={METHOD_COLUMNS}
          rows={shown.flatMap(findMethods)}
          keyOf={({ kind, name }) => `${kind} ${name}`}
          initialSort="method"
          empty={
            <Empty title={total === 0 ? 'No modules' : 'No matching methods'}>
              Provide methods with <code>{'node.expose({ pricing })'}</code> or <code>node.hostActors()</code>
            </Empty>
          }
        />
        {total > modules.length && <p class="soft">{plural(total - modules.length, 'more module')}.</p>}
      </section>

      {shown.length > 0 && (
        <section class="block" aria-labelledby="providers-title">
          <h3 id="providers-title">Modules by provider</h3>
          <Table
            caption="Providers"
            columns={PROVIDER_COLUMNS}
            rows={shown.flatMap(({ kind, name, providers }) => providers.map((it) => ({ ...it, kind, name })))}
            keyOf={({ kind, name, node }) => `${kind} ${node} ${name}`}
            initialSort="module"
            param="sortProviders"
          />
        </section>
      )}
    </>
  )
}
