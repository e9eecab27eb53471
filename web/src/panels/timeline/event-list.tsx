import type { TimelineEvent } from '../../../../src/observe/schema/view.ts'
import { panelHref } from '../../route/route.ts'
import { formatTime, shortName } from '../../ui/format.ts'
import { BadIcon, GoodIcon, InfoIcon, WarnIcon } from '../../ui/icons.tsx'
import { linkify, nodeLinkTargets } from '../../ui/linked.tsx'

export const SEVERITIES = {
  error: { word: 'Error', Icon: BadIcon },
  warning: { word: 'Warning', Icon: WarnIcon },
  good: { word: 'Good', Icon: GoodIcon },
  info: { word: 'Information', Icon: InfoIcon },
} as const

/** Event kinds that concern only the reporting node, whose name must therefore be shown. */
const LOCAL_KINDS: ReadonlySet<TimelineEvent['kind']> = new Set(['topology', 'discovery-failed', 'store', 'pubsub'])

interface EventListProps {
  readonly events: readonly TimelineEvent[]
  /** Omit the reporting nodes. */
  readonly compact?: boolean
}

export function EventList({ events, compact = false }: EventListProps) {
  return (
    <ol class="events" data-compact={compact}>
      {events.map((event) => (
        <Event key={event.id} event={event} compact={compact} />
      ))}
    </ol>
  )
}

function Event({ event, compact }: { readonly event: TimelineEvent; readonly compact: boolean }) {
  const { severity, text, reason, count, nodes, at, lastAt, peer, peers } = event
  const { word, Icon } = SEVERITIES[severity]

  // Absolute times need no updates, which would be expensive for hundreds of events.
  const now = Date.now()
  return (
    <li class="event" data-severity={severity}>
      <time class="number" dateTime={new Date(lastAt).toISOString()}>
        {formatTime(lastAt, now)}
      </time>
      <span class="sign">
        <Icon />
        <span class="unseen">{word}:</span>
      </span>
      <div class="what">
        <p class="wrap-anywhere">
          {linkify(text, nodeLinkTargets([...peers, ...nodes]))}
          {compact && LOCAL_KINDS.has(event.kind) && <span class="times"> on {nodes.map(shortName).join(', ')}</span>}
          {count > 1 && (
            <span class="times">
              {' · '}
              {count} times since {formatTime(at, now)}
            </span>
          )}
        </p>
        {reason !== null && reason !== '' && severity !== 'info' && <p class="reason wrap-anywhere mono">{reason}</p>}
        {!compact && (
          <p class="who">
            {event.kind === 'observe' ? 'about' : 'reported by'} {nodes.map(shortName).join(', ')}
            {peer !== null && peers.length === 1 && (
              <>
                {' · '}
                <a href={panelHref('links', undefined, { filter: peer })}>connections of {shortName(peer)}</a>
              </>
            )}
          </p>
        )}
      </div>
    </li>
  )
}
