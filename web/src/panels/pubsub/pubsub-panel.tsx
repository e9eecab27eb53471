import { useSection } from '../../feed/use-feed.ts'
import { useParam } from '../../route/route.ts'
import { Badge } from '../../ui/badge.tsx'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { RedactedNote } from '../../ui/redacted-note.tsx'
import { Tabs } from '../../ui/tabs.tsx'
import { LiveTail } from './live-tail.tsx'
import { PubSubNodes } from './pubsub-nodes.tsx'
import { TopicTable } from './topic-table.tsx'

/** The nodes, topics and messages of a pub/sub. */
export function PubSubPanel() {
  const pubsubs = useSection('pubsub')
  const overview = useSection('overview')
  const [selected, setSelected] = useParam('pubsub')
  const [topic, setTopic] = useParam('topic')
  if (pubsubs === undefined || overview === undefined) return <Waiting />

  const [first] = pubsubs.pubsubs
  if (first === undefined) {
    return (
      <section class="card">
        <h2>Pub/sub</h2>
        <Empty title="No pub/sub">
          Open one with <code>node.pubsub('MyApp.PubSub')</code>
        </Empty>
      </section>
    )
  }

  const current = pubsubs.pubsubs.find(({ name }) => name === selected) ?? first
  return (
    <section class="card" aria-labelledby="pubsub-title">
      <div class="panel-head">
        <h2 id="pubsub-title">Pub/sub</h2>
      </div>
      <Tabs
        label="Pub/subs"
        value={current.name}
        tabs={pubsubs.pubsubs.map(({ name, topicCount }) => ({ value: name, label: name, count: topicCount }))}
        onChange={(name) => setSelected(name === first.name ? '' : name)}
      >
        <p class="badges">
          <Badge tone="indigo">engine: {current.engine}</Badge>
          {!current.here && <Badge tone="warn">not open on this node</Badge>}
        </p>
        <PubSubNodes pubsub={current} />
        <TopicTable
          key={`topics of ${current.name}`}
          pubsub={current}
          {...(current.here && overview.tail ? { onTail: setTopic } : {})}
        />
        {current.here && overview.tail ? (
          <LiveTail key={current.name} pubsub={current.name} topic={topic} onTopic={setTopic} />
        ) : overview.redacted ? (
          <RedactedNote />
        ) : (
          <p class="soft">
            {overview.tail
              ? 'To read messages, open the dashboard of a node that has this pub/sub open.'
              : 'The node that serves this page does not allow reading messages.'}
          </p>
        )}
      </Tabs>
    </section>
  )
}
