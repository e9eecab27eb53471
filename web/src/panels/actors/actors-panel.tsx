import type { ActorClassView, ActorHostView, ActorLoad, SlowActorView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { panelHref } from '../../route/route.ts'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { formatCount, formatMs, plural } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { NodeName } from '../../ui/node-name.tsx'
import { RedactedNote } from '../../ui/redacted-note.tsx'
import { type Column, Table } from '../../ui/table.tsx'
import { ActorFinder } from './actor-finder.tsx'

function address(actor: SlowActorView): string {
  return `${actor.class}:${actor.id}`
}

function loadColumn(id: keyof ActorLoad, label: string, hint: string): Column<ActorLoad> {
  const value = (row: ActorLoad): number => row[id]
  const minor = id !== 'actors' && id !== 'queued'
  return { id, label, hint, numeric: true, minor, cell: (row) => formatCount(value(row)), value }
}

function codeColumn<Row>(id: string, label: string, value: (row: Row) => string): Column<Row> {
  return { id, label, cell: (row) => <code>{wrapName(value(row))}</code>, value }
}

const LOAD_COLUMNS = [
  loadColumn('actors', 'Actors', 'Live actors'),
  loadColumn('turns', 'Turns/s', 'Methods and hooks run per second'),
  loadColumn('queued', 'Queued', 'Calls waiting in mailboxes'),
  loadColumn('runningTasks', 'Running tasks', 'Foreground and background tasks'),
  loadColumn('failingTasks', 'Failing tasks', 'Tasks whose last attempt has failed'),
]

const NODE_COLUMN: Column<{ readonly node: string }> = {
  id: 'node',
  label: 'Node',
  cell: ({ node }) => <NodeName name={node} />,
  value: ({ node }) => node,
}

const CLASS_COLUMNS: readonly Column<ActorClassView>[] = [
  codeColumn('class', 'Class', ({ name }) => name),
  { id: 'hosts', label: 'Hosts', numeric: true, cell: ({ nodes }) => nodes.length, value: ({ nodes }) => nodes.length },
  ...LOAD_COLUMNS,
]

const HOST_COLUMNS: readonly Column<ActorHostView & { readonly name: string }>[] = [
  NODE_COLUMN,
  codeColumn('class', 'Class', ({ name }) => name),
  ...LOAD_COLUMNS,
]

const SLOW_COLUMNS: readonly Column<SlowActorView>[] = [
  {
    id: 'actor',
    label: 'Actor',
    cell: (row) => (
      <a
        class="mono"
        href={panelHref('actors', undefined, { class: row.class, id: row.id })}
        onClick={() => scrollTo(0, 0)}
      >
        {wrapName(address(row))}
      </a>
    ),
    value: address,
  },
  codeColumn('method', 'Method', ({ method }) => method),
  { ...NODE_COLUMN, minor: true },
  {
    id: 'duration',
    label: 'Longest turn',
    hint: 'Longest turn of the last minute, which may still be running',
    numeric: true,
    cell: ({ durationMs }) => formatMs(durationMs),
    value: ({ durationMs }) => durationMs,
  },
]

/** The actors of each class and node, and the slowest actors. */
export function ActorsPanel() {
  const view = useSection('actors')
  if (view === undefined) return <Waiting />

  const { classes, slowest, total } = view
  if (total === 0) {
    return (
      <section class="card">
        <h2>Actors</h2>
        <Empty title="No actors">
          Host a class with <code>node.hostActors()</code>
        </Empty>
      </section>
    )
  }

  return (
    <section class="card" aria-labelledby="actors-title">
      <RedactedNote />
      <ActorFinder classes={classes.map(({ name }) => name)} />
      <Table caption="Actor classes" columns={CLASS_COLUMNS} rows={classes} keyOf={({ name }) => name} />
      {total > classes.length && <p class="soft">{plural(total - classes.length, 'more class', 'more classes')}.</p>}

      <section class="block" aria-labelledby="slow-actors-title">
        <h3 id="slow-actors-title">Slowest in the last minute</h3>
        <Table
          caption="Slowest actors"
          columns={SLOW_COLUMNS}
          rows={slowest}
          keyOf={(row) => `${row.node} ${address(row)}`}
          param="sortSlowest"
          empty={<Empty title="No slow actors">No turn took a millisecond or more.</Empty>}
        />
      </section>

      <section class="block" aria-labelledby="actor-hosts-title">
        <h3 id="actor-hosts-title">By node</h3>
        <Table
          caption="Actors by node"
          columns={HOST_COLUMNS}
          rows={classes.flatMap(({ name, nodes }) => nodes.map((host) => ({ ...host, name })))}
          keyOf={({ name, node }) => `${node} ${name}`}
          initialSort="node"
          param="sortNodes"
        />
      </section>
    </section>
  )
}
