import type { NodeView } from '../../../../src/observe/schema/view.ts'
import { panelHref } from '../../route/route.ts'
import { isUp, type ProblemLabels, stateText } from '../../topology/condition.ts'
import { formatBytes, formatMs, orUnknown, shortName } from '../../ui/format.ts'
import { worstFirst } from './worst-first.ts'

interface TilesProps {
  readonly nodes: readonly NodeView[]
  readonly signs: ProblemLabels
}

/** Shows a large cluster as tiles, least healthy first. A map would be an unreadable tangle of lines. */
export function Tiles({ nodes, signs }: TilesProps) {
  return (
    <ul class="tiles" aria-label="Nodes, least healthy first">
      {worstFirst(nodes, signs).map((node) => {
        const sign = signs.get(node.name)
        return (
          <li key={node.name}>
            <a href={panelHref('nodes', node.name)} class="tile" data-level={sign?.level ?? 'good'} title={node.name}>
              <span class="name">{shortName(node.name)}</span>
              <span class="note">
                {sign === undefined && isUp(node)
                  ? `${orUnknown(node.eventLoop?.p99, formatMs)} · ${orUnknown(node.memory?.total, formatBytes)}`
                  : stateText(node, sign)}
              </span>
            </a>
          </li>
        )
      })}
    </ul>
  )
}
