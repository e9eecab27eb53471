import type { StoreView } from '../../../../src/observe/schema/view.ts'
import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Badge } from '../../ui/badge.tsx'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { plural, shortName } from '../../ui/format.ts'
import { RedactedNote } from '../../ui/redacted-note.tsx'
import { Tabs } from '../../ui/tabs.tsx'
import { sortStores } from '../../ui/user-first.ts'
import { FunctionTable } from './function-table.tsx'
import { KeyTable } from './key-table.tsx'
import { QueueTable } from './queue-table.tsx'
import { RoleTable } from './role-table.tsx'
import { StoreNodes } from './store-nodes.tsx'
import { StoreOutage, StoreQuorum } from './store-quorum.tsx'

/** The nodes, keys and functions of a store. */
export function StorePanel() {
  const stores = useSection('store')
  const overview = useSection('overview')
  const [selected, setSelected] = useParam('store')
  if (stores === undefined || overview === undefined) return <Waiting />

  const sorted = sortStores(stores.stores)
  const [first] = sorted
  if (first === undefined) {
    return (
      <section class="card">
        <h2>Store</h2>
        <Empty title="No store">
          Open one with <code>node.store()</code>
        </Empty>
      </section>
    )
  }

  const current = sorted.find(({ name }) => name === selected) ?? first
  return (
    <section class="card" aria-labelledby="store-title">
      <div class="panel-head">
        <h2 id="store-title">Store</h2>
      </div>
      <Tabs
        label="Stores"
        value={current.name}
        tabs={sorted.map(({ name, queues, serviceKeys, size }) => ({
          value: name,
          label: name,
          count: size || queues.length || serviceKeys,
        }))}
        onChange={(name) => setSelected(name === first.name ? '' : name)}
      >
        <Facts store={current} />
        <StoreOutage store={current} />
        <StoreQuorum store={current} />
        <QueueTable store={current} />
        <StoreNodes store={current} />
        <RoleTable key={`roles of ${current.name}`} store={current} />
        {overview.redacted ? <RedactedNote /> : <KeyTable key={current.name} store={current.name} />}
        <FunctionTable store={current} />
      </Tabs>
    </section>
  )
}

function Facts({ store }: { readonly store: StoreView }) {
  const { engine, server, remote, loader, epoch, size, serviceKeys, members, queues } = store
  return (
    <p class="badges">
      <Badge tone="indigo">engine: {engine}</Badge>
      {server !== null && <Badge tone="indigo">{server}</Badge>}
      {queues.length > 0 && <Badge>{plural(queues.length, 'queue')}</Badge>}
      {(size > 0 || queues.length + serviceKeys === 0) && (
        <Badge>{remote ? 'values stay in the server' : plural(size, 'key')}</Badge>
      )}
      {serviceKeys > 0 && <Badge>{plural(serviceKeys, 'key')} in services</Badge>}
      <Badge tone={loader === null ? 'bad' : 'good'}>
        {loader === null ? 'no loader' : `loader: ${shortName(loader)}`}
      </Badge>
      <Badge>epoch {epoch}</Badge>
      {members.length > 0 && <Badge title={members.join(', ')}>{plural(members.length, 'member')}</Badge>}
    </p>
  )
}
