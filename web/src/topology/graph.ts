import type { LinkView, NodeView, Problem } from '../../../src/observe/schema/view.ts'
import { LABEL_BY_KIND } from './condition.ts'

/** A connection, combined from the reports of both ends. */
export interface Edge {
  /** Both names, sorted. */
  readonly id: string
  readonly source: string
  readonly target: string
  /**
   * `cut`: both nodes are running, but at least one does not report the connection. `weak`: it is slow, congested or
   * flapping. `dialling`: it is not established yet.
   */
  readonly state: 'up' | 'weak' | 'cut' | 'dialling'
  /** The connection's problem, if any. */
  readonly trouble: string | null
  /** Per second, in both directions; null if neither end reports traffic. */
  readonly bytes: number | null
  readonly messages: number | null
  /** In milliseconds. */
  readonly rtt: number | null
}

/** The connections between the nodes on the map. */
export function buildEdges(
  nodes: readonly NodeView[],
  links: readonly LinkView[],
  problems: readonly Problem[],
): readonly Edge[] {
  const drawn = new Set(nodes.map(({ name }) => name))
  const troubles = problemsByPair(problems)
  const beyond = partitionedNodes(problems)
  const pairs = new Map<string, LinkView[]>()

  // A broken connection may be reported by neither end.
  for (const id of troubles.keys()) if (id.split('\n').every((name) => drawn.has(name))) pairs.set(id, [])
  for (const link of links) {
    if (!drawn.has(link.from) || !drawn.has(link.to) || link.state === 'idle' || link.state === 'barred') continue
    const id = pairKey(link.from, link.to)
    const ends = pairs.get(id)
    if (ends === undefined) pairs.set(id, [link])
    else ends.push(link)
  }

  const edges = [...pairs].map(([id, ends]): Edge => {
    const [source, target] = id.split('\n') as [string, string]
    const up = ends.some(({ state }) => state === 'connected')
    const kind = beyond.has(source) === beyond.has(target) ? troubles.get(id) : 'cut'
    return {
      id,
      source,
      target,
      state: kind === 'cut' ? 'cut' : !up ? 'dialling' : kind === undefined ? 'up' : 'weak',
      trouble: kind === undefined ? null : LABEL_BY_KIND[kind],
      bytes: largest(ends.map(({ traffic }) => (traffic === null ? null : traffic.bytesIn + traffic.bytesOut))),
      messages: largest(
        ends.map(({ traffic }) => (traffic === null ? null : traffic.messagesIn + traffic.messagesOut)),
      ),
      rtt: largest(ends.map(({ rtt }) => rtt?.p50 ?? null)),
    }
  })

  // Draw unhealthy connections on top.
  return edges.sort((a, b) => Number(a.trouble !== null) - Number(b.trouble !== null))
}

/** Returns the nodes on the other side of a network partition. */
export function partitionedNodes(problems: readonly Problem[]): ReadonlySet<string> {
  return new Set(problems.flatMap(({ kind, nodes }) => (kind === 'split' ? nodes : [])))
}

/** Returns the most severe problem of each connection. */
function problemsByPair(problems: readonly Problem[]): ReadonlyMap<string, Problem['kind']> {
  const troubles = new Map<string, Problem['kind']>()
  for (const { kind, links } of problems) {
    for (const { from, to } of links) if (!troubles.has(pairKey(from, to))) troubles.set(pairKey(from, to), kind)
  }
  return troubles
}

function pairKey(a: string, b: string): string {
  return a < b ? `${a}\n${b}` : `${b}\n${a}`
}

function largest(values: readonly (number | null)[]): number | null {
  const known = values.filter((value) => value !== null)
  return known.length === 0 ? null : Math.max(...known)
}

/** The width of a line in pixels: 1.25 for an idle link, 1.6 at 1 kB/s, 4.4 at 100 kB/s, 10 from 10 MB/s. */
export function edgeWidth(bytes: number | null): number {
  if (bytes === null || bytes <= 100) return 1.25
  return 1.25 + 0.35 * Math.min(5, Math.log10(bytes / 100)) ** 2
}

/** The nodes that a node is connected to. */
export function findNeighbors(name: string, edges: readonly Edge[]): readonly string[] {
  return edges
    .filter(({ state }) => state === 'up' || state === 'weak')
    .flatMap(({ source, target }) => (source === name ? [target] : target === name ? [source] : []))
    .sort()
}
