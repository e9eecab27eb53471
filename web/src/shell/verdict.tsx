import { useEffect, useRef, useState } from 'preact/hooks'
import type { Level, Overview, Verdict as VerdictView } from '../../../src/observe/schema/view.ts'
import { feed } from '../feed/feed.ts'
import { useFeedState, useNow, useSection } from '../feed/use-feed.ts'
import { formatDuration, formatTime, plural, shortName } from '../ui/format.ts'
import { BadIcon, GoodIcon, InfoIcon, WarnIcon } from '../ui/icons.tsx'
import { ProblemText } from '../ui/problem-text.tsx'
import { Remedy } from '../ui/remedy.tsx'
import { fitHeading } from './heading.ts'

const TONES: Readonly<Record<Level, 'good' | 'warn' | 'bad'>> = { good: 'good', warning: 'warn', alarm: 'bad' }

/** The minimum interval between announcements, so that a flapping node does not keep a screen reader busy. */
const ANNOUNCE_INTERVAL_MS = 5_000

/** The state of the cluster in one sentence. */
export function Verdict() {
  const overview = useSection('overview')
  const state = useFeedState()
  if (overview === undefined) {
    return (
      <div class="verdict" data-level="plain">
        <InfoIcon />
        <p class="sentence">Connecting …</p>
      </div>
    )
  }

  const { verdict } = overview
  const tone = TONES[verdict.level]
  const [worst] = verdict.problems
  const { overflow, text: what } = fitHeading(verdict)
  const lost = state === 'lost'

  return (
    <div class="verdict" data-level={lost ? 'plain' : tone}>
      {tone === 'good' ? <GoodIcon /> : tone === 'warn' ? <WarnIcon /> : <BadIcon />}
      <h1 class="sentence">{lost ? <LastKnown what={what} /> : <Sentence verdict={verdict} />}</h1>
      {worst !== undefined && (
        <p class="why">
          {overflow !== null && <span class="because">{overflow}.</span>}
          <Remedy problem={worst} />
        </p>
      )}
      <Aside overview={overview} />
      <Announcer text={what} />
    </div>
  )
}

/** The last state before the connection to the server was lost. */
function LastKnown({ what }: { readonly what: string }) {
  return (
    <>
      {what}, <span class="soft">as of {formatTime(feed.stateSince, Date.now())}</span>
    </>
  )
}

function Sentence({ verdict }: { readonly verdict: VerdictView }) {
  const now = useNow()
  const { reason, text: what } = fitHeading(verdict)
  if (verdict.level === 'good') {
    return (
      <>
        {what}, <span class="soft">stable for {formatDuration(now - verdict.since)}</span>
      </>
    )
  }

  const [worst] = verdict.problems
  return (
    <>
      {worst === undefined ? what : <ProblemText problem={{ ...worst, reason }} />}{' '}
      <span class="soft">since {formatTime(verdict.since, now)}</span>
    </>
  )
}

function Aside({ overview }: { readonly overview: Overview }) {
  const { counts, verdict, self } = overview
  const others = verdict.problems.length - 1
  const kinds = [
    counts.typescript > 0 && `${counts.typescript} Node.js`,
    counts.beam > 0 && `${counts.beam} BEAM`,
  ].filter((kind) => kind !== false)

  return (
    <p class="aside">
      {kinds.join(' and ')} · {plural(counts.links, 'connection')} · seen from{' '}
      <span title={self}>{shortName(self)}</span>
      {others > 0 && ` · and ${plural(others, 'more problem')}`}
    </p>
  )
}

/** Makes screen readers announce the sentence when it changes. */
function Announcer({ text }: { readonly text: string }) {
  const [announced, setAnnounced] = useState('')
  const last = useRef(0)
  useEffect(() => {
    const wait = Math.max(0, last.current + ANNOUNCE_INTERVAL_MS - Date.now())
    const timer = setTimeout(() => {
      last.current = Date.now()
      setAnnounced(text)
    }, wait)
    return () => clearTimeout(timer)
  }, [text])

  return (
    <p class="unseen" role="status" aria-live="polite">
      {announced}
    </p>
  )
}
