import type { ComponentChildren } from 'preact'
import type { ActorView } from '../../../../src/observe/schema/observatory.ts'
import { usePage } from '../../feed/use-page.ts'
import { useParam } from '../../route/route.ts'
import { Badge } from '../../ui/badge.tsx'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { FilterField } from '../../ui/filter-field.tsx'
import { formatCount, formatMs, plural } from '../../ui/format.ts'
import { wrapName } from '../../ui/name.tsx'
import { NodeName } from '../../ui/node-name.tsx'
import { Relative } from '../../ui/times.tsx'

/** `setAlarm` accepts times that a `Date` cannot hold. */
const MAX_DATE_MS = 8.64e15

/** The heading of the actors panel, which looks up the actor whose class and id are in the URL. */
export function ActorFinder({ classes }: { readonly classes: readonly string[] }) {
  const [chosen, setClass] = useParam('class')
  const [id] = useParam('id')
  const className = chosen || (classes[0] ?? '')

  return (
    <>
      <div class="panel-head">
        <h2 id="actors-title">Actors</h2>
        <select
          class="select spread"
          aria-label="Actor class"
          value={className}
          onChange={(event) => setClass(event.currentTarget.value)}
        >
          {Array.from(new Set([...classes, className]), (name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <FilterField label="Find an actor by id" param="id" />
      </div>
      {id !== '' && <FoundActor key={`${className}:${id}`} className={className} id={id} />}
    </>
  )
}

function FoundActor({ className, id }: { readonly className: string; readonly id: string }) {
  const { page, error } = usePage({ list: 'actors', class: className, id })
  if (error !== undefined) return <Empty title={error} />
  if (page === undefined) return <Waiting isPage />

  const [actor] = page.items
  if (actor === undefined) {
    return <Empty title="No such actor">It is not live and has no stored data. The id must match exactly.</Empty>
  }

  return (
    <section class="block" aria-labelledby="found-actor-title">
      <h3 id="found-actor-title">
        <code class="wrap-anywhere">{wrapName(`${className}:${id}`)}</code>
      </h3>
      <dl class="facts">
        {Object.entries(actorFacts(actor)).map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd class="wrap-anywhere">{value}</dd>
          </div>
        ))}
      </dl>
    </section>
  )
}

function actorFacts({ activity, alarm: dueAt, alarmFailures, node }: ActorView): Record<string, ComponentChildren> {
  const alarm = (
    <>
      {dueAt === null ? 'none' : <Relative at={Math.max(0, Math.min(dueAt, MAX_DATE_MS))} />}{' '}
      {alarmFailures > 0 && <Badge tone="bad">failed {plural(alarmFailures, 'time')}</Badge>}
    </>
  )
  if (node === null) return { host: 'none: the actor is stopped', alarm }

  const host = <NodeName name={node} />
  if (activity === null) return { host, activity: 'unknown: its host is unresponsive', alarm }

  const { connections, mailbox, method, runningMs } = activity
  return {
    host,
    activity: method === null ? 'idle' : `running ${method}() for ${formatMs(runningMs)}`,
    mailbox: `${plural(mailbox, 'call')} waiting`,
    connections: formatCount(connections),
    alarm,
  }
}
