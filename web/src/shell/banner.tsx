import { feed } from '../feed/feed.ts'
import { useFeedState } from '../feed/use-feed.ts'
import { formatTime } from '../ui/format.ts'

/** Explains why the page shows no new data. */
export function Banner() {
  const state = useFeedState()
  const since = formatTime(feed.stateSince, Date.now())
  if (state === 'lost') {
    return (
      <div class="banner" data-level="bad" role="alert">
        <span>The node that serves this page has not responded since {since}. Reconnecting …</span>
        <button type="button" class="button small" onClick={() => feed.reconnect()}>
          Try now
        </button>
      </div>
    )
  }

  if (state === 'paused') {
    return (
      <div class="banner" role="status">
        <span>Paused at {since}. Events that happen now will be in the timeline when you resume.</span>
        <button type="button" class="button small" onClick={() => feed.resume()}>
          Resume
        </button>
      </div>
    )
  }

  return null
}
