import { useEffect, useReducer, useState } from 'preact/hooks'
import type { TimelineEvent, View } from '../../../src/observe/schema/view.ts'
import type { ChartRings } from './chart-rings.ts'
import { type FeedState, feed, type Topic, type WholeSection } from './feed.ts'

/** Re-renders the component whenever the topic changes. */
function useTopic(topic: Topic): void {
  const [, render] = useReducer((count: number, _: undefined) => count + 1, 0)
  useEffect(() => {
    // The topic may have changed since the component was rendered.
    render(undefined)
    return feed.follow(topic, () => render(undefined))
  }, [topic])
}

/** Requests a section while the component is mounted. Undefined until it arrives. */
export function useSection<K extends WholeSection>(name: K): View[K] | undefined {
  useTopic(name)
  return feed.section(name)
}

export function useCharts(): ChartRings | undefined {
  useTopic('charts')
  return feed.charts
}

/** Newest first. */
export function useTimeline(): readonly TimelineEvent[] {
  useTopic('timeline')
  return feed.log.events
}

export function useFeedState(): FeedState {
  useTopic('state')
  return feed.state
}

const SECOND_MS = 1000
const tickers = new Set<(now: number) => void>()
let tickTimer: ReturnType<typeof setInterval> | undefined

function tick(): void {
  // Relative times need no updates while the page is hidden or paused.
  if (feed.state !== 'live' && feed.state !== 'lost') return
  for (const ticker of tickers) ticker(feed.now())
}

/** The server's time, updated every second. */
export function useNow(): number {
  const [now, setNow] = useState(() => feed.now())
  useEffect(() => {
    tickers.add(setNow)
    tickTimer ??= setInterval(tick, SECOND_MS)
    return () => {
      tickers.delete(setNow)
      if (tickers.size > 0) return
      clearInterval(tickTimer)
      tickTimer = undefined
    }
  }, [])

  return now
}
