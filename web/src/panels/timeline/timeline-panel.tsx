import { useState } from 'preact/hooks'
import type { TimelineEvent } from '../../../../src/observe/schema/view.ts'
import { useTimeline } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Empty } from '../../ui/empty.tsx'
import { FilterField, matches } from '../../ui/filter-field.tsx'
import { plural } from '../../ui/format.ts'
import { Segments } from '../../ui/segments.tsx'
import { EventList } from './event-list.tsx'

const LEVELS = [
  { value: 'all', label: 'All' },
  { value: 'problems', label: 'Problems' },
  { value: 'errors', label: 'Errors' },
] as const

const PAGE_SIZE = 100

/** All events. The server stores them, so they survive a page reload. */
export function TimelinePanel() {
  const events = useTimeline()
  const [filter] = useParam('filter')
  const [level, setLevel] = useParam('level', 'all')
  const [shown, setShown] = useState(PAGE_SIZE)
  const found = events.filter((event) => hasLevel(event, level) && matchesFilter(event, filter))

  return (
    <section class="card" aria-labelledby="timeline-title">
      <div class="panel-head">
        <h2 id="timeline-title">Timeline</h2>
        <Segments
          label="Events to show"
          value={LEVELS.some(({ value }) => value === level) ? (level as 'all') : 'all'}
          options={LEVELS}
          onChange={setLevel}
        />
        <span class="spread">
          <FilterField label="Filter events" />
        </span>
      </div>
      {found.length === 0 ? (
        <Empty title={events.length === 0 ? 'No events yet' : 'No matching events'}>
          The timeline shows nodes that connect and disconnect, failed connection attempts, lookups and actions.
        </Empty>
      ) : (
        <>
          <EventList events={found.slice(0, shown)} />
          <p class="table-foot">
            <span>{plural(found.length, 'event')}</span>
            {found.length > shown && (
              <button type="button" class="button small" onClick={() => setShown(shown + PAGE_SIZE)}>
                Show more
              </button>
            )}
          </p>
        </>
      )}
    </section>
  )
}

function hasLevel({ severity }: TimelineEvent, level: string): boolean {
  if (level === 'errors') return severity === 'error'
  return level !== 'problems' || severity === 'error' || severity === 'warning'
}

function matchesFilter({ text, reason, kind, peers, nodes }: TimelineEvent, filter: string): boolean {
  return matches(filter, text, reason, kind, ...peers, ...nodes)
}
