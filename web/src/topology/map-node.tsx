import type { NodeView } from '../../../src/observe/schema/view.ts'
import { plural, shortName } from '../ui/format.ts'
import { runtimeBadge, runtimeFamily, runtimeText } from '../ui/runtime.tsx'
import { isUp, type ProblemLabel, stateText } from './condition.ts'

/** The letters inside the symbol. */
function nodeGlyph(node: NodeView): string {
  return isUp(node) ? GLYPHS[node.runtime] : ''
}

/** The small text below the name. */
function nodeSubtitle(node: NodeView, sign: ProblemLabel | undefined): string {
  if (sign !== undefined || !isUp(node)) return stateText(node, sign)
  return node.visibility === 'hidden' ? `${runtimeBadge(node)} · hidden` : runtimeBadge(node)
}

/** A description for screen readers. Starts with the visible text, so that users of speech input can refer to it. */
export function nodeLabel(node: NodeView, neighbors: readonly string[], sign: ProblemLabel | undefined): string {
  const visibility = node.visibility === null ? '' : `, ${node.visibility}`
  const linked = `${plural(neighbors.length, 'connection')}${neighbors.length === 0 ? '' : `: ${neighbors.map(shortName).join(', ')}`}`
  const seen = `${nodeGlyph(node)} ${shortName(node.name)} ${nodeSubtitle(node, sign)}`.trim()
  return `${seen}: ${node.name}, ${runtimeText(node)}${visibility}, ${stateText(node, sign)}, ${linked}`
}

interface MapNodeProps {
  readonly node: NodeView
  readonly sign: ProblemLabel | undefined
}

/**
 * A circle for Tsunagi nodes and a hexagon for BEAM nodes. Hidden nodes have a dashed outline, and missing nodes have a
 * cross. A node with a problem gets the problem's color and an exclamation mark.
 */
export function MapNode({ node, sign }: MapNodeProps) {
  const family = runtimeFamily(node.runtime)
  const up = isUp(node)
  return (
    <g
      class="map-body"
      data-family={family}
      data-hidden={node.visibility === 'hidden'}
      data-up={up}
      data-level={sign?.level}
    >
      {node.state === 'self' && <circle class="halo" r="34" />}
      {family === 'beam' ? (
        <path class="shape" d="M0-29 25.1-14.500v29L0 29l-25.1-14.500v-29Z" />
      ) : (
        <circle class="shape" r="26" />
      )}
      {up ? (
        <text class="glyph" text-anchor="middle" dy="0.36em">
          {nodeGlyph(node)}
        </text>
      ) : (
        <path class="cross" d="m-7-7 14 14m0-14L-7 7" />
      )}
      {up && sign !== undefined && (
        <g class="sign" transform="translate(21 -21)">
          <circle r="9.500" />
          <path d="M0-4.800v5.300m0 3.600v.2" />
        </g>
      )}{' '}
      <g class="label">
        <text class="name" text-anchor="middle" y="48">
          {shortName(node.name)}
        </text>{' '}
        <text class="kind" text-anchor="middle" y="63">
          {nodeSubtitle(node, sign)}
        </text>
      </g>
    </g>
  )
}

const GLYPHS = { typescript: 'JS', erlang: 'ERL', elixir: 'EX', gleam: 'GL', unknown: '?' } as const
