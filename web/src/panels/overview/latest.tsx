import { useTimeline } from '../../feed/use-feed.ts'
import { panelHref } from '../../route/route.ts'
import { Empty } from '../../ui/empty.tsx'
import { EventList } from '../timeline/event-list.tsx'

const MAX_EVENTS = 7

export function Latest() {
  // Hide discovery events, because each discovered node also produces a connect event.
  const events = useTimeline().filter(({ kind }) => kind !== 'topology')
  return (
    <section class="card" aria-labelledby="latest-title">
      <div class="panel-head">
        <h2 id="latest-title">Latest events</h2>
        <a class="spread" href={panelHref('timeline')}>
          All events
        </a>
      </div>
      {events.length === 0 ? (
        <Empty title="No events yet" />
      ) : (
        <EventList events={events.slice(0, MAX_EVENTS)} compact />
      )}
    </section>
  )
}
