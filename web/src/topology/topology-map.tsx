import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { NodeView } from '../../../src/observe/schema/view.ts'
import { formatByteRate, formatMs, orUnknown, plural, shortName } from '../ui/format.ts'
import type { ProblemLabels } from './condition.ts'
import { type Edge, edgeWidth, findNeighbors } from './graph.ts'
import { Layout } from './layout.ts'
import { MapNode, nodeLabel } from './map-node.tsx'

interface TopologyMapProps {
  readonly nodes: readonly NodeView[]
  readonly edges: readonly Edge[]
  readonly signs: ProblemLabels
  /** The nodes on the other side of a network partition. */
  readonly beyond: ReadonlySet<string>
  readonly selected: string | undefined
  readonly onSelect: (name: string | undefined) => void
}

/** The minimum size of the visible area, so that two nodes don't fill the screen. */
const MIN_WIDTH = 440
const MIN_HEIGHT = 340
/** With more edges than this, only the selected node's edges are drawn at full opacity. */
const MAX_OPAQUE_EDGES = 60
/** The distance that an arrow key moves a node. */
const KEYBOARD_STEP = 24

/** A map of nodes and links. Nodes can be moved with the pointer, or with Shift and an arrow key. */
export function TopologyMap({ nodes, edges, signs, beyond, selected, onSelect }: TopologyMapProps) {
  const svg = useRef<SVGSVGElement>(null)
  const layout = useRef<Layout>(undefined as unknown as Layout)
  const [focused, setFocused] = useState<string>()
  layout.current ??= new Layout(() => {
    if (svg.current !== null) applyLayout(svg.current, layout.current)
  })

  useEffect(() => () => layout.current.close(), [])
  useLayoutEffect(() => {
    layout.current.update(
      nodes.map(({ name }) => name),
      edges,
      svg.current !== null && svg.current.clientWidth < svg.current.clientHeight * 1.15,
      beyond,
    )
    if (svg.current !== null) applyLayout(svg.current, layout.current)
  }, [nodes, edges, beyond])

  const focus = (name: string | undefined) => {
    if (name === undefined) return
    setFocused(name)
    find(svg.current, name)?.focus()
  }

  const onKeyDown = (event: KeyboardEvent, name: string) => {
    const direction = DIRECTIONS[event.key]
    const body = layout.current.bodies.get(name)
    if (event.key === 'Enter' || event.key === ' ') onSelect(name === selected ? undefined : name)
    else if (event.key === 'Escape') onSelect(undefined)
    else if (direction === undefined || body === undefined) return
    else if (event.shiftKey) {
      layout.current.hold(name, body.x + direction[0] * KEYBOARD_STEP, body.y + direction[1] * KEYBOARD_STEP)
      layout.current.drop()
    } else focus(nearest(layout.current, name, direction))
    event.preventDefault()
  }

  const drag = useRef<{ name: string; moved: boolean }>(undefined)
  const onPointerDown = (event: PointerEvent, name: string) => {
    if (event.button !== 0) return
    ;(event.currentTarget as Element).setPointerCapture(event.pointerId)
    drag.current = { name, moved: false }
  }

  const onPointerMove = (event: PointerEvent) => {
    const matrix = svg.current?.getScreenCTM()
    if (drag.current === undefined || matrix === null || matrix === undefined) return
    if (!drag.current.moved && Math.hypot(event.movementX, event.movementY) < 1) return
    drag.current.moved = true
    const { x, y } = new DOMPoint(event.clientX, event.clientY).matrixTransform(matrix.inverse())
    layout.current.hold(drag.current.name, x, y)
  }

  const onPointerUp = () => {
    if (drag.current === undefined) return
    if (drag.current.moved) layout.current.drop()
    else onSelect(drag.current.name === selected ? undefined : drag.current.name)
    drag.current = undefined
  }

  const names = new Set(nodes.map(({ name }) => name))
  // The Tab key stops at one node; arrow keys move to the others.
  const entry = focused !== undefined && names.has(focused) ? focused : nodes[0]?.name
  const near = selected === undefined ? undefined : new Set([selected, ...findNeighbors(selected, edges)])

  return (
    <>
      {/* biome-ignore lint/a11y/useSemanticElements: an SVG group cannot be a fieldset */}
      <svg
        ref={svg}
        class="topology"
        data-crowded={edges.length > MAX_OPAQUE_EDGES}
        data-split={beyond.size > 0}
        role="group"
        aria-label="Map of nodes and connections"
        aria-describedby="topology-help"
        preserveAspectRatio="xMidYMid meet"
        onPointerMove={onPointerMove}
        onPointerUp={onPointerUp}
        onPointerCancel={onPointerUp}
      >
        {/* biome-ignore lint/a11y/noAriaHiddenOnFocusable: nothing in it is focusable, and the nodes describe their links */}
        <g aria-hidden="true">
          {edges.map((edge) => (
            <MapEdge key={edge.id} edge={edge} selected={selected} />
          ))}
        </g>
        {nodes.map((node) => (
          // biome-ignore lint/a11y/useSemanticElements: SVG has no button
          <g
            key={node.name}
            class="map-node"
            data-node={node.name}
            data-dim={near !== undefined && !near.has(node.name)}
            role="button"
            tabIndex={node.name === entry ? 0 : -1}
            aria-pressed={node.name === selected}
            aria-label={nodeLabel(node, findNeighbors(node.name, edges), signs.get(node.name))}
            onFocus={() => setFocused(node.name)}
            onKeyDown={(event) => onKeyDown(event, node.name)}
            onPointerDown={(event) => onPointerDown(event, node.name)}
          >
            <MapNode node={node} sign={signs.get(node.name)} />
          </g>
        ))}
      </svg>
      <button type="button" class="button small topology-reset" onClick={() => layout.current.reset()}>
        Reset layout
      </button>
      <p id="topology-help" class="unseen">
        {plural(nodes.length, 'node')}. Use the arrow keys to go to another node, Enter to select it, and Shift with an
        arrow key to move it.
      </p>
    </>
  )
}

