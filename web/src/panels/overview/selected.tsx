import type { NodeView, Problem } from '../../../../src/observe/schema/view.ts'
import { panelHref } from '../../route/route.ts'
import { type Edge, findNeighbors } from '../../topology/graph.ts'
import { formatByteRate, formatBytes, formatMs, orUnknown, plural, shortName } from '../../ui/format.ts'
import { ProblemText } from '../../ui/problem-text.tsx'
import { runtimeText } from '../../ui/runtime.tsx'
import { NodeState } from '../nodes/node-state.tsx'

interface SelectedProps {
  readonly node: NodeView
  readonly edges: readonly Edge[]
  readonly problems: readonly Problem[]
  readonly onClose: () => void
}

/** A summary of the node that is selected on the map. */
export function Selected({ node, edges, problems, onClose }: SelectedProps) {
  const neighbours = findNeighbors(node.name, edges)
  const mine = edges.filter(({ source, target }) => source === node.name || target === node.name)
  const bytes = mine.map((edge) => edge.bytes).filter((value) => value !== null)
  return (
    <section class="card selected" aria-labelledby="selected-title">
      <div class="panel-head">
        <h2 id="selected-title" class="wrap-anywhere">
          {node.name}
        </h2>
        <button type="button" class="button small spread" onClick={onClose}>
          Close
        </button>
      </div>
      {problems
        .filter(({ nodes }) => nodes.includes(node.name))
        .map((problem) => (
          <p key={problem.id} class="notice wrap-anywhere" data-level={problem.level === 'alarm' ? 'bad' : 'warn'}>
            <ProblemText problem={problem} />
          </p>
        ))}
      <dl class="facts">
        <div>
          <dt>State</dt>
          <dd>
            <NodeState node={node} />
          </dd>
        </div>
        <div>
          <dt>Runtime</dt>
          <dd>{runtimeText(node)}</dd>
        </div>
        <div>
          <dt>Connections</dt>
          <dd class="wrap-anywhere">
            {plural(neighbours.length, 'link')}
            {neighbours.length > 0 && `: ${neighbours.map(shortName).join(', ')}`}
          </dd>
        </div>
        <div>
          <dt>Traffic</dt>
          <dd>{orUnknown(bytes.length === 0 ? null : bytes.reduce((sum, value) => sum + value, 0), formatByteRate)}</dd>
        </div>
        <div>
          <dt>Memory</dt>
          <dd>{orUnknown(node.memory?.total, formatBytes)}</dd>
        </div>
        {node.eventLoop !== null && (
          <div>
            <dt>Event loop, p99</dt>
            <dd>{formatMs(node.eventLoop.p99)}</dd>
          </div>
        )}
      </dl>
      <p>
        <a href={panelHref('nodes', node.name)}>Details of {shortName(node.name)}</a>
      </p>
    </section>
  )
}
