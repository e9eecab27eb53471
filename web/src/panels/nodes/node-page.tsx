import type { NodeView } from '../../../../src/observe/schema/view.ts'
import { useSection, useTimeline } from '../../feed/use-feed.ts'
import { panelHref } from '../../route/route.ts'
import { isUp } from '../../topology/condition.ts'
import { Empty, Waiting } from '../../ui/empty.tsx'
import { formatBytes, shortName } from '../../ui/format.ts'
import { RuntimeMark, runtimeText } from '../../ui/runtime.tsx'
import { Since } from '../../ui/times.tsx'
import { Problems } from '../overview/problems.tsx'
import { EventList } from '../timeline/event-list.tsx'
import { NodeCharts } from './node-charts.tsx'
import { NodeFacts } from './node-facts.tsx'
import { NodeState } from './node-state.tsx'

const MAX_EVENTS = 10

/** One node with its metrics, facts and events. */
export function NodePage({ name }: { readonly name: string }) {
  const nodes = useSection('nodes')
  const problems = useSection('overview')?.verdict.problems ?? []
  const events = useTimeline()
  if (nodes === undefined) return <Waiting />

  const node = nodes.nodes.find((candidate) => candidate.name === name)
  const about = events.filter(({ peers, nodes }) => peers.includes(name) || nodes.includes(name)).slice(0, MAX_EVENTS)
  return (
    <>
      <p class="crumbs">
        <a href={panelHref('nodes')}>Nodes</a> <span aria-hidden="true">/</span> {shortName(name)}
      </p>
      {node === undefined ? (
        <div class="card">
          <Empty title={`${name} is unknown`}>Nodes that have been down for ten minutes are removed.</Empty>
        </div>
      ) : (
        <>
          <Head node={node} />
          <Problems title="What is wrong" problems={problems.filter(({ nodes }) => nodes.includes(name))} />
          <NodeCharts node={node} />
          <NodeFacts node={node} />
        </>
      )}
      <section class="card" aria-labelledby="node-events">
        <div class="panel-head">
          <h2 id="node-events">Events</h2>
          <a class="spread" href={panelHref('timeline', undefined, { filter: name })}>
            All events
          </a>
        </div>
        {about.length === 0 ? <Empty title="No events" /> : <EventList events={about} />}
      </section>
    </>
  )
}

function Head({ node }: { readonly node: NodeView }) {
  return (
    <section class="card node-head" aria-labelledby="node-title">
      <RuntimeMark runtime={node.runtime} hidden={node.visibility === 'hidden'} />
      <div>
        <h2 id="node-title" class="wrap-anywhere">
          {node.name}
        </h2>
        <p class="soft">
          {runtimeText(node)}
          {node.visibility !== null && ` · ${node.visibility}`}
          {node.startedAt !== null && isUp(node) && (
            <>
              {' · up for '}
              <Since at={node.startedAt} />
            </>
          )}
          {node.memory !== null && ` · ${formatBytes(node.memory.total)}`}
        </p>
        {node.answer.state !== 'answers' && node.answer.reason !== null && (
          <p class="wrap-anywhere soft">No current data: {node.answer.reason}</p>
        )}
      </div>
      <span class="spread">
        <NodeState node={node} />
      </span>
      <p class="links-to">
        <a href={panelHref('links', undefined, { filter: node.name })}>Its connections</a>
        <a href={panelHref('processes', undefined, { node: node.name })}>Its processes</a>
      </p>
    </section>
  )
}