/** An edge with its label. A second, invisible line enlarges the touch target. */
function MapEdge({ edge, selected }: { readonly edge: Edge; readonly selected: string | undefined }) {
  const mine = selected !== undefined && (edge.source === selected || edge.target === selected)
  const dim = selected !== undefined && !mine
  return (
    <g class="map-edge" data-edge={edge.id} data-state={edge.state} data-dim={dim} data-mine={mine}>
      <title>
        {`${shortName(edge.source)} – ${shortName(edge.target)}: ${edgeLabel(edge)}, round trip ${orUnknown(edge.rtt, formatMs)}, ${orUnknown(edge.bytes, formatByteRate)}`}
      </title>
      <line class="touch" />
      <line class="line" pathLength={edge.state === 'cut' ? 100 : undefined} stroke-width={edgeWidth(edge.bytes)} />
      <text class="edge-label" text-anchor="middle">
        {edge.state === 'up'
          ? [edge.rtt === null ? '' : formatMs(edge.rtt), edge.bytes === null ? '' : formatByteRate(edge.bytes)]
              .filter((text) => text !== '')
              .join(' · ')
          : edgeLabel(edge)}
      </text>
    </g>
  )
}

function edgeLabel({ state, trouble }: Edge): string {
  return trouble ?? (state === 'up' ? 'connected' : 'connecting')
}

const DIRECTIONS: Readonly<Record<string, readonly [number, number]>> = {
  ArrowRight: [1, 0],
  ArrowLeft: [-1, 0],
  ArrowDown: [0, 1],
  ArrowUp: [0, -1],
}

function find(svg: SVGSVGElement | null, name: string): SVGGElement | undefined {
  return [...(svg?.querySelectorAll<SVGGElement>('[data-node]') ?? [])].find(({ dataset }) => dataset.node === name)
}

/** The nearest node in a direction. Sideways distance counts double. */
function nearest(layout: Layout, from: string, [dx, dy]: readonly [number, number]): string | undefined {
  const start = layout.bodies.get(from)
  let best: { name: string; far: number } | undefined
  for (const { name, x, y } of layout.bodies.values()) {
    if (start === undefined || name === from) continue
    const ahead = (x - start.x) * dx + (y - start.y) * dy
    const beside = Math.abs((x - start.x) * dy) + Math.abs((y - start.y) * dx)
    const far = ahead + 2 * beside
    if (ahead > 1 && (best === undefined || far < best.far)) best = { name, far }
  }
  return best?.name
}

/** Applies the layout to the SVG elements directly, because rendering in each frame would be too slow. */
function applyLayout(svg: SVGSVGElement, layout: Layout): void {
  const { x, y, width, height } = layout.box(MIN_WIDTH, MIN_HEIGHT)
  svg.setAttribute('viewBox', [x, y, width, height].map(Math.round).join(' '))
  for (const element of svg.querySelectorAll<SVGGElement>('[data-node]')) {
    const body = layout.bodies.get(element.dataset.node ?? '')
    if (body === undefined) continue
    element.setAttribute('transform', `translate(${body.x.toFixed(1)} ${body.y.toFixed(1)})`)
    // Places labels on the outside, away from the links.
    element.toggleAttribute('data-above', body.y < -40)
  }

  for (const element of svg.querySelectorAll<SVGGElement>('[data-edge]')) {
    const [source, target] = (element.dataset.edge ?? '').split('\n').map((name) => layout.bodies.get(name))
    if (source === undefined || target === undefined) continue
    for (const line of element.querySelectorAll('line')) {
      line.setAttribute('x1', source.x.toFixed(1))
      line.setAttribute('y1', source.y.toFixed(1))
      line.setAttribute('x2', target.x.toFixed(1))
      line.setAttribute('y2', target.y.toFixed(1))
    }
    const label = element.querySelector('text')
    label?.setAttribute('x', ((source.x + target.x) / 2).toFixed(1))
    label?.setAttribute('y', ((source.y + target.y) / 2 - 6).toFixed(1))
  }
}
