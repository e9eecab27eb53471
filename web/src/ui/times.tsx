import { useNow } from '../feed/use-feed.ts'
import { formatDuration, formatRelative, formatTime } from './format.ts'

/** Shows a relative time, such as `3 min ago`, with the exact time as a tooltip. */
export function Relative({ at }: { readonly at: number }) {
  const now = useNow()
  return (
    <time dateTime={new Date(at).toISOString()} title={formatTime(at, now)}>
      {formatRelative(at, now)}
    </time>
  )
}

/** Shows the time elapsed since a timestamp, such as `3 h 20 min`. */
export function Since({ at }: { readonly at: number }) {
  const now = useNow()
  return (
    <time dateTime={new Date(at).toISOString()} title={`since ${formatTime(at, now)}`}>
      {formatDuration(now - at)}
    </time>
  )
}

/** Shows a time of day, such as `12:03:10`. */
export function Clock({ at }: { readonly at: number }) {
  // The format changes only after twelve hours, so this needs no regular update.
  return <time dateTime={new Date(at).toISOString()}>{formatTime(at, Date.now())}</time>
}
