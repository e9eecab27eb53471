import { Component, Fragment } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { TailMessage } from '../../../../src/observe/schema/observatory.ts'
import { useFeedState } from '../../feed/use-feed.ts'
import { type Line, useTail } from '../../feed/use-tail.ts'
import { Badge } from '../../ui/badge.tsx'
import { Empty } from '../../ui/empty.tsx'
import { matches } from '../../ui/filter-field.tsx'
import { plural, shortName } from '../../ui/format.ts'
import { Clock } from '../../ui/times.tsx'

interface LiveTailProps {
  readonly pubsub: string
  readonly topic: string
  readonly onTopic: (topic: string) => void
}

const STATES = { connecting: 'connecting', live: 'live', lost: 'reconnecting', paused: 'paused' } as const

/** Shows the messages of a topic as they arrive. */
export function LiveTail({ pubsub, topic, onTopic }: LiveTailProps) {
  const [typed, setTyped] = useState(topic)
  const [wanted, setWanted] = useState('')
  const [stopped, setStopped] = useState(false)
  const paused = useFeedState() === 'paused' || stopped
  const { lines, state } = useTail(pubsub, topic, paused)

  useEffect(() => setTyped(topic), [topic])
  return (
    <section class="block" aria-labelledby="tail-title">
      <div class="panel-head">
        <h3 id="tail-title">Messages</h3>
        {topic !== '' && <Badge tone={state === 'live' ? 'good' : 'warn'}>{STATES[state]}</Badge>}
      </div>
      <form
        class="panel-head"
        onSubmit={(event) => {
          event.preventDefault()
          onTopic(typed)
        }}
      >
        <input
          class="field"
          type="text"
          aria-label="Topic, or a pattern such as sensor:*"
          placeholder="Topic, or sensor:*"
          value={typed}
          autocomplete="off"
          spellcheck={false}
          onInput={(event) => setTyped(event.currentTarget.value)}
        />
        <button type="submit" class="button">
          Read
        </button>
        {topic !== '' && (
          <>
            <button type="button" class="button" aria-pressed={stopped} onClick={() => setStopped(!stopped)}>
              Pause
            </button>
            <input
              class="field spread"
              type="search"
              aria-label="Filter messages"
              placeholder="Filter messages"
              value={wanted}
              onInput={(event) => setWanted(event.currentTarget.value)}
            />
          </>
        )}
      </form>
      {topic === '' ? (
        <Empty title="No topic selected">Select one above, or enter its name. The node then subscribes to it.</Empty>
      ) : (
        <Lines lines={lines} topic={topic} wanted={wanted} />
      )}
    </section>
  )
}

const GAPS = {
  paused: 'Paused: messages that arrive meanwhile are not shown',
  lost: 'Disconnected: messages that arrive meanwhile are not shown',
} as const

interface LinesProps {
  readonly lines: readonly Line[]
  readonly topic: string
  readonly wanted: string
}

/** Newest at the bottom. Scrolls with new messages unless the user has scrolled up. */
function Lines({ lines, topic, wanted }: LinesProps) {
  const box = useRef<HTMLElement>(null)
  const follow = useRef(true)
  useEffect(() => {
    if (follow.current && box.current !== null) box.current.scrollTop = box.current.scrollHeight
  })

  return (
    <section
      class="tail"
      aria-label={`Messages of ${topic}`}
      // biome-ignore lint/a11y/noNoninteractiveTabindex: a scrollable region must be reachable by keyboard
      tabIndex={0}
      ref={box}
      onScroll={(event) => {
        const { scrollTop, clientHeight, scrollHeight } = event.currentTarget
        follow.current = scrollTop + clientHeight > scrollHeight - 8
      }}
    >
      {lines.length === 0 ? (
        <p class="soft">No messages yet.</p>
      ) : (
        <ol>
          {lines.map((line) => {
            // The filter never hides a mark, because the missing messages may have matched it.
            const mark =
              'gap' in line ? GAPS[line.gap] : line.skipped > 0 && `${plural(line.skipped, 'message')} skipped`
            return (
              <Fragment key={line.id}>
                {mark && <li class="skipped">{mark}</li>}
                {'text' in line && matches(wanted, line.text, line.topic, line.node) && <TailLine line={line} />}
              </Fragment>
            )
          })}
        </ol>
      )}
    </section>
  )
}

/** Rendered only once, because messages never change. */
class TailLine extends Component<{ readonly line: TailMessage }> {
  override shouldComponentUpdate(): boolean {
    return false
  }

  override render() {
    const { at, topic, node, text, cut } = this.props.line
    return (
      <li>
        <span class="meta">
          <Clock at={at} /> <span class="tail-topic">{topic}</span> {node !== null && <span>{shortName(node)}</span>}
        </span>
        <code class="wrap-anywhere">
          {text}
          {cut && ' …'}
        </code>
      </li>
    )
  }
}
